//! The critical options and extensions of a certificate (OpenSSH's `PROTOCOL.certkeys`).

use std::collections::BTreeMap;
use std::net::IpAddr;

use conclave_mount::fields::Pairs;
use conclave_mount::{EngineError, Networks};
use serde::de::Error;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use crate::fields;

pub(crate) type Options = BTreeMap<String, String>;

/// Accepts the forms of [`fields::map`] and [`Pairs`], and several options in one string.
pub(crate) fn deserialize<'de, D: Deserializer<'de>>(field: D) -> Result<Options, D::Error> {
    let value = match Value::deserialize(field)? {
        Value::String(text) => split(&text).into(),
        Value::Array(items) if items.iter().all(Value::is_string) => {
            items.iter().filter_map(Value::as_str).flat_map(split).collect()
        }
        other => other,
    };
    fields::map(value).map(|Pairs(pairs)| pairs).map_err(D::Error::custom)
}

/// Splits `a=,b=c` into its pairs. A value such as `10.0.0.0/8,::1` can have commas too, so it ends
/// only before the name of one of OpenSSH's options, or a name with a domain.
fn split(text: &str) -> Vec<String> {
    let (mut pairs, mut has_value) = (Vec::<String>::new(), false);
    for piece in text.split(',') {
        let pair = piece.trim_start().split_once('=');
        let (name, value) = pair.unwrap_or((piece.trim(), ""));
        let is_name = FLAGS.contains(&name)
            || VALUED.contains(&name)
            || (pair.is_some() && name.contains('@') && !name.contains(' '));
        match pairs.last_mut() {
            Some(last) if has_value && !is_name => last.extend([",", piece]),
            _ if piece.trim().is_empty() => {}
            _ => {
                has_value = !value.is_empty();
                pairs.push(if is_name {
                    format!("{name}={value}")
                } else {
                    piece.trim_start().into()
                });
            }
        }
    }
    pairs
}

/// Refuses the values for which sshd rejects the whole certificate.
pub(crate) fn check(field: &str, options: &Options) -> Result<(), EngineError> {
    let are_networks =
        |list: &str| Networks::parse(&Vec::from_iter(list.split(',').map(str::to_owned))).is_ok();
    for (name, value) in options {
        let problem = match name.as_str() {
            name if name.contains('\0') || value.contains('\0') => "must not have a NUL character",
            name if FLAGS.contains(&name) && !value.is_empty() => "must have an empty value",
            name if VALUED.contains(&name) && value.is_empty() => "needs a value",
            "source-address" if !are_networks(value) => "must list CIDR blocks, without spaces",
            "source-address" if value.split(',').any(has_host_bits) => {
                "must give each block by its first address, such as 10.0.0.0/8 for 10.1.2.3/8"
            }
            _ => continue,
        };
        return Err(EngineError::invalid(format!("{name:.64} in '{field}' {problem}")));
    }
    Ok(())
}

fn has_host_bits(block: &str) -> bool {
    let Some((address, length)) = block.split_once('/') else { return false };
    let length = length.parse().unwrap_or(u32::MAX);
    match address.parse() {
        Ok(IpAddr::V4(address)) => address.to_bits().unbounded_shl(length) != 0,
        Ok(IpAddr::V6(address)) => address.to_bits().unbounded_shl(length) != 0,
        Err(_) => false,
    }
}

/// A warning if a name cannot be one that any server knows, such as two names in one.
pub(crate) fn malformed_name(field: &str, options: &Options) -> Option<String> {
    let name = options.keys().find(|name| name.is_empty() || name.contains([',', ' ', '=']))?;
    Some(format!("\"{name:.64}\" in '{field}' is not the name of one SSH option"))
}

const FLAGS: [&str; 7] = [
    "no-touch-required",
    "permit-X11-forwarding",
    "permit-agent-forwarding",
    "permit-port-forwarding",
    "permit-pty",
    "permit-user-rc",
    "verify-required",
];
const VALUED: [&str; 2] = ["force-command", "source-address"];
