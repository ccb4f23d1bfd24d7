//! The format of the files in `areas/`. `#` begins a comment line, and `--` begins a reason.
//!
//! ```text
//! mount auth/jwt                         enables the type `jwt`; a JSON body may follow
//!     setup PATH {"a": 1}                a POST after each time it is enabled
//!     save NAME /data/id                 $NAME is this value of the response, for each server
//! route auth/jwt/role/{name} {"a": 1}    a route of that mount, and its smallest valid body
//!     name default                       the object's name, if `sample` will not do
//!     read PATH                          where to read the object, if not where it is written
//!     sample ttl "1h" {"b": 2}           a field's value, and other fields that it needs
//!     volatile id created                keys whose values depend on the server or the moment
//!     omit FIELD... -- reason            fields that are not written
//! skip ROUTE... -- reason                routes that are not tested
//! differs ROUTE ID... -- reason          intended differences, as the test prints them
//! ```
//!
//! In `skip` and `differs`, `*` matches any text. The route `*` of `common.txt` holds the samples and
//! volatile keys of all routes. `fixtures.rs` lists the other `$` variables.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, bail, ensure};
use serde_json::{Map, Value};

use super::Difference;

pub(super) type Body = Map<String, Value>;

#[derive(Default)]
pub(super) struct Area {
    pub(super) text: String,
    pub(super) mounts: Vec<Mount>,
    pub(super) intended: Vec<Intended>,
    skipped: Vec<String>,
}

#[derive(Default)]
pub(super) struct Mount {
    pub(super) path: String,
    pub(super) body: Body,
    pub(super) setup: Vec<Setup>,
    pub(super) routes: Vec<Route>,
}

pub(super) struct Setup {
    pub(super) path: String,
    pub(super) body: Body,
    /// Names and JSON pointers.
    pub(super) saves: Vec<(String, String)>,
}

#[derive(Default)]
pub(super) struct Route {
    pub(super) path: String,
    pub(super) base: Body,
    pub(super) name: Option<String>,
    pub(super) read: Option<String>,
    /// A field's value, and the fields that it needs. Among those, `null` removes one from `base`.
    pub(super) samples: BTreeMap<String, (Value, Body)>,
    pub(super) volatile: Vec<String>,
    pub(super) omitted: Vec<String>,
}

pub(super) struct Intended {
    pub(super) route: String,
    pub(super) id: String,
}

impl Area {
    pub(super) fn read(file: &Path) -> anyhow::Result<Self> {
        let text = std::fs::read_to_string(file)?;
        let mut area = Self::default();
        for (number, line) in (1..).zip(text.lines().map(str::trim)) {
            if !line.is_empty() && !line.starts_with('#') {
                area.add(line).with_context(|| format!("{}:{number}", file.display()))?;
            }
        }
        Ok(Self { text, ..area })
    }

    pub(super) fn skips(&self, path: &str) -> bool {
        self.skipped.iter().any(|pattern| matches(pattern, path))
    }

    fn add(&mut self, line: &str) -> anyhow::Result<()> {
        let (keyword, rest) = line.split_once(' ').context("a keyword has arguments")?;
        let (first, json) = rest.split_once(' ').unwrap_or((rest, "{}"));
        let (first, body) = (first.to_owned(), || serde_json::from_str::<Body>(json));
        match keyword {
            "mount" => self.mounts.push(Mount { path: first, body: body()?, ..Mount::default() }),
            "setup" => {
                self.mount()?.setup.push(Setup { path: first, body: body()?, saves: vec![] })
            }
            "save" => {
                let setup = self.mount()?.setup.last_mut().context("no setup precedes it")?;
                setup.saves.push((first, json.to_owned()));
            }
            "route" => {
                self.mount()?.routes.push(Route { path: first, base: body()?, ..Route::default() });
            }
            "name" => self.route()?.name = Some(first),
            "read" => self.route()?.read = Some(first),
            "sample" => {
                let mut values = serde_json::Deserializer::from_str(json).into_iter::<Value>();
                let value = values.next().context("a sample has a value")??;
                let others = values.next().transpose()?.map(serde_json::from_value).transpose()?;
                self.route()?.samples.insert(first, (value, others.unwrap_or_default()));
            }
            "volatile" => self.route()?.volatile.extend(rest.split(' ').map(str::to_owned)),
            "omit" => self.route()?.omitted.extend(before_reason(rest)?),
            "skip" => self.skipped.extend(before_reason(rest)?),
            "differs" => {
                let ids = before_reason(rest)?.skip(1);
                self.intended.extend(ids.map(|id| Intended { route: first.clone(), id }));
            }
            _ => bail!("unknown keyword {keyword:?}"),
        }
        Ok(())
    }

    fn mount(&mut self) -> anyhow::Result<&mut Mount> {
        self.mounts.last_mut().context("no mount precedes it")
    }

    fn route(&mut self) -> anyhow::Result<&mut Route> {
        self.mount()?.routes.last_mut().context("no route precedes it")
    }
}

impl Mount {
    /// The route that enables and disables it; `None` if it is built in.
    pub(super) fn switch(&self) -> Option<String> {
        match self.path.as_str() {
            "sys" | "identity" | "auth/token" => None,
            path if path.starts_with("auth/") => Some(format!("sys/{path}")),
            path => Some(format!("sys/mounts/{path}")),
        }
    }
}

impl Intended {
    pub(super) fn covers(&self, difference: &Difference) -> bool {
        matches(&self.route, &difference.route) && matches(&self.id, &difference.id)
    }
}

fn before_reason(text: &str) -> anyhow::Result<impl Iterator<Item = String>> {
    let (words, reason) = text.split_once(" -- ").unwrap_or((text, ""));
    ensure!(!reason.is_empty(), "it needs a reason");
    Ok(words.split_whitespace().map(str::to_owned))
}

fn matches(pattern: &str, text: &str) -> bool {
    let Some((head, tail)) = pattern.split_once('*') else { return pattern == text };
    let Some(rest) = text.strip_prefix(head) else { return false };
    (0..=rest.len()).filter_map(|start| rest.get(start..)).any(|rest| matches(tail, rest))
}
