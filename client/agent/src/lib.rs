//! The agent and the API proxy.

pub mod child;
