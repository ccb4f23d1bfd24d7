//! Compares the results of one command.
//!
//! Standard output must be equal, except for the order of JSON keys. Standard error must contain
//! each of Vault's lines, so that a hint can follow, and must be empty if Vault's is.

use std::process::Output;

use regex::{Captures, Regex};
use serde_json::Value;

/// One line for each difference, such as `stdout lacks Sealed true` or `exit 1, not 2`.
pub(super) fn differences(vault: &Output, conclave: &Output, masks: &[Regex]) -> Vec<String> {
    let mut found = Vec::new();
    let [expected, actual] = [vault, conclave].map(|it| it.status.code().unwrap_or(-1));
    if expected != actual {
        found.push(format!("exit {actual}, not {expected}"));
    }

    let [expected, actual] = [vault, conclave].map(|it| lines(&it.stdout, masks));
    let mut rest = actual.as_slice();
    let added = |line: &String| format!("stdout adds {line}");
    for line in expected {
        match rest.iter().position(|other| *other == line) {
            Some(index) => {
                found.extend(rest[..index].iter().map(added));
                rest = &rest[index + 1..];
            }
            None => found.push(format!("stdout lacks {line}")),
        }
    }
    found.extend(rest.iter().map(added));

    let [expected, actual] = [vault, conclave].map(|it| lines(&it.stderr, masks));
    if expected.is_empty() {
        found.extend(actual.iter().map(|line| format!("stderr adds {line}")));
    }
    let actual = actual.join("\n");
    let missing = expected.iter().map(|line| line.trim()).filter(|line| !actual.contains(line));
    found.extend(missing.map(|line| format!("stderr lacks {line}")));
    found
}

fn lines(output: &[u8], masks: &[Regex]) -> Vec<String> {
    let text = String::from_utf8_lossy(output);
    let mut lines = match serde_json::from_str(&text) {
        Ok(document) => leaves("", &document),
        Err(_) => text.lines().map(str::to_owned).collect(),
    };
    if !text.is_empty() && !text.ends_with('\n') {
        lines.push("(no final newline)".to_owned());
    }
    let hide = |found: &Captures<'_>| match found.get(1) {
        Some(group) => found[0].replace(group.as_str(), "X"),
        None => "X".to_owned(),
    };
    let mask = |line: String, mask: &Regex| mask.replace_all(&line, hide).into_owned();
    lines.into_iter().map(|line| masks.iter().fold(line, mask)).collect()
}

/// A line such as `.data.keys.0: "a"` for each value of a document.
fn leaves(path: &str, value: &Value) -> Vec<String> {
    match value {
        Value::Object(fields) if !fields.is_empty() => {
            fields.iter().flat_map(|(key, value)| leaves(&format!("{path}.{key}"), value)).collect()
        }
        Value::Array(items) if !items.is_empty() => {
            let items = items.iter().enumerate();
            items.flat_map(|(index, item)| leaves(&format!("{path}.{index}"), item)).collect()
        }
        _ => vec![format!("{path}: {value}")],
    }
}
