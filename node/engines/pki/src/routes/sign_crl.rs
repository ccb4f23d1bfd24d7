//! CRLs whose entries the caller supplies. They are returned, not published.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use conclave_mount::effects::CHANGES;
use conclave_mount::{Context, Endpoint, Hint, Reply, post};
use conclave_x509::{Crl, CrlEntry, CrlTemplate, Extension, Oid, Serial, extension, pem};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;

use super::fetch::CrlResponse;
use crate::catalog::{CRL_SIGNING, Ca};
use crate::error::{Cause, Result, ensure};
use crate::fields::{self, TIME_MAX, enumerate, given, now};
use crate::issuance::Format;

pub(crate) fn routes() -> impl IntoIterator<Item = Endpoint> {
    [
        post("issuer/:issuer_ref/resign-crls", "Merge CRLs that this issuer signed.", merge)
            .does(CHANGES.on("issuer/:issuer_ref")),
        post("issuer/:issuer_ref/sign-revocation-list", "Sign a CRL with any entries.", sign)
            .does(CHANGES.on("issuer/:issuer_ref")),
    ]
    .map(Endpoint::read_only)
}

#[derive(Deserialize, JsonSchema)]
struct CrlRequest<Entries> {
    /// The CRL number.
    crl_number: Option<u64>,
    /// Makes it a delta CRL on this base, unless negative.
    delta_crl_base_number: Option<i64>,
    /// How long the CRL is valid. Defaults to `72h`.
    next_update: Option<String>,
    /// `pem`, or `der` in base64.
    #[schemars(transform = Hint::OneOf(&["pem", "der"]))]
    format: Option<Format>,
    #[serde(flatten)]
    entries: Entries,
}

#[derive(Deserialize, JsonSchema)]
struct Existing {
    /// CRLs in PEM.
    #[schemars(transform = Hint::Pem)]
    crls: conclave_mount::fields::StringList,
}

async fn merge(mut cx: Context<'_>, body: CrlRequest<Existing>) -> Result<Reply<CrlResponse>> {
    let (ca, mut entries) = (signing_ca(&mut cx)?, Vec::new());
    ensure!(!body.entries.crls.0.is_empty(), "crls must hold at least one CRL");
    for (index, text) in body.entries.crls.0.iter().enumerate() {
        let blocks = pem::blocks(text).field("crls")?;
        ensure!(!blocks.is_empty(), "crls[{index}] holds no PEM block");
        for block in blocks {
            let crl = Crl::parse(&block.der).field("crls")?;
            let is_ours = crl.is_signed_by(ca.certificate());
            ensure!(is_ours, "crls[{index}] was not signed by this issuer");
            entries.extend(crl.entries);
        }
    }
    body.sign(&mut cx, &ca, entries, Vec::new()).await
}

#[derive(Deserialize, JsonSchema)]
struct Listed {
    /// Objects with `serial_number`, `revocation_time` and optional `extensions`.
    revoked_certs: Option<Vec<ListedEntry>>,
    /// Objects with `id`, `critical` and `value`, which is base64.
    extensions: Option<Vec<ListedExtension>>,
}

#[derive(Deserialize, JsonSchema)]
struct ListedEntry {
    /// A number, or a string of hexadecimal bytes.
    serial_number: Scalar,
    /// RFC 3339, or Unix seconds.
    revocation_time: Scalar,
    extensions: Option<Vec<ListedExtension>>,
    #[serde(flatten)]
    unknown: BTreeMap<String, Value>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(untagged)]
enum Scalar {
    Number(u64),
    Text(String),
}

#[derive(Deserialize, JsonSchema)]
struct ListedExtension {
    id: String,
    critical: Option<conclave_mount::fields::Boolean>,
    value: String,
}

