//! The top-level `telemetry` block.

use conclave_metrics::Telemetry;

use crate::error::ConfigError;
use crate::section::Section;
use crate::vault;

pub(crate) fn read(
    root: &mut Section,
    warnings: &mut Vec<String>,
) -> Result<Telemetry, ConfigError> {
    let mut telemetry = Telemetry::default();
    let Some(mut section) = root.section("telemetry")? else { return Ok(telemetry) };
    vault::ignore(&mut section, vault::TELEMETRY, warnings);
    match section.string("metrics_prefix")? {
        Some(prefix) if is_prefix(&prefix) => telemetry.prefix = prefix,
        Some(_) => warnings.push(
            "`telemetry.metrics_prefix` has no effect: it must start with a letter, contain only \
             letters, digits, `_`, `-` and `.`, and differ from `conclave`"
                .to_owned(),
        ),
        None => {}
    }
    for filter in section.items("prefix_filter")? {
        let Some(prefix) = filter.strip_prefix(['+', '-']) else {
            return Err(section.invalid("prefix_filter", "prefixes that start with `+` or `-`"));
        };
        telemetry.filters.push((prefix.to_owned(), filter.starts_with('+')));
    }
    telemetry.filter_default = section.boolean("filter_default")?.unwrap_or(true);
    telemetry.has_host_label = section.boolean("enable_hostname_label")?.unwrap_or(false);
    if let Some(max @ 1..) = section.integer("maximum_gauge_cardinality", 0..=u32::MAX.into())? {
        telemetry.series_max = usize::try_from(max).unwrap_or(usize::MAX);
    }
    match section.take(PERIOD)? {
        Some(conclave_hcl::Value::String(text)) if text == "none" => telemetry.usage_period = None,
        Some(value) => {
            telemetry.usage_period =
                section.to_duration(PERIOD, &value)?.or(telemetry.usage_period);
        }
        None => {}
    }
    section.finish(warnings)?;
    Ok(telemetry)
}

/// Whether it gives valid names that do not collide with Conclave's own.
fn is_prefix(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphabetic())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte))
        && text != "conclave"
}

const PERIOD: &str = "usage_gauge_period";
