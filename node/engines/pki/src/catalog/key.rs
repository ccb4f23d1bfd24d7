//! The key of a CA: a private key in the mount, or a managed key on a device.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use conclave_mount::internal::managed_keys::{self, Binding, BoundKey, SigningKey};
use conclave_mount::{Context, EngineError, ErrorCode, Storage};
use conclave_x509::{KeyType, PrivateKey, PublicKey};

use super::record::{PrivateKeyRecord, key_row};
use super::{CatalogRecord, ROW};
use crate::error::{Cause, Result};

/// A parsed key row. Only [`open`](Self::open) needs a managed key's registration.
#[expect(clippy::large_enum_variant, reason = "it is parsed once, and then shared")]
pub(crate) enum CaKey {
    Software(Arc<PrivateKey>),
    Managed {
        binding: Binding,
        public_key: PublicKey,
        key_type: KeyType,
        /// The requests without a token that wait for the device on this node.
        anonymous: AtomicUsize,
    },
}

impl CaKey {
    pub(crate) fn load(cx: &mut Context<'_>, id: &str) -> Result<Arc<Self>> {
        let parse = |mut record: PrivateKeyRecord| match record.managed.take() {
            Some(binding) => Self::managed(binding),
            None => Ok(Self::Software(PrivateKey::from_der(&record.pkcs8).internal()?.into())),
        };
        let key = cx.cached(&key_row(id), parse)?;
        key.ok_or_else(|| EngineError::internal("pki: a key is missing"))
    }

    pub(crate) fn managed(binding: Binding) -> Result<Self> {
        let (public_key, key_type) = binding.signing_key()?;
        Ok(Self::Managed { binding, public_key, key_type, anonymous: AtomicUsize::new(0) })
    }

    pub(crate) fn public_key(&self) -> &PublicKey {
        match self {
            Self::Software(key) => key.public_key(),
            Self::Managed { public_key, .. } => public_key,
        }
    }

    pub(crate) fn key_type(&self) -> KeyType {
        match self {
            Self::Software(key) => key.key_type(),
            Self::Managed { key_type, .. } => *key_type,
        }
    }

    pub(crate) fn private_key(&self) -> Option<&PrivateKey> {
        let Self::Software(key) = self else { return None };
        Some(key)
    }

    pub(crate) fn binding(&self) -> Option<&Binding> {
        let Self::Managed { binding, .. } = self else { return None };
        Some(binding)
    }

    pub(crate) fn open(&self, cx: &mut Context<'_>) -> Result<SigningKey> {
        match self {
            Self::Software(key) => Ok(SigningKey::software(key.clone())),
            Self::Managed { binding, .. } => SigningKey::managed(managed_keys::open(cx, binding)?),
        }
    }

    /// Awaits `signing` for a caller without a token. Such callers cannot take up the device, and do
    /// not learn why it fails, because the cause can name hosts and accounts.
    pub(crate) async fn for_anonymous<T>(
        &self,
        signing: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let Self::Managed { anonymous, .. } = self else { return signing.await };
        let (earlier, _waiting) = (anonymous.fetch_add(1, Ordering::Relaxed), Waiting(anonymous));
        let signed = if earlier < ANONYMOUS_MAX { Some(signing.await) } else { None };
        let advice = match signed {
            Some(Err(EngineError { code: ErrorCode::Unavailable, .. })) => "`conclave doctor`",
            Some(Err(error)) if error.code != ErrorCode::Internal => "issuing with a token",
            Some(outcome) => return outcome,
            None => return Err(EngineError::new(ErrorCode::Unavailable, BUSY)),
        };
        let message = format!("the CA's managed key is unavailable; {advice} shows the cause");
        Err(EngineError::new(ErrorCode::Unavailable, message))
    }
}

struct Waiting<'a>(&'a AtomicUsize);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The mount's keys that are on a device.
pub(crate) fn bound_keys(storage: &mut dyn Storage) -> Result<Vec<BoundKey>> {
    let (catalog, mut bound) =
        (storage.load::<CatalogRecord>(ROW)?.unwrap_or_default(), Vec::new());
    for key in catalog.keys.iter().filter(|key| key.is_managed) {
        let record = storage.load::<PrivateKeyRecord>(&key_row(&key.id))?;
        let binding = record.and_then(|mut record| record.managed.take());
        bound.extend(binding.map(|binding| BoundKey { object: key.path(), binding }));
    }
    Ok(bound)
}

/// A quarter of the calls that may wait for one key.
const ANONYMOUS_MAX: usize = 64;
const BUSY: &str = "the CA's managed key is unavailable, because too many requests wait for it";