async fn sign(mut cx: Context<'_>, body: CrlRequest<Listed>) -> Result<Reply<CrlResponse>> {
    let ca = signing_ca(&mut cx)?;
    let listed = body.entries.revoked_certs.as_deref().unwrap_or_default();
    let entries: Vec<_> = listed.iter().map(entry).collect::<Result<_>>()?;
    let readings = listed.iter().zip(&entries).filter_map(|(sent, entry)| {
        let Scalar::Text(text) = &sent.serial_number else { return None };
        let is_ambiguous =
            Serial::from_decimal(text).is_some_and(|one| Some(one) != Serial::from_hex(text));
        is_ambiguous.then(|| format!("{text} as 0x{}", hex::encode(entry.serial.as_bytes())))
    });
    let unknown = listed.iter().flat_map(|entry| entry.unknown.keys().cloned());
    let warnings = [
        enumerate(readings.collect()).map(|all| format!("read ambiguous serial numbers: {all}")),
        enumerate(unknown.collect()).map(|all| format!("ignored fields of revoked_certs: {all}")),
    ];
    let reply = body.sign(&mut cx, &ca, entries, extensions(&body.entries.extensions)?).await?;
    Ok(reply.with_warnings(warnings.into_iter().flatten()))
}

fn entry(listed: &ListedEntry) -> Result<CrlEntry> {
    let serial = match &listed.serial_number {
        Scalar::Number(number) => Some(Serial::new(&number.to_be_bytes())),
        Scalar::Text(text) => {
            // Digits are decimal only if they cannot be up to 20 bytes in hexadecimal.
            let may_be_hex = text.len() % 2 == 0 && text.len() <= 40;
            let decimal = Serial::from_decimal(text).filter(|_| !may_be_hex);
            decimal.or_else(|| Serial::from_hex(text.trim_start_matches("0x")))
        }
    };
    let revoked_at = match &listed.revocation_time {
        Scalar::Number(seconds) => *seconds,
        Scalar::Text(text) => text.parse().or_else(|_| fields::time(text, "revocation_time"))?,
    };
    let serial = serial.ok_or("not a number").field("serial_number")?;
    Ok(CrlEntry { serial, revoked_at, extensions: extensions(&listed.extensions)? })
}

fn extensions(listed: &Option<Vec<ListedExtension>>) -> Result<Vec<Extension>> {
    let convert = |one: &ListedExtension| {
        let id = Oid::new(&one.id).field("extension id")?;
        let value = STANDARD.decode(&one.value).field("extension value")?;
        extension::raw(id, fields::is_set(one.critical), value).internal()
    };
    listed.iter().flatten().map(convert).collect()
}

fn signing_ca(cx: &mut Context<'_>) -> Result<Ca> {
    Ca::load(cx, cx.param("issuer_ref"), CRL_SIGNING)
}

impl<Entries> CrlRequest<Entries> {
    async fn sign(
        &self,
        cx: &mut Context<'_>,
        ca: &Ca,
        mut entries: Vec<CrlEntry>,
        mut extensions: Vec<Extension>,
    ) -> Result<Reply<CrlResponse>> {
        let lifetime = fields::seconds(given(&self.next_update).unwrap_or("72h"), "next_update")?;
        ensure!(lifetime > 0, "next_update must be greater than zero");
        // The earliest revocation of a certificate counts.
        entries.sort_by(|a, b| (&a.serial, a.revoked_at).cmp(&(&b.serial, b.revoked_at)));
        entries.dedup_by(|a, b| a.serial == b.serial);
        extensions.push(ca.authority_key_id()?);
        let template = CrlTemplate {
            number: self.crl_number.unwrap_or(0),
            base_number: self.delta_crl_base_number.and_then(|base| base.try_into().ok()),
            this_update: now(cx),
            next_update: (now(cx) + lifetime).min(TIME_MAX),
            extensions,
        };
        let algorithm = ca.revocation_algorithm();
        let der =
            ca.sign(cx, algorithm, |signer| signer.crl(template, entries).field("CRL")).await?;
        Reply::new(&CrlResponse {
            crl: self.format.unwrap_or(Format::Pem).encode("X509 CRL", &der),
        })
    }
}
