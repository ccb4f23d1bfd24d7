//! The `crls` endpoints. A CRL's path is also the name of its row and of the job that refreshes it.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use conclave_mount::repair::{Fate, Finding, LostRow};
use conclave_mount::{Context, EngineError, Hint, Response, TlsOptions, format_time};
use conclave_x509::path::describe;
use conclave_x509::{Certificate, Crl, Serial, pem};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

use crate::revocations::{CrlRecord, Revocations};
use crate::{invalid, names, roles};

const REFRESH_SECONDS_MIN: u64 = 60;
const REFRESH_SECONDS_MAX: u64 = 3600;
/// Each may cost one hash of the whole CRL.
const ISSUERS_MAX: usize = 100;
/// In one file.
const CRLS_MAX: usize = 100;
const LABEL: &str = "CRL";

#[derive(Deserialize, JsonSchema)]
pub(crate) struct CrlRequest {
    /// One or more CRLs, in PEM.
    #[schemars(transform = Hint::Pem)]
    crl: Option<String>,
    /// Where to download the CRLs, now and at least hourly.
    url: Option<String>,
}

/// The CRLs of a file: at least one.
struct File {
    crls: Vec<Crl>,
    /// Names the file's other PEM blocks, and the downloaded CRLs whose signatures are unchecked.
    warnings: Vec<String>,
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

pub(crate) async fn write(mut cx: Context<'_>, body: CrlRequest) -> Result<Response, EngineError> {
    let (text, url) = (body.crl.unwrap_or_default(), body.url.unwrap_or_default());
    let file = match (text.as_str(), url.as_str()) {
        ("", "") => return Err(EngineError::invalid("set 'crl' or 'url'")),
        (text, "") => File::parse("crl", text.as_bytes())?,
        ("", url) => download(&mut cx, url).await?,
        _ => return Err(EngineError::invalid("set only one of 'crl' and 'url'")),
    };
    store(&mut cx, &CrlRecord::new(&file.crls, url)?)?;
    Ok(Response { warnings: file.warnings, ..Response::empty() })
}

pub(crate) async fn delete(mut cx: Context<'_>) -> Result<(), EngineError> {
    load(&mut cx)?;
    cx.cancel(&cx.request.path)?;
    cx.delete(&cx.request.path)
}

/// After a failure the previous list stays in force, and the job is retried.
pub(crate) async fn refresh(mut cx: Context<'_>) -> Result<(), EngineError> {
    let old = load(&mut cx)?;
    let new = CrlRecord::new(&download(&mut cx, &old.url).await?.crls, old.url.clone())?;
    if !new.supersedes(&old) {
        return Err(EngineError::invalid(
            "the download lacks a CRL with the stored one's issuer and kind (full or delta), or has \
             an older one; write the 'url' again to accept it",
        ));
    }
    store(&mut cx, &new)
}

/// Adds the revocations of a CRL that a forced promotion lost.
pub(crate) fn repair(cx: &mut Context<'_>, lost: &mut LostRow<'_>) -> Result<(), EngineError> {
    let Some(old) = lost.decode::<CrlRecord>()? else { return Ok(()) };
    match cx.load::<CrlRecord>(lost.path)? {
        Some(own) => store(cx, &own.with_entries_of(&old))?,
        None if lost.fate == Fate::Absent => store(cx, &old)?,
        None => return Ok(()),
    }
    let consequence = "The certificates on the old cluster's CRL are refused here too.";
    lost.report(Finding::access_removed(lost.path, consequence));
    Ok(())
}

/// Returns a certificate of the chain that a CRL revokes, if there is one.
pub(crate) fn first_listed<'a>(
    cx: &mut Context<'_>,
    chain: &[&'a Certificate],
) -> Result<Option<&'a Certificate>, EngineError> {
    for name in names(cx, "crls")? {
        let revoked = cx.cached(&format!("crls/{name}"), |crl| Ok(Revocations::new(crl)))?;
        if let Some(listed) = revoked.and_then(|crl| chain.iter().find(|link| crl.contain(link))) {
            return Ok(Some(listed));
        }
    }
    Ok(None)
}

fn load(cx: &mut Context<'_>) -> Result<CrlRecord, EngineError> {
    let crl = cx.load(&cx.request.path)?;
    crl.ok_or_else(|| EngineError::invalid(format!("no such CRL {}", cx.param("name"))))
}

