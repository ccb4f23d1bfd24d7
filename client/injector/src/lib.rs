//! The Kubernetes admission webhook that adds the agent to pods.
//!
//! The webhook translates a pod's `vault.hashicorp.com/` annotations into a JSON patch. It holds no
//! credentials and calls neither Kubernetes nor Conclave: the agent logs in as the pod's own service
//! account. The agent's configuration travels in an annotation, which a downward API volume turns
//! into a file, so no shell or variable expansion touches a template.

mod server;

mod review;

mod pod;

mod agent;
mod container;
mod environment;
mod volumes;

mod annotations;
mod json_patch;
mod options;

mod deprecated;

#[doc(hidden)]
#[expect(deprecated, reason = "a released path")]
pub use deprecated::{Defaults, Options, Webhook};
pub use options::{AgentDefaults, Setting};
pub use server::Server;

#[cfg(test)]
mod tests;
