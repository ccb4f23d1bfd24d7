//! The mount's CA key.

use std::sync::Arc;

use conclave_mount::{Context, EngineError, Raw, Response};
use conclave_x509::PrivateKey;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;
use ssh_key::PublicKey;
use zeroize::Zeroize;

use crate::keys::{self, internal};

const ROW: &str = "config/ca";

/// The stored key. Tags are never reused.
#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct CaRecord {
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) pkcs8: Vec<u8>,
    /// In `authorized_keys` format.
    #[prost(string, tag = "2")]
    pub(crate) public_key: String,
}

/// The parsed key.
pub(crate) struct Authority {
    pub(crate) key: PrivateKey,
    pub(crate) public_key: PublicKey,
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct CaRequest {
    /// The private key to import, in OpenSSH or PEM format.
    private_key: Option<String>,
    /// The public half of `private_key`. It is derived if omitted.
    public_key: Option<String>,
    /// Generate the key. This is the default without `private_key`.
    generate_signing_key: Option<bool>,
    /// Type of a generated key: `rsa` (the default), `ec`, `ed25519`, or OpenSSH's name for one.
    key_type: Option<String>,
    /// Size of a generated key. Defaults to 4096 for RSA and 256 for EC.
    key_bits: Option<u32>,
    /// Not supported.
    managed_key_name: Option<String>,
    /// Not supported.
    managed_key_id: Option<String>,
}

pub(crate) async fn read(mut cx: Context<'_>) -> Result<Response, EngineError> {
    let ca: CaRecord = cx.load(ROW)?.ok_or_else(not_configured)?;
    Response::json(&json!({"public_key": ca.public_key}))
}

pub(crate) async fn public_key(mut cx: Context<'_>) -> Result<Raw, EngineError> {
    let ca: CaRecord = cx.load(ROW)?.ok_or_else(EngineError::not_found)?;
    Ok(Raw::new("text/plain", ca.public_key.clone()))
}

pub(crate) async fn write(mut cx: Context<'_>, body: CaRequest) -> Result<Response, EngineError> {
    if cx.storage().contains(ROW)? {
        return Err(EngineError::invalid(
            "keys are already configured; delete them before reconfiguring",
        ));
    }
    let given = |field: Option<String>| field.filter(|text| !text.is_empty());
    if given(body.managed_key_name).or(given(body.managed_key_id)).is_some() {
        return Err(EngineError::invalid("managed keys are not supported"));
    }
    match (given(body.private_key), given(body.public_key), body.generate_signing_key) {
        (None, None, None | Some(true)) => {
            let key_type = keys::key_type(body.key_type.as_deref(), body.key_bits)?;
            let generate = move || {
                CaRecord::new(&PrivateKey::generate(key_type).map_err(internal)?).map(Arc::new)
            };
            let ca = cx.once((), cx.blocking(generate)).await?;
            cx.store(ROW, &*ca)?;
            Response::json(&json!({"public_key": ca.public_key}))
        }
        (Some(private), public, None | Some(false)) => {
            cx.store(ROW, &import(&private, public)?)?;
            Ok(Response::empty())
        }
        _ => Err(EngineError::invalid("set either 'generate_signing_key' or 'private_key'")),
    }
}

pub(crate) async fn delete(mut cx: Context<'_>) -> Result<(), EngineError> {
    cx.delete(ROW)
}

pub(crate) fn load(cx: &mut Context<'_>) -> Result<Arc<Authority>, EngineError> {
    let parse = |ca: CaRecord| {
        let key = PrivateKey::from_der(&ca.pkcs8).map_err(internal)?;
        Ok(Authority { key, public_key: keys::parse_public(&ca.public_key)? })
    };
    cx.cached(ROW, parse)?.ok_or_else(not_configured)
}

fn import(private: &str, public: Option<String>) -> Result<CaRecord, EngineError> {
    let invalid = |error| EngineError::invalid(format!("invalid 'private_key': {error}"));
    let mut ca = CaRecord::new(&keys::parse_private(private).map_err(invalid)?)?;
    if let Some(public) = public {
        if keys::parse_public(&public)? != keys::parse_public(&ca.public_key)? {
            return Err(EngineError::invalid("'public_key' does not belong to 'private_key'"));
        }
        // Terraform compares what it reads back, including the comment.
        if public.starts_with(ca.public_key.trim_end()) && public.trim_end().lines().count() == 1 {
            ca.public_key = public;
        }
    }
    Ok(ca)
}

fn not_configured() -> EngineError {
    EngineError::invalid("keys haven't been configured yet")
}

impl CaRecord {
    fn new(key: &PrivateKey) -> Result<Self, EngineError> {
        let public_key =
            keys::to_openssh(key).map_err(internal)?.public_key().to_openssh().map_err(internal)?;
        Ok(Self { pkcs8: key.pkcs8().map_err(internal)?.to_vec(), public_key: public_key + "\n" })
    }
}

impl Drop for CaRecord {
    fn drop(&mut self) {
        self.pkcs8.zeroize();
    }
}
