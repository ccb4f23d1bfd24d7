//! `sys/config/ui/headers`: response headers for the web console's pages.

use std::collections::BTreeMap;

use conclave_barrier::Transaction;
use conclave_kernel::endpoint::{Context, Endpoint, delete, get, list, post};
use conclave_kernel::{Error, Kernel, Response, rows};
use conclave_mount::effects::{CHANGES, DELETES, SHOWS};
use prost::Message;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};

pub(crate) fn routes() -> [Endpoint; 4] {
    const HEADER: &str = "sys/config/ui/headers/:name";
    [
        list("sys/config/ui/headers", "List the console's response headers.", names).does(SHOWS),
        get(HEADER, "Read a response header of the console.", read).does(SHOWS),
        post(HEADER, "Set a response header of the console.", write).does(CHANGES),
        delete(HEADER, "Remove a response header of the console.", remove).does(DELETES),
    ]
    .map(Endpoint::sudo)
}

/// The name and value of each header in this node's newest state.
pub fn ui_headers(kernel: &Kernel) -> Vec<(String, String)> {
    let record = load(&mut kernel.transaction())
        .inspect_err(|error| tracing::error!(%error, "cannot read the console's headers"));
    record.unwrap_or_default().lines().map(|(name, value)| (name.clone(), value.clone())).collect()
}

pub(crate) fn stored_names(tx: &mut Transaction) -> Result<Vec<String>, Error> {
    Ok(load(tx)?.headers.into_keys().collect())
}

/// Replaces the response of a header's read with the body that writes it.
pub(crate) fn show_all_values(
    tx: &mut Transaction,
    name: &str,
    body: &mut Value,
) -> Result<(), Error> {
    *body = json!({"values": load(tx)?.headers.remove(name).unwrap_or_default().values});
    Ok(())
}

/// Tags are never reused.
#[derive(Clone, PartialEq, Message)]
struct HeadersRecord {
    /// By lower-case name.
    #[prost(btree_map = "string, message", tag = "1")]
    headers: BTreeMap<String, ValuesRecord>,
}

#[derive(Clone, PartialEq, Message)]
struct ValuesRecord {
    #[prost(string, repeated, tag = "1")]
    values: Vec<String>,
}

impl HeadersRecord {
    fn lines(&self) -> impl Iterator<Item = (&String, &String)> {
        self.headers.iter().flat_map(|(name, it)| it.values.iter().map(move |value| (name, value)))
    }
}

fn names(cx: &mut Context<'_>) -> Result<Response, Error> {
    let keys: Vec<_> = load(cx.tx)?.headers.keys().map(|name| capitalize(name)).collect();
    if keys.is_empty() {
        return Err(Error::not_found());
    }
    Response::json(&json!({"keys": keys}))
}

fn capitalize(name: &str) -> String {
    let pairs = std::iter::once('-').chain(name.chars()).zip(name.chars());
    pairs.map(|(before, it)| if before == '-' { it.to_ascii_uppercase() } else { it }).collect()
}

#[derive(Deserialize, JsonSchema)]
struct Query {
    /// Return all `values`, instead of the first as `value`.
    multivalue: Option<bool>,
}

fn read(cx: &mut Context<'_>, Query { multivalue }: Query) -> Result<Response, Error> {
    let values = load(cx.tx)?.headers.remove(cx.name()).ok_or_else(Error::not_found)?.values;
    Response::json(&match multivalue {
        Some(true) => json!({"values": values}),
        _ => json!({"value": values.first()}),
    })
}

#[derive(Deserialize, JsonSchema)]
struct Body {
    /// The header's values. A string is one value, even if it has commas.
    #[schemars(with = "Vec<String>")]
    values: Value,
}

fn write(cx: &mut Context<'_>, Body { values }: Body) -> Result<Response, Error> {
    cx.kernel.require_feature_level(FEATURE_LEVEL, "a header of the console")?;
    let name = cx.name();
    if !crate::is_header_name(name) {
        return Err(Error::invalid("invalid header name; use letters, digits and hyphens"));
    }
    if name.starts_with("x-vault-") || RESERVED.contains(&name) {
        let reserved = RESERVED.join(", ");
        return Err(Error::invalid(format!("X-Vault headers cannot be set, nor {reserved}")));
    }
    let values = if values.is_string() { json!([values]) } else { values };
    let values: Vec<String> = serde_json::from_value(values).unwrap_or_default();
    if values.is_empty() || !values.concat().bytes().all(|byte| matches!(byte, b' '..=b'~')) {
        return Err(Error::invalid("'values' must have one or more strings of printable ASCII"));
    }
    let mut record = load(cx.tx)?;
    record.headers.insert(name.to_owned(), ValuesRecord { values });
    if record.lines().map(|(name, value)| name.len() + value.len()).sum::<usize>() > BYTES_MAX {
        return Err(Error::invalid(format!("the headers may have {BYTES_MAX} bytes in total")));
    }
    rows::write(cx.tx, &rows::ui_headers(), &record)?;
    let warning = (name == "content-security-policy").then(|| REPLACES_POLICY.to_owned());
    Ok(Response { warnings: Vec::from_iter(warning), ..Response::empty() })
}

fn remove(cx: &mut Context<'_>) -> Result<Response, Error> {
    let mut record = load(cx.tx)?;
    if record.headers.remove(cx.name()).is_some() {
        rows::write(cx.tx, &rows::ui_headers(), &record)?;
    }
    Ok(Response::empty())
}

fn load(tx: &mut Transaction) -> Result<HeadersRecord, Error> {
    Ok(rows::read(tx, &rows::ui_headers())?.unwrap_or_default())
}

const FEATURE_LEVEL: u32 = 6;
const BYTES_MAX: usize = 16 << 10;
/// With another value, a browser could not read the page.
const RESERVED: [&str; 5] =
    ["connection", "content-encoding", "content-length", "content-type", "transfer-encoding"];
const REPLACES_POLICY: &str =
    "this replaces the console's own policy, which prevents script injection";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_layout() {
        let headers = [("n".into(), ValuesRecord { values: vec!["v".into()] })].into();
        assert_eq!(hex::encode(HeadersRecord { headers }.encode_to_vec()), "0a080a016e12030a0176");
    }
}
