//! The access history.
