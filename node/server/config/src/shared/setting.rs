//! One shared setting in its canonical form.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::Directories;

/// A top-level key or block.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Setting {
    /// The key, and the labels of a block.
    pub keys: Vec<String>,
    pub(super) value: Value,
}

/// A value, with what may be done with it on another machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Value {
    /// It is compared and copied.
    Plain(Json),
    /// A block, without the keys that have their defaults.
    Block(Fields),
    /// Keys of the enclosing block that name a service, which each region may have its own of.
    Regional(Fields),
    /// An audit file. It is mapped to the other machine, and not compared.
    LogFile(PathBuf),
    /// A backup directory, likewise.
    Backups(PathBuf),
    /// A file that an operator must provide on each machine.
    Local(PathBuf),
    /// Stands for a value that never leaves the node.
    Credential,
}

pub(super) type Fields = Vec<(String, Value)>;
/// The labels and the contents of each block of one type.
pub(super) type Blocks = Vec<(Vec<String>, Value)>;

/// Why a setting cannot be copied to another machine.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    /// The key refers to this file or directory of the first machine.
    #[error("`{0}` names {path} on the other machine", path = .1.display())]
    Path(String, PathBuf),
    /// The key has a credential.
    #[error("`{0}` may hold a credential")]
    Credential(String),
}

impl Setting {
    /// The key and the labels as in HCL, such as `backup "daily"`.
    pub fn name(&self) -> String {
        let word = |(at, key): (usize, &String)| if at == 0 { key.clone() } else { quoted(key) };
        Vec::from_iter(self.keys.iter().enumerate().map(word)).join(" ")
    }

    /// The name of the schedule, if this is a `backup` block.
    pub fn schedule(&self) -> Option<&str> {
        self.keys.get(1).filter(|_| self.keys[0] == "backup").map(String::as_str)
    }

    /// The setting for the machine with the directories `to`. `keeps` accepts a backup directory
    /// that cannot be mapped.
    ///
    /// # Errors
    /// The first key that cannot be copied.
    pub fn moved(
        &self,
        [from, to]: [&Directories; 2],
        keeps: &dyn Fn(&Path) -> bool,
    ) -> Result<Self, Obstacle> {
        let mut moved = self.clone();
        let key = self.keys.first().map_or("", String::as_str);
        moved.value.relocate(key, [from, to], keeps)?;
        Ok(moved)
    }

    /// Takes from `own` what members need not agree on: its paths and credentials and, unless
    /// `is_same_region`, its services.
    pub(super) fn with_own(&self, own: &Self, is_same_region: bool) -> Self {
        let mut merged = self.clone();
        merged.value.keep_own(&own.value, is_same_region);
        merged
    }

    /// The setting as HCL, with one key on each line. Paths below `base` become relative.
    pub fn to_hcl(&self, base: Option<&Path>) -> String {
        let mut lines = Vec::new();
        self.value.write(&self.name(), base, "", &mut lines);
        lines.join("\n")
    }

    /// The setting as HCL on one line.
    pub fn to_line(&self) -> String {
        let mut lines = Vec::new();
        self.value.write(&self.name(), None, "", &mut lines);
        Vec::from_iter(lines.iter().map(|line| line.trim_start())).join(" ")
    }

    /// The values that members must agree on, by key. The key of a scalar is empty.
    pub(super) fn compared(&self, is_same_region: bool) -> BTreeMap<String, String> {
        let mut values = BTreeMap::new();
        self.value.collect("", is_same_region, &mut values);
        values
    }
}

impl Value {
    pub(super) fn plain(value: impl Into<Json>) -> Self {
        Self::Plain(value.into())
    }

    /// A duration in the largest unit that divides it.
    pub(super) fn duration(duration: Duration) -> Self {
        let nanos = duration.as_nanos();
        let (unit, size) =
            UNITS.into_iter().find(|(_, size)| nanos.is_multiple_of(*size)).unwrap_or(("ns", 1));
        Self::plain(format!("{}{unit}", nanos / size))
    }

    /// A list whose order has no meaning; `None` if it is empty.
    pub(super) fn set(mut items: Vec<String>) -> Option<Self> {
        items.sort();
        items.dedup();
        (!items.is_empty()).then(|| Self::plain(items))
    }

