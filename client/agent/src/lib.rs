//! The agent and the API proxy, which run Vault's configuration files.
//!
//! The SDK's token source keeps the agent logged in. Sinks, templates, listeners and the Docker
//! plugin each follow that token; [`run`] starts those that the [`Config`] names.
//!
//! **A secret leaves only through a configured destination**, never through a log line or an error.
//! The crate uses the public API only.

// Each paragraph is a layer, which imports only from itself and those below.
mod agent;
mod config;
#[doc(hidden)]
pub mod internal;

mod auto_auth;
mod connection;
mod docker;
mod exec;
mod generate;
mod log;
mod proxy;
mod render;

mod command;
mod dependency;
mod listener;
mod sink;
mod template;

mod block;
pub mod child;
mod files;
mod lease;
mod metrics;
mod mode;
mod path;
mod persist;
mod telemetry;
mod time;

pub use agent::run;
pub use config::{Config, Source};
pub use generate::generate_config;
pub use mode::Mode;

/// Why the agent could not start or continue. The message contains no secret.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Error(String);

impl From<conclave_sdk::Error> for Error {
    fn from(error: conclave_sdk::Error) -> Self {
        Self(error.to_string())
    }
}

impl Error {
    /// Makes the error "cannot `action` `path`: cause".
    fn file<E: ToString>(action: &str, path: &std::path::Path) -> impl Fn(E) -> Self {
        move |cause| Self(format!("cannot {action} {}: {}", path.display(), cause.to_string()))
    }
}
