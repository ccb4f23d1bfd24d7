//! `identity/oidc/config`: the issuer.

use conclave_barrier::Transaction;
use conclave_kernel::call::Call;
use conclave_kernel::endpoint::Context;
use conclave_kernel::routing::Location;
use conclave_kernel::{Error, Kernel, Response, rows};
use prost::Message;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

/// Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
struct ConfigRecord {
    /// `https://host:port`; empty: the cluster's own address.
    #[prost(string, tag = "1")]
    issuer: String,
    /// The cluster's address when the namespace got its first signing key. It outlives that member.
    #[prost(string, tag = "2")]
    default_issuer: String,
}

pub(crate) fn read(cx: &mut Context<'_>) -> Result<Response, Error> {
    let ConfigRecord { issuer, default_issuer } = load(cx.tx)?;
    let mut response = Response::json(&json!({"issuer": issuer}))?;
    if issuer.is_empty() && default_issuer.is_empty() && cx.kernel.operator.api_addr().is_empty() {
        response.warnings.push(
            "neither \"issuer\" nor \"api_addr\" is set, so tokens have no reachable issuer".into(),
        );
    }
    Ok(response)
}

pub(crate) fn write(cx: &mut Context<'_>, Body { issuer }: Body) -> Result<Response, Error> {
    let Some(issuer) = issuer else { return Ok(Response::empty()) };
    let warnings = check_issuer(&issuer)?;
    let mut config = load(cx.tx)?;
    // Clearing an explicit issuer is how an operator moves the default to the current address.
    if issuer.is_empty() && !config.issuer.is_empty() {
        config.default_issuer = cx.kernel.operator.api_addr();
    }
    rows::write(cx.tx, &rows::oidc(&["config"]), &ConfigRecord { issuer, ..config })?;
    Ok(Response { warnings, ..Response::empty() })
}

pub(crate) fn set_issuer(tx: &mut Transaction, issuer: &str) -> Result<(), Error> {
    let config = ConfigRecord { issuer: issuer.into(), ..load(tx)? };
    rows::write(tx, &rows::oidc(&["config"]), &config)
}

pub(crate) fn set_default_issuer(tx: &mut Transaction, origin: &str) -> Result<(), Error> {
    let config = ConfigRecord { default_issuer: origin.into(), ..load(tx)? };
    rows::write(tx, &rows::oidc(&["config"]), &config)
}

/// The prefix of every `iss`, from the configured or default origin.
pub(crate) fn base(
    kernel: &Kernel,
    location: &Location<'_>,
    configured: &str,
    tx: &mut Transaction,
) -> Result<String, Error> {
    base_in(kernel, &location.namespace.path, configured, tx)
}

fn base_in(
    kernel: &Kernel,
    namespace_path: &str,
    configured: &str,
    tx: &mut Transaction,
) -> Result<String, Error> {
    let mut origin = configured.to_owned();
    if origin.is_empty() {
        origin = load(tx)?.default_issuer;
    }
    if origin.is_empty() {
        origin = kernel.operator.api_addr();
    }
    Ok(format!("{}/v1/{namespace_path}identity/oidc", origin.trim_end_matches('/')))
}

/// The issuer of identity tokens.
pub(crate) fn issuer(
    call: &Call<'_>,
    kernel: &Kernel,
    tx: &mut Transaction,
) -> Result<String, Error> {
    issuer_in(kernel, &call.location.namespace.path, tx)
}

/// [`issuer`] outside a request.
pub(crate) fn issuer_in(
    kernel: &Kernel,
    namespace_path: &str,
    tx: &mut Transaction,
) -> Result<String, Error> {
    base_in(kernel, namespace_path, &load(tx)?.issuer, tx)
}

/// Stores the cluster's address as the default issuer, unless one is stored. Verifiers compare the
/// issuer, so it must not change when members come and go.
pub(crate) fn store_default(kernel: &Kernel, tx: &mut Transaction) -> Result<(), Error> {
    let config = load(tx)?;
    if !config.default_issuer.is_empty() {
        return Ok(());
    }
    let default_issuer = kernel.operator.api_addr();
    if default_issuer.is_empty() {
        return Ok(());
    }
    rows::write(tx, &rows::oidc(&["config"]), &ConfigRecord { default_issuer, ..config })
}

/// Validates an issuer and returns warnings.
pub(crate) fn check_issuer(issuer: &str) -> Result<Vec<String>, Error> {
    if issuer.is_empty() {
        return Ok(Vec::new());
    }
    if !is_origin(issuer) {
        return Err(Error::invalid(
            "invalid issuer, which must include only a scheme, host, and optional port (e.g. \
             https://example.com:8200)",
        ));
    }
    Ok(vec![
        "If \"issuer\" is set explicitly, all tokens must be validated against that address. \
         Setting issuer to \"\" will restore the default behavior of using the cluster's api_addr \
         as the issuer."
            .into(),
    ])
}

/// Whether `text` is exactly `http[s]://host[:port]`.
fn is_origin(text: &str) -> bool {
    let rest = text.strip_prefix("https://").or_else(|| text.strip_prefix("http://"));
    let Some(rest) = rest else { return false };
    let (host, port) = match rest.rsplit_once(':') {
        Some((host, port)) if !port.ends_with(']') => (host, port),
        _ => (rest, "1"),
    };
    let is_name = |host: &str| {
        !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c))
    };
    let is_address = |host: &str| {
        let inner = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        inner.is_some_and(|address| address.parse::<std::net::Ipv6Addr>().is_ok())
    };
    port.parse::<u16>().is_ok_and(|port| port > 0) && (is_name(host) || is_address(host))
}

fn load(tx: &mut Transaction) -> Result<ConfigRecord, Error> {
    Ok(rows::read(tx, &rows::oidc(&["config"]))?.unwrap_or_default())
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct Body {
    /// Issuer URL in tokens: scheme, host and port. Empty uses the cluster's API address.
    issuer: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn issuers_are_origins() {
        for text in ["https://a.example:8200", "http://a", "https://127.0.0.1:1", "https://[::1]:2"]
        {
            assert!(is_origin(text), "{text}");
        }
        for text in [
            "",
            "a",
            "ftp://a",
            "https://",
            "https://a/",
            "https://a/b",
            "https://a?b",
            "https://a#b",
            "https://u@a",
            "https://a:",
            "https://a:0",
            "https://a:x",
            "https://a b",
            "https://:1",
            "https://[::1",
            "https://[x]",
            "//a",
            "https://a:1:2",
        ] {
            assert!(!is_origin(text), "{text}");
        }
    }

    #[test]
    fn golden_layout() {
        let record = ConfigRecord { issuer: "i".into(), default_issuer: "d".into() };
        assert_eq!(hex::encode(record.encode_to_vec()), "0a0169120164");
    }
}
