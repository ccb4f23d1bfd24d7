//! The arguments and results of `secret`, `secrets`, `pkiCert` and `file`.

use conclave_sdk::LogicalResponse;

use super::formats::json::{self, Numbers};
use super::functions::Args;
use super::value::Value;
use crate::dependency::{Data, Parameters};

pub(super) fn path(args: Args) -> Result<String, String> {
    match args.text(0)?.trim().trim_matches('/') {
        "" => Err("the path is empty".into()),
        path => Ok(path.to_owned()),
    }
}

/// The `key=value` arguments after the path.
pub(super) fn parameters(args: Args) -> Result<Parameters, String> {
    let mut parameters = Parameters::new();
    for index in 1..args.0.len() {
        let text = args.text(index)?;
        if let Some((key, value)) = text.split_once('=') {
            parameters.insert(key.trim().to_owned(), value.trim().to_owned());
        } else if !text.is_empty() {
            return Err(format!("argument {} must have the form key=value", index + 1));
        }
    }
    Ok(parameters)
}

pub(super) fn value(data: &Data) -> Result<Value, String> {
    Ok(match data {
        Data::Secret(response) => secret(response)?,
        Data::Keys(keys) => Value::list_of("[]string", keys.iter().cloned()),
        Data::File(contents) => contents.clone().into(),
        Data::Certificate(bundle) => {
            let fields = [
                ("Cert", bundle.certificate.as_str().into()),
                ("Key", bundle.key.as_str().into()),
                ("CA", bundle.chain.first().map_or("", String::as_str).into()),
                ("CAChain", Value::list_of("[]string", bundle.chain.iter().cloned())),
            ];
            Value::Struct(fields.into())
        }
    })
}

fn secret(response: &LogicalResponse) -> Result<Value, String> {
    let warnings = Some(Value::list(response.warnings.iter().cloned())).filter(Value::is_true);
    let fields = [
        ("RequestID", response.request_id.as_str().into()),
        ("LeaseID", response.lease_id.as_str().into()),
        ("LeaseDuration", Value::Int(response.lease_duration_s as i64)),
        ("Renewable", response.renewable.into()),
        ("Data", json::parse(&response.data, Numbers::Exact)?),
        ("Warnings", warnings.unwrap_or_default()),
        ("Auth", structure(response.auth.as_deref(), AUTH)?),
        ("WrapInfo", structure(response.wrap_info.as_deref(), WRAP_INFO)?),
    ];
    Ok(Value::Struct(fields.into()))
}

fn structure(json: Option<&[u8]>, fields: &[(&'static str, &str)]) -> Result<Value, String> {
    let Some(json) = json else { return Ok(Value::Nil) };
    let object = json::parse(json, Numbers::Typed)?;
    let fields = fields.iter().map(|(name, key)| (*name, object.get(key).unwrap_or_default()));
    Ok(Value::Struct(fields.collect()))
}

const AUTH: &[(&str, &str)] = &[
    ("ClientToken", "client_token"),
    ("Accessor", "accessor"),
    ("Policies", "policies"),
    ("Metadata", "metadata"),
    ("LeaseDuration", "lease_duration"),
    ("Renewable", "renewable"),
];

const WRAP_INFO: &[(&str, &str)] = &[
    ("Token", "token"),
    ("TTL", "ttl"),
    ("CreationTime", "creation_time"),
    ("WrappedAccessor", "wrapped_accessor"),
];
