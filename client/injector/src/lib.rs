//! The Kubernetes webhook that adds the agent to pods.
