//! A command's output: tables, JSON and YAML.

use std::io::IsTerminal;

use clap::ValueEnum;
use comfy_table::{Table, presets};
use serde_json::{Map, Value, json};

use crate::numbers::Exact;
use crate::{duration, exit, numbers, width, yaml};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(crate) enum Format {
    /// Aligned columns.
    #[default]
    #[value(alias = "pretty")]
    Table,
    /// One JSON document.
    Json,
    /// One YAML document.
    #[value(alias = "yml")]
    Yaml,
    /// One JSON document on one line.
    Raw,
}

impl Format {
    pub(crate) fn is_table(self) -> bool {
        self == Self::Table
    }
}

/// What goes to standard output and to standard error, and the exit code.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Output {
    pub(crate) text: String,
    /// A response that is not text, such as DER. It follows `text`.
    pub(crate) bytes: Vec<u8>,
    /// For standard error.
    pub(crate) notes: String,
    pub(crate) code: u8,
    /// Recovery advice for a failed write of `text`, if it contains keys that are shown only once.
    pub(crate) advice_if_lost: Option<&'static str>,
}

impl Output {
    /// Successful output.
    pub(crate) fn new(text: String) -> Self {
        Self {
            text,
            bytes: Vec::new(),
            notes: String::new(),
            code: exit::SUCCESS,
            advice_if_lost: None,
        }
    }

    pub(crate) fn silent() -> Self {
        Self::new(String::new())
    }

    /// A success message, printed in the table format only. Scripts rely on the exit code.
    pub(crate) fn message(format: Format, message: &str) -> Self {
        if format.is_table() { Self::new(format!("{message}\n")) } else { Self::silent() }
    }

    /// Vault's message for a write, which scripts search for.
    pub(crate) fn written(format: Format, path: &str) -> Self {
        Self::message(format, &format!("Success! Data written to: {path}"))
    }

    /// Vault's message for a deletion, which scripts search for.
    pub(crate) fn deleted(format: Format, path: &str) -> Self {
        Self::message(format, &format!("Success! Data deleted (if it existed) at: {path}"))
    }

    /// A success message, or `{"success": true}` for JSON and YAML.
    pub(crate) fn success(format: Format, message: &str) -> Self {
        if format.is_table() {
            return Self::new(format!("Success! {message}\n"));
        }
        Self::document(format, &json!({ "success": true }))
    }

    /// `value` as JSON or YAML. The table format prints JSON.
    pub(crate) fn document(format: Format, value: &Value) -> Self {
        Self::new(match format {
            Format::Yaml => yaml::document(value),
            Format::Raw => format!("{}\n", Exact(value)),
            Format::Table | Format::Json => pretty(value),
        })
    }

    pub(crate) fn with_code(self, code: u8) -> Self {
        Self { code, ..self }
    }

    /// Marks output with keys that cannot be retrieved again. `advice` is printed if it is lost.
    pub(crate) fn shown_once(self, advice: &'static str) -> Self {
        Self { advice_if_lost: Some(advice), ..self }
    }

    /// Drops a success message if `-field` is set, because a script would take it for the value.
    pub(crate) fn unless_field(self, field: Option<&str>) -> Self {
        if field.is_some() { Self::silent() } else { self }
    }

    /// Appends text for standard error.
    pub(crate) fn with_notes(self, notes: &str) -> Self {
        Self { notes: self.notes + notes, ..self }
    }
}

/// Indented JSON with a final newline.
pub(crate) fn pretty(value: &Value) -> String {
    format!("{:#}\n", Exact(value))
}

/// Rows under a header and a rule, columns four spaces apart. An empty cell is `n/a`.
pub(crate) fn table(header: &[&str], rows: &[Vec<String>]) -> String {
    let text = with_header(header, rows);
    match width::of_terminal() {
        Some(width) if header.len() > 2 && !rows.is_empty() && !width::fits(&text, width) => {
            narrow(header, rows, width)
        }
        _ => text,
    }
}

/// A table that is too wide for the terminal. What all rows share is printed once. If the rest is
/// still too wide, each row becomes a paragraph. No cell is cut, so each can be copied.
fn narrow(header: &[&str], rows: &[Vec<String>], width: usize) -> String {
    let cell = |row: &Vec<String>, index: usize| row.get(index).cloned().unwrap_or_default();
    let paragraph = |row: &Vec<String>, indexes: &[usize]| {
        let lines = indexes.iter().map(|&index| vec![header[index].to_owned(), cell(row, index)]);
        columns(&Vec::from_iter(lines.filter(|line| !line[1].is_empty())))
    };
    let (shared, own): (Vec<_>, Vec<_>) = (0..header.len())
        .partition(|&index| rows.iter().all(|row| row.get(index) == rows[0].get(index)));
    let rest = rows.iter().map(|row| own.iter().map(|&index| cell(row, index)).collect());
    let rest =
        with_header(&Vec::from_iter(own.iter().map(|&index| header[index])), &Vec::from_iter(rest));
    if !own.is_empty() && width::fits(&rest, width) {
        return [paragraph(&rows[0], &shared), rest].join("\n").trim_start().to_owned();
    }
    let all = Vec::from_iter(0..header.len());
    Vec::from_iter(rows.iter().map(|row| paragraph(row, &all))).join("\n")
}

fn with_header(header: &[&str], rows: &[Vec<String>]) -> String {
    let head = header.iter().map(|title| (*title).to_owned()).collect();
    let rule = header.iter().map(|title| "-".repeat(title.len())).collect();
    let all: Vec<Vec<String>> = [head, rule].into_iter().chain(rows.iter().cloned()).collect();
    columns(&all)
}

