//! The Kubernetes auth method and secrets engine.
