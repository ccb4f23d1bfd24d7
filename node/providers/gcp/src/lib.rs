//! The Google Cloud auth method and secrets engine.
