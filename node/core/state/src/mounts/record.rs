//! The stored settings of a mount.

use std::collections::BTreeMap;

use conclave_barrier::MountId;
use conclave_mount::{Engine, MountView, catalog};
use conclave_ports::Ports;
use prost::Message;

use super::lockout::LockoutSettings;
use super::{AUTH_PREFIX, CUBBYHOLE_ID};
use crate::{Error, Settings};

/// A mounted secrets engine or auth method, with its settings.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct MountRecord {
    /// The mount path with a trailing slash.
    #[prost(string, tag = "1")]
    pub path: String,
    /// The engine type, such as `kv`.
    #[prost(string, tag = "2")]
    pub kind: String,
    /// The storage prefix of its rows: 16 bytes, never reused.
    #[prost(bytes = "vec", tag = "3")]
    pub id: Vec<u8>,
    /// A public identifier that survives a remount.
    #[prost(string, tag = "4")]
    pub accessor: String,
    /// A human-readable description.
    #[prost(string, tag = "5")]
    pub description: String,
    /// Engine options, such as the `version` of a KV mount.
    #[prost(btree_map = "string, string", tag = "6")]
    pub options: BTreeMap<String, String>,
    /// The default lease TTL; 0 selects the system setting.
    #[prost(uint64, tag = "7")]
    pub default_lease_ttl_ms: u64,
    /// The maximum lease TTL; 0 selects the system setting.
    #[prost(uint64, tag = "8")]
    pub max_lease_ttl_ms: u64,
    /// `unauth` lists the mount to anonymous callers; otherwise empty or `hidden`.
    #[prost(string, tag = "9")]
    pub listing_visibility: String,
    /// Request fields that audit logs show unhashed.
    #[prost(string, repeated, tag = "10")]
    pub audit_non_hmac_request_keys: Vec<String>,
    /// Response fields that audit logs show unhashed.
    #[prost(string, repeated, tag = "11")]
    pub audit_non_hmac_response_keys: Vec<String>,
    /// The request headers that a plugin receives.
    #[prost(string, repeated, tag = "12")]
    pub passthrough_request_headers: Vec<String>,
    /// The response headers that a plugin may set.
    #[prost(string, repeated, tag = "13")]
    pub allowed_response_headers: Vec<String>,
    /// Only reported back to clients: every mount is replicated.
    #[prost(bool, tag = "14")]
    pub local: bool,
    /// Only reported back to clients: every value is encrypted.
    #[prost(bool, tag = "15")]
    pub seal_wrap: bool,
    /// The token type of logins. If empty, the auth method decides.
    #[prost(string, tag = "16")]
    pub token_type: String,
    /// User lockout tuning.
    #[prost(message, optional, tag = "17")]
    pub lock_out: Option<LockoutSettings>,
    /// Whether its data is being converted to a new engine version. It serves no requests
    /// meanwhile.
    #[prost(bool, tag = "18")]
    pub upgrading: bool,
    /// The hash of the parent record of an auth mount's tokens. Deleting it revokes them all.
    #[prost(bytes = "vec", tag = "19")]
    pub token_parent: Vec<u8>,
    /// Only reported back to clients: caches are never stale.
    #[prost(bool, tag = "20")]
    pub force_no_cache: bool,
    /// Whether it was enabled as [`GENERIC`]. Reporting another type would make tools recreate it.
    #[prost(bool, tag = "21")]
    pub is_generic: bool,
}

/// The legacy type name of KV, and the only [`Engine::former_kind`] that a mount can record.
pub const GENERIC: &str = "generic";

impl MountRecord {
    /// The `type` that the API reports.
    pub fn shown_kind(&self) -> &str {
        if self.is_generic { GENERIC } else { self.type_name() }
    }

    /// The name of its engine or external plugin.
    pub fn type_name(&self) -> &str {
        self.plugin().map_or(self.kind.as_str(), |(name, _)| name)
    }

    /// The name and configured version of the external plugin that serves it.
    pub fn plugin(&self) -> Option<(&str, &str)> {
        (self.kind == catalog::MOUNT_KIND).then(|| catalog::reference(&self.options))
    }

    /// Whether it exists in every cluster and cannot be moved or disabled.
    pub fn is_built_in(&self) -> bool {
        self.id == CUBBYHOLE_ID
    }

    /// Whether it is an auth mount.
    pub fn is_auth(&self) -> bool {
        self.path.starts_with(AUTH_PREFIX)
    }

    /// Limits the size of fields, because all mounts share one row.
    pub fn check_sizes(&self) -> Result<(), Error> {
        let list = |texts: &[String]| -> usize { texts.iter().map(String::len).sum() };
        let options: usize =
            self.options.iter().map(|(name, value)| name.len() + value.len()).sum();
        let fields = [
            ("description", self.description.len()),
            ("options", options),
            ("audit_non_hmac_request_keys", list(&self.audit_non_hmac_request_keys)),
            ("audit_non_hmac_response_keys", list(&self.audit_non_hmac_response_keys)),
            ("passthrough_request_headers", list(&self.passthrough_request_headers)),
            ("allowed_response_headers", list(&self.allowed_response_headers)),
        ];
        match fields.into_iter().find(|(_, bytes)| *bytes > FIELD_BYTES_MAX) {
            Some((field, bytes)) => Err(Error::invalid(format!(
                "'{field}' of the mount has {bytes} bytes, the limit is {FIELD_BYTES_MAX}; shorten it"
            ))),
            None => Ok(()),
        }
    }

    /// The option `version`, or the engine's default. `None` if the engine has no versions.
    pub fn version(&self, engine: &dyn Engine) -> Option<&str> {
        let default = *engine.versions().first()?;
        Some(self.options.get("version").map_or(default, String::as_str))
    }

    /// The settings that its engine can see.
    pub fn view(&self, settings: &Settings) -> MountView {
        MountView {
            path: self.path.clone(),
            accessor: self.accessor.clone(),
            options: self.options.clone(),
            default_lease_ttl_ms: self.default_ttl_ms(settings),
            max_lease_ttl_ms: self.max_ttl_ms(settings),
        }
    }

    /// The default TTL of its leases and tokens.
    pub fn default_ttl_ms(&self, settings: &Settings) -> u64 {
        or(self.default_lease_ttl_ms, settings.default_ttl_ms()).min(self.max_ttl_ms(settings))
    }

    /// The maximum TTL of its leases and tokens.
    pub fn max_ttl_ms(&self, settings: &Settings) -> u64 {
        or(self.max_lease_ttl_ms, settings.max_ttl_ms())
    }

    /// The mount's storage ID. `MountTable::decode` has checked its length.
    pub fn id(&self) -> MountId {
        let id = self.id.as_slice().try_into().expect("a decoded mount's id has 16 bytes");
        MountId(id)
    }
}

pub(super) fn or(own: u64, default: u64) -> u64 {
    if own == 0 { default } else { own }
}

impl MountRecord {
    /// Creates a record with a new ID and accessor, and an empty path.
    pub fn make(ports: &Ports, kind: &str, auth: bool) -> Self {
        let class = if auth { "auth_" } else { "" };
        Self {
            kind: kind.into(),
            id: ports.random::<16>().to_vec(),
            accessor: format!("{class}{kind}_{}", hex::encode(ports.random::<4>())),
            ..Self::default()
        }
    }
}

/// The size limit of each user-supplied field.
const FIELD_BYTES_MAX: usize = 2048;
