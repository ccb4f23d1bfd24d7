//! The generated keys that have no alias yet. AWS bills each key, so the next attempt names such a key
//! instead of generating another. That attempt may use a new client.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};

use conclave_signer::internal::DeviceSettings;
use conclave_x509::Hash;

/// The ID of the key that the clients with the same settings have left without an alias.
pub(super) type Unnamed = Arc<futures::lock::Mutex<Option<String>>>;

/// By the digest of the settings, oldest first.
#[derive(Default)]
pub(crate) struct UnnamedKeys(Mutex<VecDeque<(Vec<u8>, Unnamed)>>);

impl UnnamedKeys {
    pub(super) fn of(&self, settings: &DeviceSettings<'_>) -> Unnamed {
        let DeviceSettings { namespace_id, name, fields, .. } = settings;
        let text = zeroize::Zeroizing::new(format!("{namespace_id:?}{name:?}{fields:?}"));
        let digest = Hash::Sha256.digest(text.as_bytes());
        let mut keys = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, unnamed)) = keys.iter().find(|(known, _)| *known == digest) {
            return unnamed.clone();
        }
        keys.retain(|(_, it)| {
            Arc::strong_count(it) > 1 || it.try_lock().is_some_and(|id| id.is_some())
        });
        if keys.len() == KEYS_MAX {
            keys.pop_front();
        }
        let unnamed = Unnamed::default();
        keys.push_back((digest, unnamed.clone()));
        unnamed
    }
}

const KEYS_MAX: usize = 1024;
