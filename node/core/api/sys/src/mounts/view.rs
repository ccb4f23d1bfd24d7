//! Response bodies for mounts.

use std::collections::BTreeMap;

use conclave_barrier::Transaction;
use conclave_catalog::binding;
use conclave_kernel::ids::format_uuid;
use conclave_kernel::mounts::{LockoutSettings, MountRecord};
use conclave_kernel::{Error, Settings};
use serde::Serialize;

use super::extras::{Extras, ExtrasTable};

#[derive(Serialize)]
pub(super) struct MountView<'a> {
    accessor: &'a str,
    config: ConfigView<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    deprecation_status: Option<&'a str>,
    description: &'a str,
    external_entropy_access: bool,
    local: bool,
    /// `null` if empty, as older clients expect.
    options: Option<Options<'a>>,
    plugin_version: &'a str,
    running_plugin_version: String,
    running_sha256: String,
    seal_wrap: bool,
    #[serde(rename = "type")]
    kind: &'a str,
    uuid: String,
}

/// 0 means the default.
#[derive(Serialize)]
struct ConfigView<'a> {
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    allowed_response_headers: &'a [String],
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    audit_non_hmac_request_keys: &'a [String],
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    audit_non_hmac_response_keys: &'a [String],
    default_lease_ttl: u64,
    force_no_cache: bool,
    #[serde(skip_serializing_if = "str::is_empty")]
    listing_visibility: &'a str,
    max_lease_ttl: u64,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    passthrough_request_headers: &'a [String],
    #[serde(skip_serializing_if = "Option::is_none")]
    token_type: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    user_lockout_config: Option<LockoutView>,
    #[serde(flatten)]
    extras: ExtrasView,
}

#[derive(Serialize)]
pub(super) struct ExtrasView {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    allowed_managed_keys: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    delegated_auth_accessors: Vec<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    identity_token_key: String,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    trim_request_trailing_slashes: bool,
}

impl From<Extras> for ExtrasView {
    fn from(extras: Extras) -> Self {
        Self {
            allowed_managed_keys: extras.allowed_managed_keys,
            delegated_auth_accessors: extras.delegated_auth_accessors,
            identity_token_key: extras.identity_token_key,
            trim_request_trailing_slashes: extras.trim_request_trailing_slashes,
        }
    }
}

/// Durations are in seconds.
#[derive(Serialize)]
pub(super) struct LockoutView {
    user_lockout_counter_reset_duration: u64,
    user_lockout_disable: bool,
    user_lockout_duration: u64,
    user_lockout_threshold: u64,
}

impl LockoutView {
    pub(super) fn new(own: &LockoutSettings) -> Self {
        Self {
            user_lockout_counter_reset_duration: own.counter_reset_ms() / 1000,
            user_lockout_disable: own.disabled,
            user_lockout_duration: own.duration_ms() / 1000,
            user_lockout_threshold: own.threshold(),
        }
    }
}

impl<'a> MountView<'a> {
    pub(super) fn new(
        tx: &mut Transaction,
        mount: &'a MountRecord,
        extras: &ExtrasTable,
    ) -> Result<Self, Error> {
        let is_built_in = mount.plugin().is_none();
        let program = binding::program(tx, mount)?.unwrap_or_default();
        let running = if is_built_in { env!("CARGO_PKG_VERSION") } else { &program.version };
        let extras = extras.of(&mount.accessor);
        let external_entropy_access = extras.external_entropy_access;
        let kind = if mount.token_type.is_empty() { "default-service" } else { &mount.token_type };
        Ok(Self {
            accessor: &mount.accessor,
            config: ConfigView {
                allowed_response_headers: &mount.allowed_response_headers,
                audit_non_hmac_request_keys: &mount.audit_non_hmac_request_keys,
                audit_non_hmac_response_keys: &mount.audit_non_hmac_response_keys,
                default_lease_ttl: mount.default_lease_ttl_ms / 1000,
                force_no_cache: mount.force_no_cache,
                listing_visibility: &mount.listing_visibility,
                max_lease_ttl: mount.max_lease_ttl_ms / 1000,
                passthrough_request_headers: &mount.passthrough_request_headers,
                token_type: mount.is_auth().then_some(kind),
                user_lockout_config: mount.lock_out.as_ref().map(LockoutView::new),
                extras: extras.into(),
            },
            deprecation_status: is_built_in.then_some("supported"),
            description: &mount.description,
            external_entropy_access,
            local: mount.local,
            options: options(mount),
            plugin_version: mount.plugin().unwrap_or_default().1,
            running_plugin_version: running.to_owned(),
            running_sha256: hex::encode(&program.sha256),
            seal_wrap: mount.seal_wrap,
            kind: mount.shown_kind(),
            uuid: format_uuid(&mount.id().0),
        })
    }

    /// Shows the effective lease TTLs instead of 0, and only the settings in the mount table.
    pub(super) fn effective(
        tx: &mut Transaction,
        mount: &'a MountRecord,
        settings: &Settings,
    ) -> Result<Self, Error> {
        let mut view = Self::new(tx, mount, &ExtrasTable::default())?;
        view.config.default_lease_ttl = mount.default_ttl_ms(settings) / 1000;
        view.config.max_lease_ttl = mount.max_ttl_ms(settings) / 1000;
        Ok(view)
    }
}

/// The fields shown to unauthenticated callers.
#[derive(Serialize)]
pub(super) struct BriefView<'a> {
    description: &'a str,
    options: Option<Options<'a>>,
    #[serde(rename = "type")]
    kind: &'a str,
}

impl<'a> BriefView<'a> {
    pub(super) fn new(mount: &'a MountRecord) -> Self {
        let options = options(mount);
        Self { description: &mount.description, options, kind: mount.shown_kind() }
    }
}

pub(super) type Options<'a> = BTreeMap<&'a String, &'a String>;

/// The options that clients have set; `None` if there are none.
pub(super) fn options(mount: &MountRecord) -> Option<Options<'_>> {
    let shown = mount.options.iter().filter(|(name, _)| !binding::is_reserved_option(mount, name));
    Some(Options::from_iter(shown)).filter(|options| !options.is_empty())
}
