//! The status of a node and of its cluster.
