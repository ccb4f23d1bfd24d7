//! The AWS auth method and secrets engine.
