//! Stores a configuration that another system has used.

use conclave_mount::{Context, EngineError};

use crate::settings::{Config, ConfigRequest};

/// Stores the configuration without contacting GitHub. The request's body is that of `config`. If
/// it has no `organization_id`, the first login looks it up.
///
/// # Errors
/// `InvalidRequest` if it is invalid.
pub fn config(cx: &mut Context<'_>) -> Result<(), EngineError> {
    let mut config = Config::default();
    config.apply(cx.request.parse::<ConfigRequest>()?)?;
    cx.store("config", &config)
}
