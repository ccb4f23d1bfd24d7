//! The Azure auth method and secrets engine.
