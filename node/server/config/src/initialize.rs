//! `initialize "NAME" { request "NAME" { … } }`: requests that set up a new cluster, in OpenBao's
//! syntax.

use std::fmt;
use std::path::PathBuf;

use conclave_hcl::{Item, Value as Hcl};
use conclave_kernel::Operation;
use serde_json::{Map, Value, json};

use crate::section::Section;
use crate::{ConfigError, Seal};

/// One `request` block. Its values may hold secrets, so `Debug` shows only its name.
#[derive(Clone, PartialEq, Eq)]
pub struct InitialRequest {
    /// The labels of the two blocks, as `outer.inner`.
    pub name: String,
    /// The operation to run.
    pub operation: Operation,
    /// `path`, `data` and `token`, with their `eval_source` objects not yet evaluated.
    pub fields: Value,
    /// Whether initialization continues if the request fails.
    pub allow_failure: bool,
    /// The base directory of relative file names.
    pub base: PathBuf,
}

impl fmt::Debug for InitialRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InitialRequest").field("name", &self.name).finish_non_exhaustive()
    }
}

/// Reads all requests, in the order in which they are written.
pub(crate) fn read(
    root: &mut Section,
    seal: &Seal,
    warnings: &mut Vec<String>,
) -> Result<Vec<InitialRequest>, ConfigError> {
    let mut requests: Vec<InitialRequest> = Vec::new();
    for (outer, mut block) in blocks_in_order(root, "initialize")? {
        let sections = blocks_in_order(&mut block, "request")?;
        if sections.is_empty() {
            return Err(block.missing("request", "at least one `request \"NAME\"` block"));
        }
        for (inner, mut section) in sections {
            let name = format!("{outer}.{inner}");
            if requests.iter().any(|other| other.name == name) {
                return Err(section.unsupported("", "another request has this name"));
            }
            requests.push(read_request(name, &mut section)?);
            section.finish(warnings)?;
        }
        block.finish(warnings)?;
    }
    // Nobody would receive the unseal shares of a Shamir seal.
    if !requests.is_empty() && seal.name() == "shamir" {
        requests.clear();
        warnings.push("`initialize` has no effect: it requires a `seal` block".into());
    }
    Ok(requests)
}

fn blocks_in_order(parent: &mut Section, key: &str) -> Result<Vec<(String, Section)>, ConfigError> {
    let mut blocks = Vec::new();
    for outer in parent.sections(key)? {
        let mut labelled = outer.into_labelled()?;
        labelled.sort_by_key(|(_, section)| section.location("").position());
        blocks.extend(labelled);
    }
    Ok(blocks)
}

fn read_request(name: String, section: &mut Section) -> Result<InitialRequest, ConfigError> {
    let operation = match section.keyword("operation")?.as_deref() {
        Some("create" | "update" | "write") => Operation::Write,
        Some("read") => Operation::Read,
        Some("list") => Operation::List,
        Some("patch") => Operation::Patch,
        Some("delete") => Operation::Delete,
        Some(_) => return Err(section.invalid("operation", OPERATIONS)),
        None => return Err(section.missing("operation", OPERATIONS)),
    };
    let mut field = |key| section.take(key).map(|value| value.map(into_json));
    let (path, data, token) = (field("path")?, field("data")?, field("token")?);
    let path = path.ok_or_else(|| section.missing("path", "an API path without `/v1/`"))?;
    if data.as_ref().is_some_and(|data| !data.is_object()) {
        return Err(section.invalid("data", "an object"));
    }
    Ok(InitialRequest {
        name,
        operation,
        fields: json!({"path": path, "data": data, "token": token}),
        allow_failure: section.boolean("allow_failure")?.unwrap_or(false),
        base: section.location("").base().to_owned(),
    })
}

fn into_json(value: Hcl) -> Value {
    match value {
        Hcl::String(text) => text.into(),
        Hcl::Bool(flag) => flag.into(),
        Hcl::Number(number) => number.as_i64().map_or_else(|| number.as_f64().into(), Value::from),
        Hcl::List(elements) => elements.into_iter().map(|one| into_json(one.value)).collect(),
        Hcl::Object(body) => {
            let mut object = Value::Object(Map::new());
            for Item { keys, value, .. } in body.items {
                // `a "b" { … }` is `a = { b = { … } }`.
                let slot = keys.iter().fold(&mut object, |parent, key| {
                    if !parent.is_object() {
                        *parent = Value::Null;
                    }
                    &mut parent[&key.text]
                });
                *slot = into_json(value);
            }
            object
        }
    }
}

const OPERATIONS: &str = "\"create\", \"update\", \"read\", \"list\", \"patch\" or \"delete\"";
