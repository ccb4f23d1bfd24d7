//! Exports key material, in plaintext or wrapped for another key's owner.

use std::collections::BTreeMap;

use aws_lc_rs::encoding::AsDer;
use aws_lc_rs::error::Unspecified;
use aws_lc_rs::signature::EcdsaKeyPair;
use conclave_mount::{Context, EngineError, Hint, Json, Reply};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::crypto::{der, failed, wrap};
use crate::key::{KeyRecord, Kind, VersionRecord, managed, material, numbering, store};
use crate::text;

#[derive(Serialize, JsonSchema)]
pub(crate) struct Exported {
    /// The key's name.
    name: String,
    /// The key type.
    #[serde(rename = "type")]
    kind: &'static str,
    /// The exported material by version.
    keys: BTreeMap<String, String>,
}

type Encoder = fn(Kind, &VersionRecord) -> Result<String, EngineError>;

pub(crate) async fn plain(mut cx: Context<'_>) -> Result<Reply<Exported>, EngineError> {
    let (is_private, is_supported, what, encode): (_, fn(Kind) -> bool, _, Encoder) = match cx
        .param("type")
    {
        "encryption-key" => (true, Kind::encrypts, "encryption", private_text),
        "signing-key" => (true, Kind::signs, "signing", private_text),
        "hmac-key" => (true, |_| true, "HMAC", |_, version| Ok(text::encode(&version.hmac_key))),
        "public-key" => (false, Kind::signs, "public key", public_text),
        "certificate-chain" => (false, Kind::signs, "certificate chain", chain_text),
        _ => {
            return Err(EngineError::invalid(
                "invalid export type; use encryption-key, signing-key, hmac-key, public-key or \
                 certificate-chain",
            ));
        }
    };
    let name = cx.param("name");
    let key = store::load(&mut cx, name)?.ok_or_else(EngineError::not_found)?;
    let kind = key.kind()?;
    if is_private && key.settings.is_managed() {
        return Err(managed::stays_on_device("exporting private material"));
    }
    if is_private && !key.settings.exportable {
        return Err(EngineError::invalid("private key material is not exportable"));
    }
    if !is_supported(kind) {
        return Err(EngineError::invalid(format!("{what} not supported for the key")));
    }
    let versions = selected(&mut cx, name, &key)?;
    reply(&key, &export(name, key.shown_kind()?, &versions, |version| encode(kind, version))?.0)
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct WrappedRequest {
    /// The hash function for RSA-OAEP: `SHA256` (the default), `SHA1`, `SHA384` or `SHA512`.
    #[schemars(transform = Hint::OneOf(&["SHA256", "SHA1", "SHA384", "SHA512"]))]
    hash: Option<String>,
}

pub(crate) async fn wrapped(
    mut cx: Context<'_>,
    body: WrappedRequest,
) -> Result<Reply<Exported>, EngineError> {
    let (destination, name) = (cx.param("destination"), cx.param("source"));
    let destination = store::load(&mut cx, destination)?
        .ok_or_else(|| EngineError::invalid("no such destination key to export to"))?;
    let key = store::load(&mut cx, name)?
        .ok_or_else(|| EngineError::invalid("no such source key for export"))?;
    if key.settings.is_managed() {
        return Err(managed::stays_on_device("a BYOK export"));
    }
    if !key.settings.exportable {
        return Err(EngineError::invalid("key is not exportable"));
    }
    if !matches!(destination.kind()?, Kind::Rsa(_)) {
        return Err(EngineError::invalid("the destination must be an RSA key"));
    }
    cx.offload().await;
    let (kind, padding) = (key.settings.kind()?, wrap::padding("hash", body.hash.as_deref())?);
    let exported = export(name, kind, &selected(&mut cx, name, &key)?, |version| {
        let private = material::to_transport(kind, version.private_key()?)?;
        Ok(text::encode(&wrap::wrap(&destination.latest.public, padding, &private)?))
    })?;
    reply(&key, &exported.0)
}

fn reply(key: &KeyRecord, exported: &Exported) -> Result<Reply<Exported>, EngineError> {
    let warning = numbering::twins_warning(&key.settings, "this export lacks", |_| true);
    Ok(Reply::new(exported)?.with_warnings(warning))
}

/// The version in the path, or all usable ones.
fn selected(
    cx: &mut Context<'_>,
    name: &str,
    key: &KeyRecord,
) -> Result<Vec<VersionRecord>, EngineError> {
    let oldest = key.settings.min_decryption_version;
    let number = match cx.param("version") {
        "" => return store::versions(cx, name, key, oldest),
        "latest" => key.latest.number,
        number => (number.strip_prefix('v').unwrap_or(number).parse())
            .map_err(|_| EngineError::invalid("invalid key version"))?,
    };
    if number < oldest {
        return Err(EngineError::invalid("version for export is below minimum decryption version"));
    }
    Ok(vec![store::version(cx, name, key, number)?])
}

fn export(
    name: &str,
    kind: Kind,
    versions: &[VersionRecord],
    encode: impl Fn(&VersionRecord) -> Result<String, EngineError>,
) -> Result<Json<Exported>, EngineError> {
    let keys = versions.iter().map(|version| Ok((version.number.to_string(), encode(version)?)));
    let keys = keys.collect::<Result<_, EngineError>>()?;
    Ok(Json(Exported { name: name.into(), kind: kind.name(), keys }))
}

/// Vault trims the PEM of ECDSA keys and not that of RSA keys.
fn private_text(kind: Kind, version: &VersionRecord) -> Result<String, EngineError> {
    match kind {
        _ if version.secret.is_empty() => Ok(String::new()),
        Kind::Ecdsa(curve) => {
            let pair = EcdsaKeyPair::from_pkcs8(curve.signing(), &version.secret);
            let sec1 = pair.map_err(Unspecified::from).and_then(|pair| pair.private_key().as_der());
            Ok(der::write_pem("EC PRIVATE KEY", sec1.map_err(failed)?.as_ref()).trim_end().into())
        }
        Kind::Rsa(_) => {
            let pkcs1 =
                der::private_key_bytes(&version.secret).ok_or(Unspecified).map_err(failed)?;
            Ok(der::write_pem("RSA PRIVATE KEY", &Zeroizing::new(pkcs1)))
        }
        _ => Ok(text::encode(&version.secret)),
    }
}

fn public_text(kind: Kind, version: &VersionRecord) -> Result<String, EngineError> {
    let public = material::public_text(kind, version);
    Ok(if matches!(kind, Kind::Ecdsa(_)) { public.trim_end().into() } else { public })
}

fn chain_text(_: Kind, version: &VersionRecord) -> Result<String, EngineError> {
    if version.certificates.is_empty() {
        let message = "selected key version does not have a certificate chain imported";
        return Err(EngineError::invalid(message));
    }
    Ok(material::chain_text(version))
}
