//! Reads and writes Prometheus' text format.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use crate::descriptions;

pub(crate) type Labels<'a> = BTreeMap<&'a str, &'a str>;

/// The current value of a gauge, or of a counter if its name ends in `_total`.
#[derive(Debug, Clone)]
pub struct Sample {
    name: &'static str,
    labels: Vec<(&'static str, String)>,
    value: f64,
}

impl Sample {
    /// Creates a sample of the series with this name and these labels.
    #[must_use]
    pub fn new(name: &'static str, labels: Vec<(&'static str, String)>, value: f64) -> Self {
        let labels = labels.into_iter().map(|(name, value)| (name, escape(&value))).collect();
        Self { name, labels, value }
    }
}

pub(crate) fn escape(value: &str) -> String {
    value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

/// Reverses [`escape`].
pub(crate) fn unescape(value: &str) -> String {
    let parts = value.split("\\\\").map(|part| part.replace("\\\"", "\"").replace("\\n", "\n"));
    Vec::from_iter(parts).join("\\")
}

pub(crate) fn write_families(text: &mut String, samples: &[Sample]) {
    for family in samples.chunk_by(|one, next| one.name == next.name) {
        let name = family[0].name;
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        write_head(text, name, kind, descriptions::help(name));
        for sample in family {
            let labels = sample.labels.iter().map(|(name, value)| (*name, value.as_str()));
            write_line(text, name, &labels.collect(), sample.value);
        }
    }
}

pub(crate) fn write_head(text: &mut String, name: &str, kind: &str, help: &str) {
    _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} {kind}");
}

/// Appends `name{label="value",…} 1`. The labels' values are already escaped.
pub(crate) fn write_line(text: &mut String, name: &str, labels: &Labels<'_>, value: f64) {
    let pairs = Vec::from_iter(labels.iter().map(|(name, value)| format!("{name}=\"{value}\"")));
    _ = match pairs.join(",").as_str() {
        "" => writeln!(text, "{name} {value}"),
        pairs => writeln!(text, "{name}{{{pairs}}} {value}"),
    };
}

/// Parses `name{label="value",…} 1`. The labels' values stay escaped.
#[must_use]
pub fn parse_line(line: &str) -> Option<(&str, BTreeMap<&str, &str>, f64)> {
    let (series, value) = line.rsplit_once(' ').filter(|_| !line.starts_with('#'))?;
    let (name, mut rest) = series.split_once('{').unwrap_or((series, ""));
    let mut labels = Labels::new();
    while let Some((label, after)) = rest.split_once("=\"") {
        let mut is_escaped = false;
        let end = after.bytes().position(|byte| {
            let ends = byte == b'"' && !is_escaped;
            is_escaped = byte == b'\\' && !is_escaped;
            ends
        })?;
        labels.insert(label, &after[..end]);
        rest = after[end + 1..].trim_start_matches(',');
    }
    Some((name, labels, value.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_label_value_breaks_its_line() {
        for value in ["", "a b", "\\", "\"", "\\\"", "a\",b=\"c", "} 1\nx", "\\n"] {
            let (escaped, mut text) = (escape(value), String::new());
            assert_eq!(unescape(&escaped), value);
            let labels = Labels::from([("a", escaped.as_str()), ("z", "z")]);
            write_line(&mut text, "name", &labels, 1.0);
            assert_eq!(Vec::from_iter(text.lines().map(parse_line)), [Some(("name", labels, 1.0))]);
        }
    }
}
