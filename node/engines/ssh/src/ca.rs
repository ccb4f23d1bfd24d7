//! The mount's CA key.

use std::sync::Arc;

use conclave_mount::{Context, EngineError, Raw, Response};
use conclave_x509::{PrivateKey, pem};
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
    /// Generate a key if there is no `private_key`. Defaults to true.
    generate_signing_key: Option<bool>,
    /// Type of a generated key: `rsa` (the default), `ec`, `ed25519`, or OpenSSH's name for one.
    key_type: Option<String>,
    /// Size of a generated key. Defaults to 4096 for RSA and 256 for EC.
    key_bits: Option<u32>,
    /// Must be empty: managed keys are not supported.
    managed_key_name: Option<String>,
    /// Must be empty: managed keys are not supported.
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
    let key_type = keys::key_type(body.key_type.as_deref(), body.key_bits);
    let (ca, warnings) = match (given(body.private_key), given(body.public_key)) {
        (Some(private), public) => {
            let key = keys::parse_private(&private)
                .map_err(|error| EngineError::invalid(format!("invalid 'private_key': {error}")))?;
            // hvac and Terraform send the default type with every key.
            let differs = !key_type.is_ok_and(|it| [keys::DEFAULT, key.key_type()].contains(&it));
            let warnings = [
                pem::unused("private_key", &private, "PRIVATE KEY", 1),
                public.as_deref().and_then(keys::unused_keys),
                differs
                    .then(|| "'key_type' and 'key_bits' have no effect on an imported key".into()),
            ];
            (Arc::new(import(&key, public)?), warnings)
        }
        (None, None) if body.generate_signing_key != Some(false) => {
            let key_type = key_type?;
            let generate = move || {
                CaRecord::new(&PrivateKey::generate(key_type).map_err(internal)?).map(Arc::new)
            };
            let ca = cx.once((), cx.blocking(generate)).await?;
            (ca, [keys::unused_bits(key_type, body.key_bits), None, None])
        }
        (None, _) => {
            return Err(EngineError::invalid(
                "'private_key' is required with 'public_key' or with generate_signing_key=false",
            ));
        }
    };
    cx.store(ROW, &*ca)?;
    let warnings = warnings.into_iter().flatten().collect();
    Ok(Response { warnings, ..Response::json(&json!({"public_key": ca.public_key}))? })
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

fn import(key: &PrivateKey, public: Option<String>) -> Result<CaRecord, EngineError> {
    let mut ca = CaRecord::new(key)?;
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
