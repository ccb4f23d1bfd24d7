//! Decides at start-up whether plugins can run on this kernel.

use crate::Settings;

/// Tries the sandbox in a child process, and blocks meanwhile. Logs a warning if plugins will run
/// without it.
///
/// # Errors
/// The settings require the sandbox, and it cannot be set up.
pub fn check_sandbox(settings: &Settings) -> Result<(), String> {
    let Some(reason) = conclave_supervisor::sandbox_refusal() else { return Ok(()) };
    if settings.require_sandbox {
        return Err(format!(
            "{reason}; to run plugins without a sandbox, set plugin_require_sandbox = false"
        ));
    }
    tracing::warn!("plugins run without a complete sandbox: {reason}");
    Ok(())
}
