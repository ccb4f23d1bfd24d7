//! The agent and the API proxy.
