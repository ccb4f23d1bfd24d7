//! Secrets sync.
