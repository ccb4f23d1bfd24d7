//! The top-level `telemetry` block. An invalid value only causes a warning, because version 0.2.0
//! started with any value.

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
    match or_warn(section.string("metrics_prefix"), warnings) {
        Some(prefix) if is_prefix(&prefix) => telemetry.prefix = prefix,
        Some(_) => warnings.push(
            "`telemetry.metrics_prefix` has no effect: it must start with a letter, contain only \
             letters, digits, `_`, `-` and `.`, and differ from `conclave`"
                .to_owned(),
        ),
        None => {}
    }
    for filter in or_warn(section.items("prefix_filter"), warnings) {
        let rule = match filter.strip_prefix(['+', '-']) {
            Some(prefix) => Ok(Some((prefix.to_owned(), filter.starts_with('+')))),
            None => Err(section.invalid("prefix_filter", "prefixes that start with `+` or `-`")),
        };
        telemetry.filters.extend(or_warn(rule, warnings));
    }
    telemetry.filter_default = or_warn(section.boolean("filter_default"), warnings).unwrap_or(true);
    telemetry.has_host_label =
        or_warn(section.boolean("enable_hostname_label"), warnings).unwrap_or(false);
    let series_max = section.integer("maximum_gauge_cardinality", 0..=u32::MAX.into());
    if let Some(max @ 1..) = or_warn(series_max, warnings) {
        telemetry.series_max = usize::try_from(max).unwrap_or(usize::MAX);
    }
    match or_warn(section.take(PERIOD), warnings) {
        Some(conclave_hcl::Value::String(text)) if text == "none" => telemetry.usage_period = None,
        Some(value) => {
            telemetry.usage_period =
                or_warn(section.to_duration(PERIOD, &value), warnings).or(telemetry.usage_period);
        }
        None => {}
    }
    section.finish(warnings)?;
    Ok(telemetry)
}

/// Treats an invalid value as absent.
fn or_warn<T: Default>(value: Result<T, ConfigError>, warnings: &mut Vec<String>) -> T {
    value.unwrap_or_else(|error| {
        warnings.push(format!("{error}; the value is ignored"));
        T::default()
    })
}

/// Whether it gives valid names that do not collide with Conclave's own.
fn is_prefix(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphabetic())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte))
        && text != "conclave"
}

const PERIOD: &str = "usage_gauge_period";
