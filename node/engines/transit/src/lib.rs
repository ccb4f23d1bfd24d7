//! The transit secrets engine.
