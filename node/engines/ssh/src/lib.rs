//! The SSH secrets engine.
