//! The database secrets engine.