/// A table without a header.
pub(crate) fn columns(rows: &[Vec<String>]) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    for row in rows {
        table.add_row(row.iter().map(|cell| printable(cell)));
    }
    for column in table.column_iter_mut() {
        column.set_padding((0, COLUMN_GAP));
    }
    let mut text = table.trim_fmt();
    text.push('\n');
    text
}

/// A `Key`/`Value` table.
pub(crate) fn pairs<K: Into<String>>(rows: impl IntoIterator<Item = (K, String)>) -> String {
    let rows: Vec<Vec<String>> =
        rows.into_iter().map(|(key, value)| vec![key.into(), value]).collect();
    table(&["Key", "Value"], &rows)
}

/// A `Key`/`Value` table of a JSON object.
pub(crate) fn object_table(object: &Map<String, Value>) -> String {
    pairs(object.iter().map(|(key, value)| (key.as_str(), cell(key, value))))
}

/// Formats a field's value for a table.
pub(crate) fn cell(field: &str, value: &Value) -> String {
    duration::of_field(field, value).unwrap_or_else(|| plain(value))
}

/// A `Key`/`Value` table under a heading as wide as its header row.
pub(crate) fn titled(title: &str, object: &Map<String, Value>) -> String {
    let longest = object.keys().map(|key| key.chars().count()).max().unwrap_or(0);
    format!("{}\n{}", ruled(title, longest + VALUE_COLUMN), object_table(object))
}

/// A path under a heading.
pub(crate) fn titled_path(title: &str, path: &str) -> String {
    format!("{}\n{path}\n", ruled(title, path.chars().count()))
}

/// Centers a title between equal runs of `=`, to about `width` characters.
pub(crate) fn ruled(title: &str, width: usize) -> String {
    let free = width.saturating_sub(title.chars().count() + 2);
    let side = "=".repeat(if free == 0 { 2 } else { free.div_ceil(2) });
    format!("{side} {title} {side}")
}

/// Formats a value as Go's `%v` does, which scripts parse: unquoted strings, `[a b]`, `map[k:v]`.
pub(crate) fn plain(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => "<nil>".to_owned(),
        Value::Array(items) => format!("[{}]", joined(items.iter().map(plain))),
        Value::Object(object) if numbers::digits(value).is_none() => {
            let pairs = object.iter().map(|(key, value)| format!("{key}:{}", plain(value)));
            format!("map[{}]", joined(pairs))
        }
        other => Exact(other).to_string(),
    }
}

fn joined(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<_>>().join(" ")
}

/// Prints one value. Only a terminal gets a final newline, so that scripts get the exact bytes.
pub(crate) fn single(format: Format, value: &Value) -> Output {
    let end = if std::io::stdout().is_terminal() { "\n" } else { "" };
    match format {
        Format::Table | Format::Raw => Output::new(plain(value) + end),
        Format::Json | Format::Yaml => {
            let document = Output::document(format, value);
            Output::new(document.text.trim_end().to_owned() + end)
        }
    }
}

/// Escapes control characters, so that a stored value cannot send terminal escape sequences.
pub(crate) fn printable(cell: &str) -> String {
    if cell.is_empty() {
        return "n/a".to_owned();
    }
    let escape = |character: char| character.is_control() && character != '\n' && character != '\t';
    if !cell.contains(escape) {
        return cell.to_owned();
    }
    let shown = |character: char| {
        if escape(character) {
            character.escape_default().to_string()
        } else {
            character.to_string()
        }
    };
    cell.chars().map(shown).collect()
}

/// Spaces between columns.
const COLUMN_GAP: u16 = 4;
/// The gap and the word `Value`.
const VALUE_COLUMN: usize = 4 + 5;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden;

    fn object(value: &Value) -> &Map<String, Value> {
        value.as_object().expect("an object")
    }

    #[test]
    fn plain_text_keeps_the_digits_of_numbers() {
        let value = numbers::parse(br#"{"a":[1.10,-0,1e999],"b":12345678901234567890123}"#);
        assert_eq!(plain(&value.unwrap()), "map[a:[1.10 -0 1e999] b:12345678901234567890123]");
    }

    #[test]
    fn tables_match_the_golden_output() {
        let value = json!({
            "password": "s3cr3t", "port": 5432, "tags": ["a", "b"], "none": null, "empty": "",
            "map": {"k": [1], "z": true}, "token_ttl": 5400,
        });
        golden("output/object.txt", &titled("Data", object(&value)));
        golden("output/narrow.txt", &titled_path("Secret Path", "secret/data/a"));
    }

    #[test]
    fn headings_have_the_widths_of_vaults_cli() {
        assert_eq!(ruled("Secret Path", 13), "== Secret Path ==");
        assert_eq!(ruled("Metadata", 24), "======= Metadata =======");
        assert_eq!(ruled("Data", 17), "====== Data ======");
    }

    #[test]
    fn control_characters_do_not_reach_the_terminal() {
        let text = object_table(object(&json!({"k": "\u{1b}[2Jx\ny"})));
        assert!(!text.contains('\u{1b}'), "{text:?}");
        assert!(text.contains("\\u{1b}[2Jx"), "{text:?}");
    }

    #[test]
    fn one_value_is_shown_in_every_format() {
        let value = json!({"a": ["b", 1]});
        let shown = |format| single(format, &value).text.trim_end().to_owned();
        assert_eq!(shown(Format::Table), "map[a:[b 1]]");
        assert_eq!(shown(Format::Json), "{\n  \"a\": [\n    \"b\",\n    1\n  ]\n}");
        assert_eq!(shown(Format::Yaml), "a:\n- b\n- 1");
    }
}
