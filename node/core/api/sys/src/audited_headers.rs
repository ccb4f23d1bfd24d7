//! `sys/config/auditing/request-headers`: the request headers in the audit log.

use std::collections::BTreeMap;

use conclave_kernel::audit_devices::{HeaderRecord, read_table, write_table};
use conclave_kernel::endpoint::Context;
use conclave_kernel::{Error, Response};
use conclave_mount::fields::Boolean;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};

const NAME_BYTES_MAX: usize = 256;

/// Never audited, even hashed. The token has its own audit field.
const CREDENTIAL_HEADERS: [&str; 3] = ["x-vault-token", "authorization", "x-vault-mfa"];

pub(crate) fn list(cx: &mut Context<'_>) -> Result<Response, Error> {
    let table = read_table(cx.tx)?;
    let headers = table.headers.iter().map(|header| (header.name.as_str(), view(header)));
    Response::json(&json!({"headers": headers.collect::<BTreeMap<_, _>>()}))
}

pub(crate) fn read(cx: &mut Context<'_>) -> Result<Response, Error> {
    let (table, name) = (read_table(cx.tx)?, cx.name().to_owned());
    let found = table.headers.iter().find(|header| header.name == name);
    // Terraform compares this message for equality.
    let found = found.ok_or_else(|| Error::invalid("Could not find header in config"))?;
    Response::json(&BTreeMap::from([(cx.name_as_sent(), view(found))]))
}

pub(crate) fn write(cx: &mut Context<'_>, Body { hmac }: Body) -> Result<Response, Error> {
    let name = cx.name().to_owned();
    if name.len() > NAME_BYTES_MAX || !crate::is_header_name(&name) {
        return Err(Error::invalid("invalid header name; use letters, digits and hyphens"));
    }
    if CREDENTIAL_HEADERS.contains(&name.as_str()) {
        return Err(Error::invalid("headers that carry a token or an MFA code cannot be audited"));
    }
    let mut table = read_table(cx.tx)?;
    table.headers.retain(|header| header.name != name);
    table.headers.push(HeaderRecord { name, hmac: matches!(hmac, Some(Boolean(true))) });
    write_table(cx.tx, &table)?;
    Ok(Response::empty())
}

pub(crate) fn delete(cx: &mut Context<'_>) -> Result<Response, Error> {
    let (mut table, name) = (read_table(cx.tx)?, cx.name().to_owned());
    table.headers.retain(|header| header.name != name);
    write_table(cx.tx, &table)?;
    Ok(Response::empty())
}

fn view(header: &HeaderRecord) -> Value {
    json!({"hmac": header.hmac})
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct Body {
    /// Whether the header's values are hashed.
    hmac: Option<Boolean>,
}
