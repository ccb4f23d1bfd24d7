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

use std::path::PathBuf;

pub use options::{Options, Setting};
pub use server::Webhook;

/// The settings of an agent whose pod does not override them.
pub struct Defaults {
    /// The container image.
    pub image: String,
    /// The cluster's URL.
    pub address: String,
    /// The CA certificate for that URL. It is read for each pod, so it can be rotated.
    pub ca_file: Option<PathBuf>,
    /// The mount path of the auth method.
    pub auth_path: String,
}

#[cfg(test)]
mod tests;
