//! One automatic seal: a static key or a key service.
//!
//! A *recipient* is one copy of the root key in the seal record, wrapped with one seal's key.

use std::sync::Arc;
use std::time::Duration;

use conclave_barrier::{Recipient, RootKey, make_recipient};
use conclave_ports::Ports;

use crate::envelope::unwrap;
use crate::error::SealError;
use crate::key_service::{Ciphertext, KeyService, Plaintext};
use crate::static_key::{self, KeySource, read_key, secret_key};

/// A seal that needs no operator.
pub struct AutoSeal {
    /// The seal's name in error messages.
    pub name: String,
    /// A disabled seal only decrypts, until the cluster has migrated away from it.
    pub disabled: bool,
    /// Where the seal's key is kept.
    pub backend: Backend,
}

/// Where the key of an [`AutoSeal`] is.
pub enum Backend {
    /// A static key on the node.
    Static(KeySource),
    /// A key service, with its seal type, such as `awskms`.
    Service(&'static str, Arc<dyn KeyService>),
}

impl AutoSeal {
    pub(crate) fn kind(&self) -> &'static str {
        match self.backend {
            Backend::Static(_) => static_key::KIND,
            Backend::Service(kind, _) => kind,
        }
    }

    pub(crate) async fn encrypt(
        &self,
        part: &RootKey,
        ports: &Ports,
    ) -> Result<Ciphertext, SealError> {
        match &self.backend {
            Backend::Static(source) => {
                let key = static_key::recipient(read_key(source)?);
                let wrapped = make_recipient(part, &NO_CLUSTER, &key, &*ports.rng).wrapped_root_key;
                Ok(Ciphertext { key_id: String::new(), bytes: wrapped.into() })
            }
            Backend::Service(_, service) => {
                self.call(ports, service.encrypt(part.danger_expose())).await
            }
        }
    }

    /// Decrypts this seal's part of a seal key. `None` if the part was modified or has another key.
    pub(crate) async fn decrypt(
        &self,
        part: &Ciphertext,
        ports: &Ports,
    ) -> Result<Option<RootKey>, SealError> {
        let Backend::Service(_, service) = &self.backend else {
            let (kind, wrapped_root_key) = (static_key::KIND.to_owned(), part.bytes.clone().into());
            let recipient = Recipient { kind, shares: 1, threshold: 1, wrapped_root_key };
            return self.unwrap_static(&recipient, NO_CLUSTER);
        };
        let plaintext = self.call(ports, service.decrypt(part)).await?;
        Ok(plaintext.and_then(|bytes| secret_key(&bytes)).map(RootKey::new))
    }

    pub(crate) async fn decrypt_foreign(
        &self,
        ciphertext: &Ciphertext,
        ports: &Ports,
    ) -> Result<Option<Plaintext>, SealError> {
        match &self.backend {
            Backend::Static(source) => static_key::decrypt_foreign(source, &ciphertext.bytes),
            Backend::Service(_, service) => {
                self.call(ports, service.decrypt_foreign(ciphertext)).await
            }
        }
    }

    /// Decrypts a recipient whose seal key is the static key itself.
    pub(crate) fn unwrap_static(
        &self,
        recipient: &Recipient,
        cluster_id: [u8; 16],
    ) -> Result<Option<RootKey>, SealError> {
        let Backend::Static(source) = &self.backend else { return Ok(None) };
        Ok(unwrap(recipient.clone(), cluster_id, &read_key(source)?))
    }

    pub(crate) fn error(&self, why: &str) -> SealError {
        SealError::Provider(format!("seal \"{}\": {why}", self.name))
    }

    async fn call<T>(
        &self,
        ports: &Ports,
        call: impl Future<Output = Result<T, String>>,
    ) -> Result<T, SealError> {
        let timed_out = |_| Err(format!("timed out after {} s", CALL_TIME_MAX.as_secs()));
        let outcome = ports.within(CALL_TIME_MAX, call).await.unwrap_or_else(timed_out);
        outcome.map_err(|why| self.error(&why))
    }
}

/// A part needs no cluster ID: the root key's own encryption binds the envelope to its cluster.
const NO_CLUSTER: [u8; 16] = [0; 16];
const CALL_TIME_MAX: Duration = Duration::from_secs(20);
