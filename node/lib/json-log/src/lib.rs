//! Adds the keys that log pipelines for Vault read to the JSON lines of `tracing`: `@timestamp`,
//! `@level`, `@message` and `@module`.
//!
//! **The line's own keys stay unchanged and in order.** The crate neither filters nor writes lines.

use std::fmt;

use serde_json::{Value, json};
use tracing::{Event, Subscriber};
use tracing_subscriber::fmt::format::{Format, Json, Writer};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

/// A JSON event format with Vault's keys.
pub struct WithVaultKeys<M> {
    format: Format<Json>,
    module_of: M,
}

impl<M: Fn(&str) -> &'static str> WithVaultKeys<M> {
    /// `module_of` maps an event's target to its `@module`.
    pub fn new(format: Format<Json>, module_of: M) -> Self {
        Self { format, module_of }
    }
}

impl<S, N, M> FormatEvent<S, N> for WithVaultKeys<M>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    M: Fn(&str) -> &'static str,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let mut line = String::new();
        self.format.format_event(context, Writer::new(&mut line), event)?;
        let own: Value = serde_json::from_str(&line).unwrap_or_default();
        let message = own["message"].as_str().or(own["fields"]["message"].as_str());
        let added = json!({
            "@level": event.metadata().level().as_str().to_lowercase(),
            "@message": message.unwrap_or_default(),
            "@module": (self.module_of)(event.metadata().target()),
            "@timestamp": own["timestamp"],
        });
        let unclosed = line.trim_end().strip_suffix('}').ok_or(fmt::Error)?;
        writeln!(writer, "{unclosed},{}", &added.to_string()[1..])
    }
}
