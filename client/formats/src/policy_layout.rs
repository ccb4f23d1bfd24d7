//! Formats a policy: two-space indentation, aligned `=`, and no consecutive blank lines.
//!
//! Only whitespace changes, and comments and heredocs are preserved. The result is parsed again and
//! rejected if its meaning differs.

use conclave_hcl::{Body, Value};

/// Returns the formatted text. An error starts with the line and column.
pub fn format(text: &str) -> Result<String, String> {
    let before = conclave_hcl::parse(text).map_err(|error| error.to_string())?;
    if text.trim_start().starts_with('{') {
        return Err("1:1: JSON policies cannot be formatted, only HCL".into());
    }
    let text = text.replace("\r\n", "\n");
    let formatted = join(align(indent(&text)));
    match conclave_hcl::parse(&formatted) {
        Ok(after) if meaning(&after) == meaning(&before) => Ok(formatted),
        _ => Err("1:1: formatting would change the policy's meaning; format it by hand".into()),
    }
}

/// A trimmed line.
struct Line {
    depth: usize,
    text: String,
    /// Inside a heredoc or block comment, where whitespace is preserved.
    verbatim: bool,
}

fn indent(text: &str) -> Vec<Line> {
    let mut lines = Vec::new();
    let mut scanner = Scanner::default();
    for raw in text.lines() {
        let verbatim = scanner.verbatim();
        let line = raw.trim();
        let closing = line.chars().take_while(|character| "}])".contains(*character)).count();
        let depth = scanner.depth.saturating_sub(closing);
        let spaced = scanner.scan(raw);
        let text = if verbatim { raw.trim_end().to_owned() } else { spaced };
        lines.push(Line { depth, text, verbatim });
    }
    lines
}

/// The nesting depth and the open heredoc or comment, carried from line to line.
#[derive(Default)]
struct Scanner {
    depth: usize,
    heredoc: Option<String>,
    comment: bool,
}

impl Scanner {
    fn verbatim(&self) -> bool {
        self.heredoc.is_some() || self.comment
    }

    /// Updates the state, and returns the line with runs of whitespace collapsed.
    fn scan(&mut self, raw: &str) -> String {
        if let Some(end) = &self.heredoc {
            if raw.trim() == end {
                self.heredoc = None;
            }
            return String::new();
        }
        let mut spaced = String::new();
        let mut characters = raw.trim().char_indices().peekable();
        let line = raw.trim();
        let mut quoted = false;
        while let Some((at, character)) = characters.next() {
            let rest = &line[at..];
            if self.comment {
                self.comment = !rest.starts_with("*/");
            } else if quoted {
                if character == '\\' {
                    spaced.push(character);
                    spaced.extend(characters.next().map(|(_, escaped)| escaped));
                    continue;
                }
                quoted = character != '"';
            } else if rest.starts_with('#') || rest.starts_with("//") {
                spaced.push_str(rest);
                break;
            } else if rest.starts_with("/*") {
                self.comment = true;
            } else if let Some(marker) = rest.strip_prefix("<<") {
                self.heredoc = Some(marker.trim_start_matches('-').trim().to_owned());
                spaced.push_str(rest);
                break;
            } else {
                quoted = character == '"';
                self.depth += usize::from("{[(".contains(character));
                self.depth = self.depth.saturating_sub(usize::from("}])".contains(character)));
                if character.is_whitespace() {
                    let more = characters.peek().is_some_and(|(_, next)| next.is_whitespace());
                    spaced.extend((!more).then_some(' '));
                    continue;
                }
            }
            spaced.push(character);
        }
        spaced
    }
}

/// Aligns the `=` of consecutive `key = value` lines.
fn align(mut lines: Vec<Line>) -> Vec<Line> {
    let mut start = 0;
    while start < lines.len() {
        let depth = lines[start].depth;
        let run = lines[start..]
            .iter()
            .take_while(|line| line.depth == depth && assignment(line).is_some())
            .count();
        let width = |line: &Line| assignment(line).map(|(key, _)| key.chars().count());
        let widest = lines[start..start + run].iter().filter_map(width).max().unwrap_or(0);
        for line in &mut lines[start..start + run] {
            if let Some((key, value)) = assignment(line) {
                line.text = format!("{key:widest$} = {value}");
            }
        }
        start += run.max(1);
    }
    lines
}

