//! LDIF change records (RFC 2849). Errors never quote the input, which holds a password.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use conclave_mount::EngineError;
use conclave_provider::require;
use zeroize::{ZeroizeOnDrop, Zeroizing};

use crate::client::{Attribute, Change, Edit};

pub(super) struct Record {
    pub(super) dn: String,
    pub(super) change: Change,
}

/// A logical line, with its name in lower case.
#[derive(ZeroizeOnDrop)]
struct Line {
    name: String,
    value: Vec<u8>,
}

type Parsed<T> = Result<T, &'static str>;

/// Parses the value of `setting`, which must have at least one record.
pub(super) fn parse(setting: &str, text: &str) -> Result<Vec<Record>, EngineError> {
    let unfolded = unfold(text);
    let lines = unfolded.lines().filter(|line| !line.starts_with('#'));
    let lines: Vec<_> =
        lines.skip_while(|line| line.is_empty() || line.starts_with("version:")).collect();
    require!(!lines.is_empty(), "'{setting}' is required");
    let blocks = lines.split(|line| line.is_empty()).filter(|block| !block.is_empty());
    let records = blocks.zip(1..).map(|(block, number)| {
        record(block).map_err(|problem| {
            EngineError::invalid(format!("invalid '{setting}': record {number}: {problem}"))
        })
    });
    records.collect()
}

/// Decodes a UTF-8 or UTF-16 file in base64. LDIF itself is never valid base64.
pub(super) fn from_base64(text: &str) -> Option<String> {
    let bytes = BASE64_STANDARD.decode(text.replace(char::is_whitespace, "")).ok()?;
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        String::from_utf16(&bytes.as_chunks().0.iter().copied().map(unit).collect::<Vec<_>>()).ok()
    };
    let text = match bytes[..] {
        [0xff, 0xfe, ..] => utf16(u16::from_le_bytes)?,
        [0xfe, 0xff, ..] => utf16(u16::from_be_bytes)?,
        _ => String::from_utf8(bytes).ok()?,
    };
    Some(text.trim_start_matches('\u{feff}').to_owned())
}

/// Joins continuation lines, and empties those with only white space.
fn unfold(text: &str) -> Zeroizing<String> {
    let mut unfolded = Zeroizing::new(String::with_capacity(text.len() + 1));
    for line in text.lines() {
        match line.strip_prefix(' ') {
            _ if line.trim().is_empty() => unfolded.push('\n'),
            Some(continuation) => unfolded.push_str(continuation),
            None => unfolded.extend(["\n", line]),
        }
    }
    unfolded
}

fn record(block: &[&str]) -> Parsed<Record> {
    let lines = block.iter().copied().map(Line::parse).collect::<Parsed<Vec<_>>>()?;
    let first = lines.split_first().filter(|(first, _)| first.name == "dn");
    let (dn, rest) = first.ok_or("it must start with 'dn:'")?;
    if rest.iter().any(|line| line.name == "dn") {
        return Err("an empty line must precede the next 'dn:'");
    }
    let (kind, body) = match rest {
        [first, ..] if first.name == "control" => return Err("controls are not supported"),
        [first, body @ ..] if first.name == "changetype" => (first.keyword(), body),
        body => ("add".to_owned(), body),
    };
    let sections = body.split(|line| line.name == "-").filter_map(<[Line]>::split_first);
    let change = match (kind.as_str(), sections.clone().next()) {
        ("delete", None) => Change::Delete,
        ("delete", Some(_)) => return Err("a deletion takes no attributes"),
        ("add" | "modify", None) => return Err("it has no attributes"),
        ("add", _) => Change::Add(attributes(body)),
        ("modify", _) => Change::Modify(sections.map(edit).collect::<Parsed<_>>()?),
        ("modrdn" | "moddn", _) => rename(body)?,
        _ => return Err("'changetype' must be add, modify, modrdn or delete"),
    };
    Ok(Record { dn: dn.text(), change })
}

fn attributes(lines: &[Line]) -> Vec<Attribute> {
    let mut attributes: Vec<Attribute> = Vec::new();
    for Line { name, value } in lines.iter().filter(|line| line.name != "-") {
        match attributes.iter_mut().find(|attribute| attribute.name == *name) {
            Some(attribute) => attribute.values.push(value.clone()),
            None => attributes.push(Attribute { name: name.clone(), values: vec![value.clone()] }),
        }
    }
    attributes
}

fn edit((head, lines): (&Line, &[Line])) -> Parsed<(Edit, Attribute)> {
    let edit = match head.name.as_str() {
        "add" => Edit::Add,
        "delete" => Edit::Delete,
        "replace" => Edit::Replace,
        _ => return Err("a modification must start with 'add:', 'delete:' or 'replace:'"),
    };
    let name = head.keyword();
    if lines.iter().any(|line| line.name != name) {
        return Err("a '-' line must separate modifications");
    }
    Ok((edit, Attribute { name, values: lines.iter().map(|line| line.value.clone()).collect() }))
}

fn rename(lines: &[Line]) -> Parsed<Change> {
    let field = |name: &str| lines.iter().find(|line| line.name == name);
    Ok(Change::Rename {
        rdn: field("newrdn").ok_or("'newrdn' is missing")?.text(),
        delete_old: field("deleteoldrdn").ok_or("'deleteoldrdn' is missing")?.keyword() != "0",
        parent: field("newsuperior").map(Line::text),
    })
}

impl Line {
    fn parse(line: &str) -> Parsed<Self> {
        let separator = (line.trim_end() == "-").then_some(("-", ""));
        let (name, rest) = separator.or(line.split_once(':')).ok_or("a line has no ':'")?;
        let value = match rest.split_at_checked(1) {
            Some((":", text)) => {
                BASE64_STANDARD.decode(text.trim()).map_err(|_| "invalid base64")?
            }
            Some(("<", _)) => return Err("values cannot be read from URLs"),
            _ => rest.trim_start_matches(' ').into(),
        };
        Ok(Self { name: name.to_lowercase(), value })
    }

    fn text(&self) -> String {
        String::from_utf8_lossy(&self.value).into_owned()
    }

    fn keyword(&self) -> String {
        self.text().trim().to_lowercase()
    }
}
