//! Templates for filters, usernames and LDIF.

use std::sync::Arc;

use conclave_mount::EngineError;
use conclave_ports::Ports;
use conclave_template::{Environment, Template};

/// Renders `source`, the value of `setting`. The caller escapes `fields`.
pub(crate) fn render(
    ports: &Ports,
    setting: &str,
    source: &str,
    fields: &[(&str, &str)],
) -> Result<String, EngineError> {
    let (now_ms, rng) = (ports.clock.wall_ms(), ports.rng.clone());
    let environment = Environment { now_ms, random: Arc::new(move |bytes| rng.fill(bytes)) };
    let rendered = Template::parse(source).and_then(|parsed| parsed.render(fields, &environment));
    rendered.map_err(|error| EngineError::invalid(format!("invalid '{setting}': {error}")))
}
