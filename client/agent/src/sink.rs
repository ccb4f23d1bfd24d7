//! File sinks, which hold the token in clear, wrapped, or encrypted for one reader.

use std::path::PathBuf;
use std::time::Duration;

use aws_lc_rs::error::Unspecified;
use aws_lc_rs::{aead, agreement, hkdf};
use conclave_sdk::{Backoff, Client, Operation};
use data_encoding::BASE64;
use serde_json::{Value, json};
use tracing::{error, info};

use crate::block::Block;
use crate::files::{self, Account, Attributes};
use crate::{Error, time};

pub(crate) struct Sink {
    path: PathBuf,
    attributes: Attributes,
    wrap_ttl: Option<Duration>,
    encryption: Option<Encryption>,
}

struct Encryption {
    public_key_file: PathBuf,
    /// Read once, so that replacing the file later does not redirect new tokens.
    public_key: std::sync::OnceLock<Vec<u8>>,
    derive_key: bool,
    aad: String,
}

impl Sink {
    pub(crate) fn parse(kind: &str, block: &mut Block) -> Result<Self, Error> {
        if kind != "file" {
            return Err(block.error("the sink type must be \"file\""));
        }
        let mut config = block.block("config")?;
        let path = PathBuf::from(config.required("path")?);
        if !files::directory_of(&path).is_dir() {
            return Err(config.error("the directory of path does not exist"));
        }
        let attributes = Attributes {
            mode: config.mode("mode")?.or(Some(0o640)),
            user: config.account("owner", Account::User)?,
            group: config.account("group", Account::Group)?,
        };
        let encrypts = ["dh_type", "dh_path", "aad", "aad_env_var"].iter().any(|it| block.has(it));
        let encryption = encrypts.then(|| Encryption::parse(block)).transpose()?;
        Ok(Self { path, attributes, wrap_ttl: block.duration("wrap_ttl")?, encryption })
    }

    pub(crate) fn wraps(&self) -> bool {
        self.wrap_ttl.is_some()
    }

    /// Retries until the token is written.
    pub(crate) async fn deliver(&self, client: &Client, token: &str) {
        let mut backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(5));
        while let Err(error) = self.write(client, token).await {
            error!("sink {}: {error}", self.path.display());
            time::sleep(backoff.next_delay()).await;
        }
        info!("token written to {}", self.path.display());
    }

    async fn write(&self, client: &Client, token: &str) -> Result<bool, Error> {
        let mut contents = token.as_bytes().to_vec();
        if let Some(ttl) = self.wrap_ttl {
            let logical = client.logical().with_wrap_ttl(&ttl.as_secs().max(1).to_string())?;
            let body = json!({"token": token});
            let response = logical.call(Operation::Write, "sys/wrapping/wrap", Some(&body)).await?;
            contents = response.wrap_info.ok_or(Error("the token was not wrapped".into()))?.into();
        }
        if let Some(encryption) = &self.encryption {
            contents = encryption.apply(contents)?.to_string().into();
        }
        files::write(&self.path, &contents, self.attributes)
            .map_err(Error::file("write", &self.path))
    }
}

impl Encryption {
    fn parse(block: &mut Block) -> Result<Self, Error> {
        block.choice("dh_type", &[("curve25519", ())])?;
        let variable = block
            .parsed("aad_env_var", "a variable that is set", |name| std::env::var(name).ok())?;
        Ok(Self {
            public_key_file: block.required("dh_path")?.into(),
            public_key: Default::default(),
            derive_key: block.flag("derive_key", false)?,
            aad: variable.or(block.text("aad")?).unwrap_or_default(),
        })
    }

    fn apply(&self, payload: Vec<u8>) -> Result<Value, Error> {
        let invalid = || Error(format!("dh_path must hold JSON with a valid {PUBLIC_KEY}"));
        let key = match self.public_key.get() {
            Some(key) => key.clone(),
            None => {
                let text = files::read_text(&self.public_key_file)?;
                let file: Value = serde_json::from_str(&text).map_err(|_| invalid())?;
                let key = file[PUBLIC_KEY].as_str().ok_or_else(invalid)?;
                BASE64.decode(key.as_bytes()).map_err(|_| invalid())?
            }
        };
        let envelope = self.seal(&key, payload).map_err(|_| invalid())?;
        self.public_key.get_or_init(|| key);
        Ok(envelope)
    }

    /// AES-256-GCM under `s = X25519(ephemeral, theirs)` (RFC 7748). With `derive_key`, the key is
    /// `HKDF-SHA256(s, salt = lesser public key, info = greater public key)` (RFC 5869).
    fn seal(&self, theirs: &[u8], mut payload: Vec<u8>) -> Result<Value, Unspecified> {
        let private = agreement::PrivateKey::generate(&agreement::X25519)?;
        let public = private.compute_public_key()?;
        let ours: &[u8] = public.as_ref();
        let peer = agreement::UnparsedPublicKey::new(&agreement::X25519, theirs);
        let mut key = agreement::agree(&private, peer, Unspecified, |secret| Ok(secret.to_vec()))?;
        if self.derive_key {
            let extracted = hkdf::Salt::new(hkdf::HKDF_SHA256, ours.min(theirs)).extract(&key);
            extracted.expand(&[ours.max(theirs)], hkdf::HKDF_SHA256)?.fill(&mut key)?;
        }
        let nonce = aead::RandomizedNonceKey::new(&aead::AES_256_GCM, &key)?
            .seal_in_place_append_tag(aead::Aad::from(&self.aad), &mut payload)?;
        Ok(json!({
            PUBLIC_KEY: BASE64.encode(ours),
            "nonce": BASE64.encode(nonce.as_ref()),
            "encrypted_payload": BASE64.encode(&payload),
        }))
    }
}

const PUBLIC_KEY: &str = "curve25519_public_key";