/// Splits a line at its first `=`, if the key is a simple name.
fn assignment(line: &Line) -> Option<(String, String)> {
    let (key, value) = line.text.split_once('=').filter(|_| !line.verbatim)?;
    let key = key.trim();
    let bare = |text: &str| {
        text.chars().all(|character| character.is_alphanumeric() || "_-".contains(character))
    };
    let name = key.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(key);
    let fits = !name.is_empty() && bare(name) && !value.trim().is_empty();
    fits.then(|| (key.to_owned(), value.trim().to_owned()))
}

/// Joins the lines. Blank lines are collapsed, and dropped at the start and end of a block.
fn join(lines: Vec<Line>) -> String {
    let mut text = String::new();
    let mut blank = false;
    for line in lines {
        if line.text.is_empty() && !line.verbatim {
            blank = true;
            continue;
        }
        let opens = text.is_empty() || text.ends_with("{\n") || text.ends_with("[\n");
        let closes = line.text.starts_with(['}', ']']);
        if std::mem::take(&mut blank) && !opens && !closes {
            text.push('\n');
        }
        if !line.verbatim {
            text.push_str(&"  ".repeat(line.depth));
        }
        text.push_str(&line.text);
        text.push('\n');
    }
    text
}

/// A body without positions, for comparison.
fn meaning(body: &Body) -> Vec<(Vec<String>, Meaning)> {
    let item = |item: &conclave_hcl::Item| {
        let keys = item.keys.iter().map(|key| key.text.clone()).collect();
        (keys, meaning_of(&item.value))
    };
    body.items.iter().map(item).collect()
}

fn meaning_of(value: &Value) -> Meaning {
    match value {
        Value::List(items) => {
            Meaning::List(items.iter().map(|item| meaning_of(&item.value)).collect())
        }
        Value::Object(body) => Meaning::Object(meaning(body)),
        scalar => Meaning::Scalar(scalar.clone()),
    }
}

/// A value without positions.
#[derive(PartialEq)]
enum Meaning {
    Scalar(Value),
    List(Vec<Meaning>),
    Object(Vec<(Vec<String>, Meaning)>),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formatting_matches_the_golden_output_and_is_idempotent() {
        let untidy = "\n\n# who may what\npath   \"secret/*\"   {\n\n capabilities=[\"read\",  \"list\"]\n\
             max_wrapping_ttl =   \"1h\" # not longer\n\n\n   allowed_parameters = {\n\"a b\"=[\n\
             \"x  =  { y\",\n]\n}\n\n}\npath \"one\" { capabilities = [\"deny\"] }\n\n\n/* kept\n     as\n\
             it is */\npath \"two\" {\n    comment = <<EOT\n   as  it  is {\nEOT\n  policy=\"read\"\n}\n";
        let formatted = format(untidy).expect("a good policy");
        assert_eq!(formatted, include_str!("../golden/policy-fmt.txt"));
        assert_eq!(format(&formatted).as_deref(), Ok(formatted.as_str()));
    }

    #[test]
    fn a_syntax_error_has_its_position() {
        let why = format("path \"a\" {\n  capabilities = [\n").expect_err("no end");
        assert!(why.starts_with("3:") || why.starts_with("2:"), "{why}");
        assert!(format("{\"path\": {}}").is_err());
    }

    #[test]
    fn whitespace_inside_strings_is_preserved() {
        let text = "path \"a  b\" {\n  capabilities = [\"read\"]\n}\n";
        assert_eq!(format(text).as_deref(), Ok(text));
        let escaped = "path \"a\\\"  {\" {\n}\n";
        assert_eq!(format(escaped).as_deref(), Ok(escaped));
    }
}
