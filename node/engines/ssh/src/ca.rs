//! A CA key, and the paths of the mount's default one.

use std::sync::Arc;

use conclave_mount::internal::managed_keys::{self, Binding, Selector, SigningKey};
use conclave_mount::{Context, EngineError, Hint, Json, Raw, Reply};
use conclave_x509::{Hash, PrivateKey, pem};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use ssh_key::PublicKey;
use zeroize::Zeroize;

use crate::keys::{self, internal};
use crate::managed::{self, ManagedView};
use crate::{issuers, trash};

pub(crate) const ROW: &str = "config/ca";

/// The stored key. Tags are never reused.
#[derive(Clone, prost::Message)]
#[prost(skip_debug)]
pub(crate) struct CaRecord {
    /// Empty if the key is managed.
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) pkcs8: Vec<u8>,
    /// In `authorized_keys` format.
    #[prost(string, tag = "2")]
    pub(crate) public_key: String,
    /// Empty unless the issuer was imported with its ID.
    #[prost(string, tag = "3")]
    pub(crate) given_id: String,
    #[prost(string, tag = "4")]
    pub(crate) name: String,
    /// The wall time at which the mount got the key; 0 if it is unknown, as after a migration.
    #[prost(uint64, tag = "5")]
    pub(crate) created_ms: u64,
    #[prost(message, optional, tag = "6")]
    pub(crate) managed: Option<Binding>,
}

/// The parsed key.
pub(crate) struct Authority {
    pub(crate) id: String,
    pub(crate) name: String,
    key: Key,
    pub(crate) public_key: PublicKey,
    /// [`CaRecord::public_key`].
    pub(crate) public_text: String,
}

