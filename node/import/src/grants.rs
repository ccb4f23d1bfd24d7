//! What the imports of tokens and leases share with each other, and with those of mounts.

use std::collections::BTreeMap;

use bytes::Bytes;
use conclave_kernel::{rows, tokens};
use conclave_mount::Caller;
use serde_json::Value;

use crate::{Fields, Mount, Namespace, Result};

/// A lease on a secret. Every mount has been imported by the time that it is translated.
pub(crate) struct Lease<'a> {
    /// Vault's whole record.
    pub(crate) record: &'a Fields,
    /// The engine's `secret.internal_data`.
    pub(crate) internal: &'a Fields,
    pub(crate) issued_ms: u64,
    pub(crate) expires_ms: u64,
    /// The hash of the service token that requested it, if that token was imported.
    pub(crate) token: Option<[u8; 32]>,
}

impl Lease<'_> {
    /// The token that requested the lease, as an engine identifies it. All fields are empty if the
    /// token was not imported.
    pub(crate) fn caller(&self, mount: &Mount) -> Result<Caller> {
        let Some(hash) = self.token else { return Ok(Caller::default()) };
        let token = mount.namespace.transact(move |_, tx, _| tokens::load(tx, &hash))?;
        let tokens::TokenRecord { accessor, entity_id, .. } = token.unwrap_or_default();
        Ok(Caller { token_id: rows::encode(&hash), accessor, entity_id, ..Caller::default() })
    }
}

/// The login that created a token.
pub(crate) struct Login<'a> {
    /// The `auth` of the token's lease.
    pub(crate) auth: &'a Fields,
    /// The auth method's `auth.internal_data`.
    pub(crate) internal: &'a Fields,
    /// The token's metadata, which the renewal hook reads.
    pub(crate) metadata: &'a mut BTreeMap<String, String>,
    /// What the login handler would have passed to `Context::keep_with_token`. It starts empty.
    pub(crate) private: Bytes,
}

impl Login<'_> {
    /// Copies the role's name from the internal data to the metadata, where old tokens lack it or
    /// have it in mixed case. Both use the same key.
    pub(crate) fn keep_role(&mut self, key: &str) -> Result {
        let role = self.internal.text(key)?.to_lowercase();
        if !role.is_empty() {
            self.metadata.insert(key.into(), role);
        }
        Ok(())
    }
}

/// What became of each token, by the hash of its ID.
pub(crate) type Outcomes = BTreeMap<[u8; 32], Outcome>;

/// What became of a token.
#[derive(Clone, Copy, Default)]
pub(crate) enum Outcome {
    Imported {
        created_ms: u64,
        ancestors: usize,
    },
    /// It or an ancestor has expired, or is being revoked.
    Ended,
    /// It may be valid in Vault, but it was reported instead of imported.
    #[default]
    LeftOut,
}

/// The imported mounts, by the paths of their namespace and their own.
pub(crate) struct Mounts<'a>(BTreeMap<&'a str, BTreeMap<&'a str, &'a Mount>>);

impl<'a> Mounts<'a> {
    pub(crate) fn new(mounts: &'a [Mount]) -> Self {
        let mut all = BTreeMap::<_, BTreeMap<_, _>>::new();
        for mount in mounts {
            all.entry(mount.namespace.path.as_str())
                .or_default()
                .insert(&*mount.record.path, mount);
        }
        Self(all)
    }

    /// The mount that serves a path of a namespace.
    pub(crate) fn find(&self, namespace: &Namespace, path: &str) -> Option<&'a Mount> {
        let mounts = self.0.get(namespace.path.as_str())?;
        path.match_indices('/').find_map(|(end, _)| mounts.get(&path[..=end]).copied())
    }
}

/// The `token_type` of a role. Vault stores a number, and stored the name before version 1.2.
pub(crate) fn token_type(role: &Fields) -> Result<&'static str> {
    const NAMES: [&str; 5] = ["default", "service", "batch", "default-service", "default-batch"];
    let found = match role.get::<Value>("token_type")? {
        Value::Number(number) => number.as_u64().and_then(|index| NAMES.get(index as usize)),
        Value::String(name) if !name.is_empty() => NAMES.iter().find(|known| **known == name),
        Value::String(_) | Value::Null => NAMES.first(),
        _ => None,
    };
    // The handler refuses this name, which closes the role.
    Ok(found.copied().unwrap_or("unknown"))
}
