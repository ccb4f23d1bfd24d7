//! Installs the process's `tracing` subscriber.

use conclave_json_log::WithVaultKeys;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Layer, fmt, reload};

use super::line::VaultLayout;
use super::loggers::{filter_for, logger_of};
use super::{INSTALLED, LogControl, LogFormat, LogLevel, LoggingError, Outputs};

/// Like [`install`](super::install), but text lines have Vault's layout.
///
/// # Errors
/// [`LoggingError::Installed`] if a subscriber is already installed.
pub fn install_as_vault(format: LogFormat, level: LogLevel) -> Result<LogControl, LoggingError> {
    install(format, level, true)
}

pub(super) fn install(
    format: LogFormat,
    level: LogLevel,
    emulates_vault: bool,
) -> Result<LogControl, LoggingError> {
    let (filter, control) = reload::Layer::new(filter_for(level));
    let outputs = Outputs::default();
    outputs.lock().configured = level;
    let lines: Box<dyn Layer<_> + Send + Sync> = match format {
        LogFormat::Text if emulates_vault => {
            fmt::layer().event_format(VaultLayout).with_writer(outputs.clone()).boxed()
        }
        LogFormat::Text => fmt::layer().with_writer(outputs.clone()).with_ansi(false).boxed(),
        LogFormat::Json => fmt::layer()
            .json()
            .map_event_format(|format| WithVaultKeys::new(format, logger_of))
            .with_writer(outputs.clone())
            .boxed(),
    };
    tracing_subscriber::registry()
        .with(filter)
        .with(lines)
        .with(outputs.clone())
        .try_init()
        .map_err(|_| LoggingError::Installed)?;
    Ok(INSTALLED.get_or_init(|| LogControl { filter: control, outputs }).clone())
}
