//! The result of one test, as the suite's plugin recorded it.

use std::path::Path;

use anyhow::Context;
use serde_json::Value;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Outcome {
    pub(super) name: String,
    pub(super) passed: bool,
    /// The suite's failure message, on one line.
    pub(super) reason: String,
}

/// Reads JSON lines with the fields `name`, `outcome` and `message`.
///
/// # Errors
/// The file is missing, or a line is invalid.
pub(super) fn read(file: &Path) -> anyhow::Result<Vec<Outcome>> {
    let text = std::fs::read_to_string(file).with_context(|| file.display().to_string())?;
    text.lines().map(|line| parse(line).with_context(|| format!("the line {line}"))).collect()
}

fn parse(line: &str) -> anyhow::Result<Outcome> {
    let value: Value = serde_json::from_str(line)?;
    let field = |key: &str| value[key].as_str().map(str::to_owned).context(key.to_owned());
    let reason = field("message")?.split_whitespace().collect::<Vec<_>>().join(" ");
    Ok(Outcome { name: field("name")?, passed: field("outcome")? == "passed", reason })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_read() {
        let line = r#"{"name": "a::b", "outcome": "failed", "message": "one\n  two"}"#;
        let outcome = parse(line).expect("a line");
        assert_eq!(
            outcome,
            Outcome { name: "a::b".into(), passed: false, reason: "one two".into() }
        );
        assert!(parse(r#"{"name": "a::b"}"#).is_err(), "a line without an outcome");
    }
}