    fn relocate(
        &mut self,
        key: &str,
        [from, to]: [&Directories; 2],
        keeps: &dyn Fn(&Path) -> bool,
    ) -> Result<(), Obstacle> {
        let (mapped, path) = match self {
            Self::Plain(_) => return Ok(()),
            Self::Block(fields) | Self::Regional(fields) => {
                let mut fields = fields.iter_mut();
                return fields.try_for_each(|(key, value)| value.relocate(key, [from, to], keeps));
            }
            Self::Credential => return Err(Obstacle::Credential(key.to_owned())),
            Self::Local(path) => (None, path),
            Self::LogFile(path) => (from.map_log_file(path, to), path),
            Self::Backups(path) => {
                (from.map_backups(path, to).or_else(|| keeps(path).then(|| path.clone())), path)
            }
        };
        *path = mapped.ok_or_else(|| Obstacle::Path(key.to_owned(), path.clone()))?;
        Ok(())
    }

    fn keep_own(&mut self, own: &Self, is_same_region: bool) {
        match (&mut *self, own) {
            (Self::Regional(_), Self::Regional(_)) if !is_same_region => *self = own.clone(),
            (Self::Block(fields), Self::Block(owns))
            | (Self::Regional(fields), Self::Regional(owns)) => {
                for (key, own) in owns {
                    match fields.iter_mut().find(|(other, _)| other == key) {
                        Some((_, value)) => value.keep_own(own, is_same_region),
                        None if matches!(own, Self::Credential | Self::Local(_)) => {
                            fields.push((key.clone(), own.clone()));
                        }
                        None => {}
                    }
                }
            }
            (Self::LogFile(path), Self::LogFile(own))
            | (Self::Backups(path), Self::Backups(own))
            | (Self::Local(path), Self::Local(own)) => path.clone_from(own),
            _ => {}
        }
    }

    /// The first key with a credential.
    pub(super) fn credential<'a>(&'a self, key: &'a str) -> Option<&'a str> {
        match self {
            Self::Credential => Some(key),
            Self::Block(fields) | Self::Regional(fields) => {
                fields.iter().find_map(|(key, value)| value.credential(key))
            }
            _ => None,
        }
    }

    /// Whether a key has this path.
    pub(super) fn names(&self, path: &Path) -> bool {
        match self {
            Self::LogFile(own) | Self::Backups(own) | Self::Local(own) => own == path,
            Self::Block(fields) | Self::Regional(fields) => {
                fields.iter().any(|(_, value)| value.names(path))
            }
            Self::Plain(_) | Self::Credential => false,
        }
    }

    fn write(&self, key: &str, base: Option<&Path>, indent: &str, lines: &mut Vec<String>) {
        let text = match self {
            Self::Regional(fields) => {
                return fields.iter().for_each(|(key, it)| it.write(key, base, indent, lines));
            }
            Self::Block(fields) => {
                lines.push(format!("{indent}{key} {{"));
                let inner = format!("{indent}  ");
                fields.iter().for_each(|(key, value)| value.write(key, base, &inner, lines));
                return lines.push(format!("{indent}}}"));
            }
            Self::Plain(value) => literal(value),
            Self::LogFile(path) | Self::Backups(path) | Self::Local(path) => {
                let inside = base.and_then(|base| path.strip_prefix(base).ok());
                let path = inside.filter(|it| !it.as_os_str().is_empty()).unwrap_or(path);
                quoted(&path.to_string_lossy())
            }
            Self::Credential => quoted("CREDENTIAL"),
        };
        lines.push(format!("{indent}{key} = {text}"));
    }

    fn collect(&self, key: &str, is_same_region: bool, values: &mut BTreeMap<String, String>) {
        match self {
            Self::Plain(value) => drop(values.insert(key.to_owned(), literal(value))),
            Self::Regional(_) if !is_same_region => {}
            Self::Block(fields) | Self::Regional(fields) => {
                for (inner, value) in fields {
                    let dotted = format!("{key}.{inner}");
                    value.collect(dotted.trim_matches('.'), is_same_region, values);
                }
            }
            Self::LogFile(_) | Self::Backups(_) | Self::Local(_) | Self::Credential => {}
        }
    }
}

/// `None` for the default.
pub(super) fn duration(value: Duration, default: Duration) -> Option<Value> {
    (value != default).then(|| Value::duration(value))
}

/// JSON's literals are HCL's, except that `${` would start an interpolation.
fn literal(value: &Json) -> String {
    match value {
        Json::Array(items) => format!("[{}]", Vec::from_iter(items.iter().map(literal)).join(", ")),
        _ => value.to_string().replace("${", "\\u0024{"),
    }
}

fn quoted(text: &str) -> String {
    literal(&text.into())
}

const UNITS: [(&str, u128); 4] =
    [("h", 3_600_000_000_000), ("m", 60_000_000_000), ("s", 1_000_000_000), ("ms", 1_000_000)];
