//! A log line in Vault's formats: `TIME [LEVEL]  logger: message: name="value"`, or JSON.

use std::fmt::Write as _;

use conclave_ports::Clock as _;
use conclave_system::SystemClock;
use serde_json::{Map, Value};
use tracing::field::Field;
use tracing::{Event, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

use super::{LogFormat, LogLevel, event_level, logger_of};

/// Formats events as Vault's text log does.
pub(super) struct VaultLayout;

impl<S, N> FormatEvent<S, N> for VaultLayout
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        _: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> std::fmt::Result {
        writer.write_str(&Line::of(event).render(LogFormat::Text))
    }
}

pub(super) struct Line {
    level: LogLevel,
    logger: &'static str,
    message: String,
    fields: Map<String, Value>,
}

impl Line {
    pub(super) fn of(event: &Event<'_>) -> Self {
        let level = event_level(*event.metadata().level());
        let logger = logger_of(event.metadata().target());
        let mut line = Self { level, logger, message: String::new(), fields: Map::new() };
        event.record(&mut line);
        line
    }

    pub(super) fn warning(message: String) -> Self {
        Self { level: LogLevel::Warn, logger: "runtime", message, fields: Map::new() }
    }

    pub(super) fn render(&self, format: LogFormat) -> String {
        // Parsers expect three decimals, even if they are zeros.
        let now_ms = SystemClock.wall_ms();
        let second = conclave_mount::format_time(now_ms / 1000 * 1000);
        let time = format!("{}.{:03}Z", second.trim_end_matches('Z'), now_ms % 1000);
        let (level, logger, message) = (self.level.name(), self.logger, self.message.as_str());
        if format == LogFormat::Json {
            let mut object = self.fields.clone();
            let own = [
                ("@level", level),
                ("@message", message),
                ("@module", logger),
                ("@timestamp", &time),
            ];
            object.extend(own.map(|(name, value)| (name.to_owned(), value.into())));
            return format!("{}\n", Value::Object(object));
        }
        let level = format!("[{}]", level.to_uppercase());
        let message = message.replace(char::is_control, " ");
        let mut text = format!("{time} {level:<7} {logger}: {message}");
        for (number, (name, value)) in self.fields.iter().enumerate() {
            let _ = write!(text, "{} {name}={value}", if number == 0 { ":" } else { "" });
        }
        text + "\n"
    }
}

impl tracing::field::Visit for Line {
    fn record_str(&mut self, field: &Field, value: &str) {
        match field.name() {
            "message" => value.clone_into(&mut self.message),
            name => drop(self.fields.insert(name.to_owned(), value.into())),
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn std::fmt::Debug) {
        self.record_str(field, &format!("{value:?}"));
    }
}
