//! Stores a configuration that another system has used.

use conclave_mount::{Context, EngineError};

use crate::config::{self, ConfigRequest};

/// Stores the configuration without contacting its provider. The request's body is that of `config`.
///
/// # Errors
/// `InvalidRequest` if it is invalid.
pub fn config(cx: &mut Context<'_>) -> Result<(), EngineError> {
    let provider = cx.request.parse::<ConfigRequest>()?.into_provider(true)?;
    cx.store(config::ROW, &provider.config)
}
