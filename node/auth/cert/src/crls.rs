//! Revocation lists. A CRL's path is also the name of its row and of the job that refreshes it.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use conclave_mount::{Context, EngineError, Response, TlsOptions, format_time};
use conclave_x509::{Certificate, Crl, Serial, oid};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

use crate::{invalid, names, roles};

const REFRESH_SECONDS_MIN: u64 = 60;
const REFRESH_SECONDS_MAX: u64 = 3600;
/// Each may cost one hash of the whole CRL.
const ISSUERS_MAX: usize = 100;

/// Tags are never reused.
#[derive(prost::Message)]
struct CrlRecord {
    /// Sorted.
    #[prost(bytes = "vec", repeated, tag = "1")]
    serials: Vec<Vec<u8>>,
    #[prost(string, tag = "2")]
    url: String,
    #[prost(bytes = "vec", tag = "3")]
    issuer: Vec<u8>,
    #[prost(uint64, tag = "4")]
    this_update: u64,
    #[prost(uint64, optional, tag = "5")]
    next_update: Option<u64>,
    #[prost(bool, tag = "6")]
    is_delta: bool,
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct CrlRequest {
    /// The CRL, in PEM.
    crl: Option<String>,
    /// Where to download the CRL, now and at least hourly.
    url: Option<String>,
}

pub(crate) async fn list(mut cx: Context<'_>) -> Result<Response, EngineError> {
    cx.list("crls")
}

pub(crate) async fn read(mut cx: Context<'_>) -> Result<Response, EngineError> {
    let crl = load(&mut cx)?;
    let serials = crl.serials.iter().map(|serial| (Serial::new(serial).to_decimal(), json!({})));
    let valid_until = crl.next_update.map(|seconds| format_time(seconds * 1000));
    let source = (!crl.url.is_empty()).then(|| json!({"url": crl.url, "valid_until": valid_until}));
    Response::json(&json!({"serials": serials.collect::<BTreeMap<_, _>>(), "cdp": source}))
}

pub(crate) async fn write(mut cx: Context<'_>, body: CrlRequest) -> Result<(), EngineError> {
    let (text, url) = (body.crl.unwrap_or_default(), body.url.unwrap_or_default());
    let crl = match (text.as_str(), url.as_str()) {
        ("", "") => return Err(EngineError::invalid("set 'crl' or 'url'")),
        (text, "") => Crl::parse(text.as_bytes()).map_err(invalid("'crl'"))?,
        ("", url) => download(&mut cx, url).await?,
        _ => return Err(EngineError::invalid("set only one of 'crl' and 'url'")),
    };
    store(&mut cx, &crl, url)
}

pub(crate) async fn delete(mut cx: Context<'_>) -> Result<(), EngineError> {
    load(&mut cx)?;
    cx.cancel(&cx.request.path)?;
    cx.delete(&cx.request.path)
}

/// After a failure the previous list stays in force, and the job is retried.
pub(crate) async fn refresh(mut cx: Context<'_>) -> Result<(), EngineError> {
    let old = load(&mut cx)?;
    let crl = download(&mut cx, &old.url).await?;
    if crl.issuer.as_bytes() != old.issuer || crl.this_update < old.this_update {
        return Err(EngineError::invalid(
            "the downloaded CRL is older than the stored one, or has another issuer",
        ));
    }
    // A delta CRL has the same signer, but lacks the older revocations.
    if is_delta(&crl) != old.is_delta {
        return Err(EngineError::invalid("a delta CRL and a full CRL cannot replace each other"));
    }
    store(&mut cx, &crl, old.url)
}

fn is_delta(crl: &Crl) -> bool {
    crl.extensions.iter().any(|extension| extension.extn_id == oid::DELTA_CRL_INDICATOR)
}

/// Whether any CRL lists a serial number of the chain. As in Vault, the issuer is not compared.
pub(crate) fn lists_any(cx: &mut Context<'_>, chain: &[&Certificate]) -> Result<bool, EngineError> {
    for name in names(cx, "crls")? {
        let serials = cx
            .cached(&format!("crls/{name}"), |crl: CrlRecord| Ok(crl.serials))?
            .unwrap_or_default();
        if chain.iter().any(|link| serials.binary_search(&link.serial.as_bytes().to_vec()).is_ok())
        {
            return Ok(true);
        }
    }
    Ok(false)
}

fn load(cx: &mut Context<'_>) -> Result<CrlRecord, EngineError> {
    let crl = cx.load(&cx.request.path)?;
    crl.ok_or_else(|| EngineError::invalid(format!("no such CRL {}", cx.param("name"))))
}

fn store(cx: &mut Context<'_>, crl: &Crl, url: String) -> Result<(), EngineError> {
    let (path, &Crl { this_update, next_update, .. }) = (&cx.request.path, crl);
    if url.is_empty() {
        cx.cancel(path)?;
    } else {
        let left = next_update.unwrap_or(u64::MAX).saturating_sub(cx.wall_time_ms() / 1000);
        cx.schedule(
            path,
            Duration::from_secs(left.clamp(REFRESH_SECONDS_MIN, REFRESH_SECONDS_MAX)),
        )?;
    }
    let mut serials: Vec<_> =
        crl.entries.iter().map(|entry| entry.serial.as_bytes().to_vec()).collect();
    serials.sort_unstable();
    let issuer = crl.issuer.as_bytes().to_vec();
    cx.store(
        path,
        &CrlRecord { serials, url, issuer, this_update, next_update, is_delta: is_delta(crl) },
    )
}

/// CRLs are usually served over plain HTTP, so the signature is checked if a role has the issuer.
async fn download(cx: &mut Context<'_>, url: &str) -> Result<Crl, EngineError> {
    let failed =
        |cause: String| EngineError::invalid(format!("cannot download the CRL at 'url': {cause}"));
    let request =
        http::Request::get(url).body(Bytes::new()).map_err(|error| failed(error.to_string()))?;
    let tls = TlsOptions::default();
    let response = cx
        .once(url.to_owned(), cx.network().http(request, &tls))
        .await
        .map_err(|error| failed(error.message))?;
    if !response.status().is_success() {
        return Err(failed(response.status().to_string()));
    }
    let parse = move || Crl::parse(response.body()).map_err(invalid("CRL at 'url'"));
    let (crl, mut issuers) = (cx.blocking(parse).await?, Vec::<Certificate>::new());
    for name in names(cx, "certs")? {
        let Some(role) = roles::load(cx, &name)? else { continue };
        for ca in role.certificates.iter().filter(|ca| ca.subject == crl.issuer) {
            if !issuers.contains(ca) {
                issuers.push(ca.clone());
            }
            if issuers.len() > ISSUERS_MAX {
                return Err(failed(format!("more than {ISSUERS_MAX} trusted CAs have its name")));
            }
        }
    }
    let verify = move || {
        let is_valid = issuers.is_empty() || issuers.iter().any(|ca| crl.is_signed_by(ca));
        if is_valid { Ok(crl) } else { Err(failed("its signature is invalid".into())) }
    };
    cx.blocking(verify).await
}

#[cfg(test)]
mod tests {
    use prost::Message;

    #[test]
    fn golden_layout() {
        let crl = super::CrlRecord {
            serials: vec![vec![1]],
            url: "u".into(),
            issuer: vec![3],
            this_update: 4,
            next_update: Some(5),
            is_delta: true,
        };
        assert_eq!(hex::encode(crl.encode_to_vec()), "0a01011201751a0103200428053001");
    }
}