pub(crate) fn store(cx: &mut Context<'_>, crl: &CrlRecord) -> Result<(), EngineError> {
    let path = &cx.request.path;
    if crl.url.is_empty() {
        cx.cancel(path)?;
    } else {
        let left = crl.next_update.unwrap_or(u64::MAX).saturating_sub(cx.wall_time_ms() / 1000);
        cx.schedule(
            path,
            Duration::from_secs(left.clamp(REFRESH_SECONDS_MIN, REFRESH_SECONDS_MAX)),
        )?;
    }
    cx.store(path, crl)
}

/// CRLs are usually served over plain HTTP, so a signature is checked if a role has the issuer.
async fn download(cx: &mut Context<'_>, url: &str) -> Result<File, EngineError> {
    let request = http::Request::get(url).body(Bytes::new()).map_err(download_failed)?;
    let tls = TlsOptions::default();
    let response = cx.once(url.to_owned(), cx.network().http(request, &tls)).await;
    let response = response.map_err(download_failed)?;
    if !response.status().is_success() {
        return Err(download_failed(response.status()));
    }
    let mut file = cx.blocking(move || File::parse("url", response.body())).await?;
    let issuers = trusted_issuers(cx, &file.crls)?;
    let unchecked = file.crls.iter().zip(&issuers).filter(|(_, cas)| cas.is_empty());
    file.warnings.extend(unchecked.map(|(crl, _)| {
        format!(
            "the signature of the CRL of {} is not checked, so anyone who can alter the download \
             can undo its revocations; add that CA to a role's 'certificate'",
            describe(&crl.issuer)
        )
    }));
    let verify = move || {
        let is_valid = |(crl, cas): (&Crl, &Vec<Certificate>)| {
            cas.is_empty() || cas.iter().any(|ca| crl.is_signed_by(ca))
        };
        match file.crls.iter().zip(&issuers).all(is_valid) {
            true => Ok(file),
            false => Err(download_failed("its signature is invalid")),
        }
    };
    cx.blocking(verify).await
}

/// For each CRL, the roles' certificates that have its issuer's name.
fn trusted_issuers(
    cx: &mut Context<'_>,
    crls: &[Crl],
) -> Result<Vec<Vec<Certificate>>, EngineError> {
    let wanted = Vec::from_iter(crls.iter().map(|crl| crl.issuer.canonical()));
    let mut found = vec![Vec::new(); crls.len()];
    for name in names(cx, "certs")? {
        let Some(role) = roles::load(cx, &name)? else { continue };
        for ca in &role.certificates {
            let subject = ca.subject.canonical();
            for (cas, _) in found.iter_mut().zip(&wanted).filter(|(_, name)| **name == subject) {
                if !cas.contains(ca) {
                    cas.push(ca.clone());
                }
                if cas.len() > ISSUERS_MAX {
                    let cause = format!("more than {ISSUERS_MAX} trusted CAs have its name");
                    return Err(download_failed(cause));
                }
            }
        }
    }
    Ok(found)
}

fn download_failed(cause: impl std::fmt::Display) -> EngineError {
    EngineError::invalid(format!("cannot download the CRL at 'url': {cause}"))
}

impl File {
    /// Parses one CRL in DER, or any number in PEM.
    fn parse(field: &str, bytes: &[u8]) -> Result<Self, EngineError> {
        let (text, what) = (pem::text(bytes), format!("CRL in '{field}'"));
        let mut blocks = pem::blocks(&text).map_err(invalid(&what))?;
        blocks.retain(|block| block.label.ends_with(LABEL));
        if blocks.len() > CRLS_MAX {
            return Err(EngineError::invalid(format!("'{field}' has more than {CRLS_MAX} CRLs")));
        }
        let crls: conclave_x509::Result<_> = match blocks.is_empty() {
            true => Crl::parse(bytes).map(|crl| vec![crl]),
            false => blocks.iter().map(|block| Crl::parse(&block.der)).collect(),
        };
        let warnings = Vec::from_iter(pem::unused(field, &text, LABEL, CRLS_MAX));
        Ok(Self { crls: crls.map_err(invalid(&what))?, warnings })
    }
}
