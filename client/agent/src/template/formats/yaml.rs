//! `toYAML`, in the layout of Go's `yaml.v2`, and `parseYAML`.

use std::sync::LazyLock;

use regex::Regex;

use super::json::{self, Numbers};
use crate::template::value::Value;

pub(in crate::template) fn parse(text: &str) -> Result<Value, String> {
    let parsed = serde_saphyr::from_str(if text.is_empty() { "{}" } else { text });
    let parsed: serde_json::Value = parsed.map_err(|_| "the input is not valid YAML")?;
    json::parse(parsed.to_string().as_bytes(), Numbers::Typed)
}

pub(in crate::template) fn document(value: &Value) -> String {
    let mut writer = Writer::default();
    writer.value(value, 0, false);
    writer.text.trim().to_owned()
}

#[derive(Default)]
struct Writer {
    text: String,
    column: usize,
}

impl Writer {
    fn value(&mut self, value: &Value, indent: usize, after_key: bool) {
        let mut entries = value.entries();
        if let Value::List(items, _) = value
            && !items.is_empty()
        {
            let indent = if after_key { indent - 2 } else { indent };
            for (index, item) in items.iter().enumerate() {
                self.start(indent, after_key || index > 0);
                self.push("-");
                self.value(item, indent + 2, false);
            }
        } else if entries.is_empty() {
            self.start(indent, false);
            self.scalar(value, indent.max(2));
        } else {
            match value {
                Value::Map(_) => entries.sort_by_cached_key(|(key, _)| natural_order(key)),
                _ => entries.iter_mut().for_each(|(key, _)| key.make_ascii_lowercase()),
            }
            for (index, (key, item)) in entries.iter().enumerate() {
                self.start(indent, after_key || index > 0);
                self.push(&format!("{}:", quoted(key)));
                self.value(item, indent + 2, true);
            }
        }
    }

    fn scalar(&mut self, value: &Value, indent: usize) {
        let text = value.to_string();
        match value {
            Value::Nil => self.push("null"),
            Value::Map(_) => self.push("{}"),
            Value::Time(time) => self.push(&super::rfc3339(time)),
            Value::Number(_) if value.int().is_none() && text.parse::<u64>().is_err() => {
                self.push(&Value::Float(value.float().unwrap_or_default()).to_string());
            }
            Value::String(_) if fits_a_block(&text) => self.block(&text, indent),
            Value::String(_) => self.folded(&quoted(&text), indent),
            _ => self.push(&text),
        }
    }

    fn block(&mut self, text: &str, indent: usize) {
        self.push(if text.starts_with([' ', '\n']) { "|2" } else { "|" });
        self.push(match text.strip_suffix('\n') {
            None => "-",
            Some(rest) if rest.is_empty() || rest.ends_with('\n') => "+",
            Some(_) => "",
        });
        for line in text.lines() {
            self.start(if line.is_empty() { 0 } else { indent }, true);
            self.push(line);
        }
    }

    /// Breaks long lines at single spaces, which a reader restores.
    fn folded(&mut self, text: &str, indent: usize) {
        let is_edge = |word| matches!(word, "" | "'" | "\"");
        let mut previous = None;
        for word in text.split(' ') {
            if let Some(previous) = previous.replace(word) {
                self.start(indent, self.column > WIDTH && !is_edge(previous) && !is_edge(word));
            }
            self.push(word);
        }
    }

    fn start(&mut self, indent: usize, on_new_line: bool) {
        if on_new_line {
            self.text += &format!("\n{:indent$}", "");
            self.column = indent;
        } else if !self.text.is_empty() {
            self.push(" ");
        }
    }

    fn push(&mut self, text: &str) {
        self.text += text;
        self.column += text.chars().count();
    }
}

fn fits_a_block(text: &str) -> bool {
    let has_trailing_space = text.ends_with(' ') || text.contains(" \n");
    text.contains('\n') && !has_trailing_space && text.chars().all(|c| c == '\n' || is_printable(c))
}

fn quoted(text: &str) -> String {
    if OTHER_TYPE.is_match(text) || !text.chars().all(is_printable) {
        format!("\"{}\"", text.chars().map(escaped).collect::<String>())
    } else if SYNTAX.is_match(text) {
        format!("'{}'", text.replace('\'', "''"))
    } else {
        text.to_owned()
    }
}

fn escaped(character: char) -> String {
    let mut names = "\0\x07\x08\t\n\x0b\x0c\r\x1b\"\\".chars().zip("0abtnvfre\"\\".chars());
    match (names.find(|(named, _)| *named == character), u32::from(character)) {
        (Some((_, name)), _) => format!("\\{name}"),
        _ if is_printable(character) => character.into(),
        (_, code @ ..0x100) => format!("\\x{code:02X}"),
        (_, code @ ..0x1_0000) => format!("\\u{code:04X}"),
        (_, code) => format!("\\U{code:08X}"),
    }
}

fn is_printable(character: char) -> bool {
    !character.is_control()
        && !matches!(character, '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}'..)
}

/// Sorts punctuation first, then runs of digits by their value, then letters.
fn natural_order(key: &str) -> Vec<(bool, u64, usize, char)> {
    let characters: Vec<char> = key.chars().collect();
    let runs = characters.chunk_by(|left, right| left.is_ascii_digit() && right.is_ascii_digit());
    let rank = |run: &[char]| match String::from_iter(run).parse() {
        Ok(number) => (false, number, run.len(), '0'),
        Err(_) => (run[0].is_alphabetic(), 0, 0, run[0]),
    };
    runs.map(rank).collect()
}

/// Text that YAML 1.1 would read as null, a boolean, a number or a time.
static OTHER_TYPE: LazyLock<Regex> = LazyLock::new(|| {
    let pattern = r"(?x-u)^(|~|[Nn]ull|NULL|[yYnN]|[Yy]es|YES|[Nn]o|NO|[Tt]rue|TRUE|[Ff]alse|FALSE
        |[Oo]n|ON|[Oo]ff|OFF|\.(nan|NaN|NAN)
        |[-+]?(\.([Ii]nf|INF)|0[xX][\da-fA-F_]+|0[oO][0-7_]+|0[bB][01_]+
            |(\.\d+|\d[\d_]*(\.[\d_]*)?)([eE][-+]?\d+)?|\d[\d_]*(:[0-5]?\d)+(\.[\d_]*)?)
        |\d{4}-\d\d?-\d\d?([Tt\x20]\d\d?:\d\d?:\d\d?(\.\d+)?(Z|[-+]\d\d:\d\d)?)?)$";
    Regex::new(pattern).expect("the pattern is valid")
});

/// Text that contains YAML's own syntax.
static SYNTAX: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r#"^([ #,\[\]{}&*!|>'"%@`]|[-?]( |$)|---|\.\.\.)|:( |$)| #| $"#)
        .expect("the pattern is valid")
});

const WIDTH: usize = 80;
