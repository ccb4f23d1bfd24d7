//! The server log. It goes to standard error, an optional file and `sys/monitor` clients, and its
//! levels can change at run time.
//!
//! Only Conclave's crates follow the configured level. Third-party crates stay at `warn`, because
//! their debug output prints frames and headers, which may contain secrets.

mod line;
pub(crate) mod loggers;
mod monitor;
pub(crate) mod setup;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use bytes::Bytes;
pub use conclave_config::{LogFormat, LogLevel};
use futures::stream::BoxStream;
use rustix::fs::{Access, access};
use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::fmt::writer::OptionalWriter;
use tracing_subscriber::{EnvFilter, Registry, reload};

use loggers::{LOGGERS, filter_for, logger_of};

/// Why logging could not be set up or changed.
#[derive(Debug, thiserror::Error)]
pub enum LoggingError {
    /// Something else in this process installed a subscriber before.
    #[error("logging is already installed")]
    Installed,
    /// The `tracing` subscriber has been dropped.
    #[error("the log level can no longer be changed")]
    Gone,
}

/// Changes the level of the installed logs.
#[derive(Clone)]
pub struct LogControl {
    /// The global filter, set to the most verbose level of any output. Each output filters further.
    filter: reload::Handle<EnvFilter, Registry>,
    outputs: Outputs,
}

#[derive(Clone, Default)]
struct Outputs(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    configured: LogLevel,
    /// The levels of individual loggers, set through `sys/loggers`.
    overrides: BTreeMap<&'static str, LogLevel>,
    file: Option<Arc<File>>,
    monitors: Vec<monitor::Monitor>,
}

impl LogControl {
    /// The log of this process, once it is installed.
    pub fn installed() -> Option<&'static Self> {
        INSTALLED.get()
    }

    /// Sets the configured level of every logger, and removes overrides.
    ///
    /// # Errors
    /// [`LoggingError::Gone`] while the process exits.
    pub fn set_level(&self, level: LogLevel) -> Result<(), LoggingError> {
        self.change(|state| (state.configured, state.overrides) = (level, BTreeMap::new()))
    }

    /// The level of loggers without an override.
    pub fn configured_level(&self) -> LogLevel {
        self.outputs.lock().configured
    }

    /// The level of each logger.
    pub fn levels(&self) -> BTreeMap<&'static str, LogLevel> {
        let state = self.outputs.lock();
        LOGGERS.into_iter().map(|logger| (logger, state.level_of(logger))).collect()
    }

    /// Overrides the level of one logger, or of all. `None` restores the configured level.
    ///
    /// # Errors
    /// [`LoggingError::Gone`] while the process exits.
    pub fn override_level(
        &self,
        logger: Option<&str>,
        level: Option<LogLevel>,
    ) -> Result<(), LoggingError> {
        self.change(|state| {
            for name in LOGGERS.into_iter().filter(|name| logger.is_none_or(|one| one == *name)) {
                state.overrides.remove(name);
                state.overrides.extend(level.map(|level| (name, level)));
            }
        })
    }

    /// Also appends the log to `path`, or to `conclave.log` if that is a directory.
    ///
    /// # Errors
    /// The file cannot be opened.
    pub fn set_file(&self, path: Option<&Path>) -> io::Result<()> {
        let open =
            |path| File::options().append(true).create(true).open(file_at(path)).map(Arc::new);
        self.outputs.lock().file = path.map(open).transpose()?;
        Ok(())
    }

    /// Streams future log lines at `level`, regardless of the configured level.
    pub fn monitor(&self, level: LogLevel, format: LogFormat) -> BoxStream<'static, Bytes> {
        monitor::start(self, level, format)
    }

    fn change(&self, change: impl FnOnce(&mut State)) -> Result<(), LoggingError> {
        // Holding the lock cannot deadlock, because reloading the filter logs nothing.
        let mut state = self.outputs.lock();
        change(&mut state);
        let monitors = state.monitors.iter().map(|monitor| monitor.level);
        let most =
            monitors.chain(state.overrides.values().copied()).fold(state.configured, Ord::max);
        self.filter.reload(filter_for(most)).map_err(|_| LoggingError::Gone)
    }
}

/// Checks that the log could be appended to `path`. It creates no file, which might belong to the
/// wrong user.
///
/// # Errors
/// The file or its directory is not writable.
pub fn check_file(path: &Path) -> io::Result<()> {
    let file = std::path::absolute(file_at(path))?;
    let checked = if file.try_exists()? { file } else { file.with_file_name("") };
    Ok(access(checked, Access::WRITE_OK)?)
}

fn file_at(path: &Path) -> PathBuf {
    if path.is_dir() { path.join("conclave.log") } else { path.to_owned() }
}

impl State {
    fn level_of(&self, logger: &str) -> LogLevel {
        self.overrides.get(logger).copied().unwrap_or(self.configured)
    }
}

impl Outputs {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl MakeWriter<'_> for Outputs {
    type Writer = OptionalWriter<Lines>;

    fn make_writer(&self) -> Self::Writer {
        OptionalWriter::some(Lines(self.lock().file.clone()))
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> Self::Writer {
        let level = self.lock().level_of(logger_of(event.target()));
        let is_logged = event_level(*event.level()) <= level;
        if is_logged { self.make_writer() } else { OptionalWriter::none() }
    }
}

/// Writes to standard error and the log file.
struct Lines(Option<Arc<File>>);

impl Write for Lines {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let in_file = self.0.as_deref().map_or(Ok(()), |mut file| file.write_all(line));
        io::stderr().write_all(line).and(in_file).map(|()| line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn event_level(level: Level) -> LogLevel {
    match level {
        Level::ERROR => LogLevel::Error,
        Level::WARN => LogLevel::Warn,
        Level::INFO => LogLevel::Info,
        Level::DEBUG => LogLevel::Debug,
        _ => LogLevel::Trace,
    }
}

static INSTALLED: OnceLock<LogControl> = OnceLock::new();

/// Sends the logs of this process to standard error.
///
/// # Errors
/// [`LoggingError::Installed`] if a subscriber is already installed.
pub fn install(format: LogFormat, level: LogLevel) -> Result<LogControl, LoggingError> {
    setup::install(format, level, false)
}