enum Key {
    Software(SigningKey),
    /// Each signature opens it anew, because its registration can change.
    Managed(Binding),
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct CaView {
    /// The public key, in `authorized_keys` format.
    public_key: String,
    #[serde(flatten)]
    managed: Option<ManagedView>,
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct CaRequest {
    /// The private key to import, in OpenSSH or PEM format.
    #[schemars(transform = Hint::Secret, transform = Hint::Pem)]
    #[schemars(transform = Hint::Essential(2))]
    private_key: Option<String>,
    /// The public half of `private_key`. It is derived if omitted.
    public_key: Option<String>,
    /// Generate a key if there is no `private_key` or managed key. Defaults to true.
    generate_signing_key: Option<bool>,
    /// Type of a generated key: `rsa` (the default), `ec`, `ed25519`, or OpenSSH's name for one.
    #[schemars(transform = Hint::Essential(1))]
    key_type: Option<String>,
    /// Size of a generated key. Defaults to 4096 for RSA and 256 for EC.
    key_bits: Option<u32>,
    /// The name of a managed key to sign with, instead of a stored key.
    managed_key_name: Option<String>,
    /// The UUID of that managed key, instead of its name.
    managed_key_id: Option<String>,
}

pub(crate) async fn read(mut cx: Context<'_>) -> Result<Json<CaView>, EngineError> {
    let ca: CaRecord = cx.load(ROW)?.ok_or_else(not_configured)?;
    Ok(Json(ca.view()))
}

pub(crate) async fn public_key(mut cx: Context<'_>) -> Result<Raw, EngineError> {
    let ca: CaRecord = cx.load(ROW)?.ok_or_else(EngineError::not_found)?;
    Ok(Raw::new("text/plain", ca.public_key.clone()))
}

pub(crate) async fn write(
    mut cx: Context<'_>,
    body: CaRequest,
) -> Result<Reply<CaView>, EngineError> {
    if cx.storage().contains(ROW)? {
        return Err(EngineError::invalid(
            "keys are already configured; delete them before reconfiguring",
        ));
    }
    let (ca, warnings) = body.into_record(&mut cx).await?;
    issuers::check_is_new(&mut cx, &ca)?;
    cx.store(ROW, &ca)?;
    Ok(Reply::new(&ca.view())?.with_warnings(warnings))
}

pub(crate) async fn delete(mut cx: Context<'_>) -> Result<(), EngineError> {
    trash::delete(&mut cx, trash::CA, ROW)
}

impl CaRequest {
    /// Generates, parses or binds the key. Also returns warnings.
    pub(crate) async fn into_record(
        self,
        cx: &mut Context<'_>,
    ) -> Result<(CaRecord, Vec<String>), EngineError> {
        let given = |field: Option<String>| field.filter(|text| !text.is_empty());
        let selector =
            Selector::of(self.managed_key_name.as_deref(), self.managed_key_id.as_deref())?;
        cx.admit_new_key()?;
        let key_type = keys::key_type(self.key_type.as_deref(), self.key_bits);
        // hvac and Terraform send the default type with every key.
        let differs = |own| !key_type.as_ref().is_ok_and(|it| [keys::DEFAULT, own].contains(it));
        let (mut ca, warnings) = match (selector, given(self.private_key), given(self.public_key)) {
            (Some(_), Some(_), _) => {
                return Err(EngineError::invalid("omit 'private_key' to use a managed key"));
            }
            (Some(selector), None, public) => {
                let (ca, own_type) = managed::bind(cx, selector).await?;
                let warnings = [
                    (self.generate_signing_key == Some(true))
                        .then(|| "'generate_signing_key' has no effect on a managed key".into()),
                    public.as_deref().and_then(keys::unused_keys),
                    differs(own_type).then(|| {
                        "'key_type' and 'key_bits' have no effect on a managed key".into()
                    }),
                ];
                (ca.confirm(public, "the managed key")?, warnings)
            }
            (None, Some(private), public) => {
                let key = keys::parse_private(&private).map_err(|error| {
                    EngineError::invalid(format!("invalid 'private_key': {error}"))
                })?;
                let warnings = [
                    pem::unused("private_key", &private, "PRIVATE KEY", 1),
                    public.as_deref().and_then(keys::unused_keys),
                    differs(key.key_type()).then(|| {
                        "'key_type' and 'key_bits' have no effect on an imported key".into()
                    }),
                ];
                (CaRecord::with_public_key(&key, public)?, warnings)
            }
            (None, None, None) if self.generate_signing_key != Some(false) => {
                let key_type = key_type?;
                let generate = move || {
                    CaRecord::new(&PrivateKey::generate(key_type).map_err(internal)?).map(Arc::new)
                };
                let ca = cx.once((), cx.blocking(generate)).await?;
                (Arc::unwrap_or_clone(ca), [keys::unused_bits(key_type, self.key_bits), None, None])
            }
            (None, None, _) => {
                return Err(EngineError::invalid(
                    "'private_key' is required with 'public_key' or with generate_signing_key=false",
                ));
            }
        };
        ca.created_ms = cx.wall_time_ms();
        Ok((ca, warnings.into_iter().flatten().collect()))
    }
}

impl Authority {
    pub(crate) fn parse(ca: CaRecord) -> Result<Self, EngineError> {
        let key = match &ca.managed {
            Some(binding) => Key::Managed(binding.clone()),
            None => {
                let key = PrivateKey::from_der(&ca.pkcs8).map_err(internal)?;
                Key::Software(SigningKey::software(key.into()))
            }
        };
        Ok(Self {
            id: ca.id(),
            name: ca.name.clone(),
            key,
            public_key: keys::parse_public(&ca.public_key)?,
            public_text: ca.public_key.clone(),
        })
    }

    /// The key that signs. Opening a managed key does not contact its device.
    pub(crate) fn open(&self, cx: &mut Context<'_>) -> Result<SigningKey, EngineError> {
        match &self.key {
            Key::Software(key) => Ok(key.clone()),
            Key::Managed(binding) => SigningKey::managed(managed_keys::open(cx, binding)?),
        }
    }

    pub(crate) fn binding(&self) -> Option<&Binding> {
        let Key::Managed(binding) = &self.key else { return None };
        Some(binding)
    }
}

pub(crate) fn not_configured() -> EngineError {
    EngineError::invalid("keys haven't been configured yet")
}

impl CaRecord {
    fn new(key: &PrivateKey) -> Result<Self, EngineError> {
        let public_key =
            keys::to_openssh(key).map_err(internal)?.public_key().to_openssh().map_err(internal)?;
        let mut ca = Self::default();
        (ca.pkcs8, ca.public_key) = (key.pkcs8().map_err(internal)?.to_vec(), public_key + "\n");
        Ok(ca)
    }

    pub(crate) fn with_public_key(
        key: &PrivateKey,
        public: Option<String>,
    ) -> Result<Self, EngineError> {
        Self::new(key)?.confirm(public, "'private_key'")
    }

    /// Checks `public`, and keeps its comment. `source` names the key in the error.
    fn confirm(mut self, public: Option<String>, source: &str) -> Result<Self, EngineError> {
        let Some(public) = public else { return Ok(self) };
        if keys::parse_public(&public)? != keys::parse_public(&self.public_key)? {
            return Err(EngineError::invalid(format!("'public_key' does not belong to {source}")));
        }
        // Terraform compares what it reads back, including the comment.
        if public.starts_with(self.public_key.trim_end()) && public.trim_end().lines().count() == 1
        {
            self.public_key = public;
        }
        Ok(self)
    }

    fn view(&self) -> CaView {
        let managed = self.managed.as_ref().map(ManagedView::new);
        CaView { public_key: self.public_key.clone(), managed }
    }

    /// The issuer's ID. It is derived from the public key, unless another system chose it.
    pub(crate) fn id(&self) -> String {
        if !self.given_id.is_empty() {
            return self.given_id.clone();
        }
        let hash = Hash::Sha256.digest(self.public_key.as_bytes());
        let bytes = *hash.first_chunk().expect("SHA-256 has 32 bytes");
        uuid::Uuid::from_bytes(bytes).to_string()
    }
}

impl Drop for CaRecord {
    fn drop(&mut self) {
        self.pkcs8.zeroize();
    }
}
