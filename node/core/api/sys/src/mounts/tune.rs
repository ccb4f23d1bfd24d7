//! Reading and changing the settings of a mount.

use std::collections::BTreeMap;

use conclave_barrier::Transaction;
use conclave_catalog::binding;
use conclave_kernel::endpoint::Context;
use conclave_kernel::lockout::{DURATION_MS_MAX, THRESHOLD_MAX};
use conclave_kernel::mounts::{BuiltIn, LockoutSettings, MountRecord};
use conclave_kernel::{Error, Kernel, Response, cleanup};
use conclave_mount::Hint;
use conclave_mount::fields::{Boolean, DurationMs, Integer, Object, StringList, StringMap};
use conclave_mount::internal::Claim;
use schemars::JsonSchema;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use super::extras::{Extras, ExtrasTable};
use super::plugin::{self, Plugin};
use super::view::{self, ExtrasView, LockoutView, Options};
use super::{enclosing_path, listed_at};
use crate::managed_keys::KeyRecord;
use crate::no_effect;

/// Mount settings. Omitted fields are unchanged.
#[derive(Default, Deserialize, JsonSchema)]
pub(crate) struct Tuning {
    /// Default lease TTL, such as `1h`.
    #[serde(default, deserialize_with = "lease_ttl")]
    #[schemars(with = "Option<Value>")]
    #[schemars(transform = Hint::Essential(2))]
    default_lease_ttl: Option<DurationMs>,
    /// Maximum TTL of the mount's leases and tokens.
    #[serde(default, deserialize_with = "lease_ttl")]
    #[schemars(with = "Option<Value>")]
    #[schemars(transform = Hint::Essential(3))]
    max_lease_ttl: Option<DurationMs>,
    /// `unauth` lists the mount to unauthenticated callers; `hidden` does not.
    #[schemars(transform = Hint::OneOf(&["hidden", "unauth"]))]
    listing_visibility: Option<String>,
    /// Request fields that audit logs show unhashed.
    audit_non_hmac_request_keys: Option<StringList>,
    /// Response fields that audit logs show unhashed.
    audit_non_hmac_response_keys: Option<StringList>,
    /// Request headers that a plugin receives. Built-in types get those that they need.
    passthrough_request_headers: Option<StringList>,
    /// Response headers that a plugin may set. Built-in types set those that they need.
    allowed_response_headers: Option<StringList>,
    /// Token type for logins whose user or role does not specify one.
    #[schemars(transform = Hint::OneOf(&["default-service", "default-batch", "service", "batch"]))]
    token_type: Option<String>,
    /// User lockout settings.
    user_lockout_config: Option<Object<LockoutBody>>,
    /// Causes a warning: caches are never stale.
    force_no_cache: Option<Boolean>,
    /// The OIDC key that signs the mount's workload identity tokens. Defaults to `default`.
    identity_token_key: Option<String>,
    /// The names or UUIDs of the managed keys that the mount may use.
    allowed_managed_keys: Option<StringList>,
    /// Causes a warning: no engine delegates authentication.
    delegated_auth_accessors: Option<StringList>,
    /// Causes a warning: only the path of a list may end in a slash.
    trim_request_trailing_slashes: Option<Boolean>,
    #[serde(flatten)]
    pub(super) plugin: Plugin,
    /// A description.
    #[schemars(transform = Hint::Essential(1))]
    description: Option<String>,
    /// Options of this mount type, as strings by name.
    options: Option<StringMap>,
}

impl Tuning {
    /// Drops the fields that also exist outside `config`, where policies can constrain them.
    pub(super) fn of_config(self, mount: &MountRecord, warnings: &mut Vec<String>) -> Self {
        let describes = self.description.as_ref();
        let describes =
            describes.is_some_and(|text| !text.is_empty() && *text != mount.description);
        let mut options = self.options.iter().flat_map(|options| &options.0);
        let has_options = options.any(|(name, value)| mount.options.get(name) != Some(value));
        for (name, is_dropped) in [("description", describes), ("options", has_options)] {
            let warning = || format!("\"config.{name}\" was ignored; set it outside \"config\"");
            warnings.extend(is_dropped.then(warning));
        }
        Self { description: None, options: None, ..self }
    }

    /// Warns about settings that have no effect.
    pub(super) fn warnings(&self, kernel: &Kernel, mount: &MountRecord) -> Vec<String> {
        let has = |list: &Option<StringList>| list.as_ref().is_some_and(|list| !list.0.is_empty());
        let is_on = |flag: Option<Boolean>| flag == Some(Boolean(true));
        let enables_lockout =
            matches!(&self.user_lockout_config, Some(Object(body)) if body.enables_lockout());
        let locks = kernel.engines.of(mount).is_ok_and(|engine| engine.has_login_names());
        let is_unused = |headers| has(headers) && mount.plugin().is_none();
        let headers = "each engine has the headers that it needs";
        let mut warnings = no_effect([
            ("passthrough_request_headers", is_unused(&self.passthrough_request_headers), headers),
            ("allowed_response_headers", is_unused(&self.allowed_response_headers), headers),
            ("force_no_cache", is_on(self.force_no_cache), "caches are never stale"),
            (
                "allowed_managed_keys",
                has(&self.allowed_managed_keys) && !takes_managed_keys(kernel, mount),
                "only the PKI, SSH and transit engines use managed keys",
            ),
            (
                "delegated_auth_accessors",
                has(&self.delegated_auth_accessors),
                "no engine delegates authentication",
            ),
            (
                "trim_request_trailing_slashes",
                is_on(self.trim_request_trailing_slashes),
                "only the path of a list may end in a slash",
            ),
            (
                "user_lockout_config",
                enables_lockout && !locks,
                "this auth method has no lockout; use a rate limit quota",
            ),
        ]);
        warnings.extend(
            self.options.iter().flat_map(|options| unused_options(kernel, mount, &options.0)),
        );
        warnings.extend(self.plugin.warning(kernel, mount));
        warnings
    }

    /// Warns of the entries of `allowed_managed_keys` that match no key.
    pub(super) fn unknown_keys(
        &self,
        kernel: &Kernel,
        tx: &mut Transaction,
        mount: &MountRecord,
    ) -> Result<Option<String>, Error> {
        let Some(mut unknown) = self.managed_keys().filter(|_| takes_managed_keys(kernel, mount))
        else {
            return Ok(None);
        };
        let keys = KeyRecord::all(tx)?;
        unknown.retain(|entry| !keys.iter().any(|key| key.is_named(entry)));
        let text = "\"allowed_managed_keys\" has keys that are not registered yet";
        Ok((!unknown.is_empty()).then(|| format!("{text}: {}", unknown.join(", "))))
    }

    /// Vault's CLI sends `a,b` as one entry.
    fn managed_keys(&self) -> Option<Vec<String>> {
        let entries =
            self.allowed_managed_keys.as_ref()?.0.iter().flat_map(|entry| entry.split(','));
        Some(entries.map(str::trim).filter(|name| !name.is_empty()).map(String::from).collect())
    }

    pub(super) fn apply(
        self,
        kernel: &Kernel,
        mount: &mut MountRecord,
        extras: &mut Extras,
    ) -> Result<(), Error> {
        let managed_keys = self.managed_keys().map(StringList);
        let ms = |slot: &mut u64, requested: Option<DurationMs>| {
            if let Some(DurationMs(ms)) = requested {
                *slot = ms;
            }
        };
        let list = |slot: &mut Vec<String>, requested: Option<StringList>| {
            if let Some(StringList(texts)) = requested {
                *slot = texts;
            }
        };
        ms(&mut mount.default_lease_ttl_ms, self.default_lease_ttl);
        ms(&mut mount.max_lease_ttl_ms, self.max_lease_ttl);
        list(&mut mount.audit_non_hmac_request_keys, self.audit_non_hmac_request_keys);
        list(&mut mount.audit_non_hmac_response_keys, self.audit_non_hmac_response_keys);
        list(&mut mount.passthrough_request_headers, self.passthrough_request_headers);
        list(&mut mount.allowed_response_headers, self.allowed_response_headers);
        list(&mut extras.allowed_managed_keys, managed_keys);
        list(&mut extras.delegated_auth_accessors, self.delegated_auth_accessors);
        if let Some(Boolean(trims)) = self.trim_request_trailing_slashes {
            extras.trim_request_trailing_slashes = trims;
        }
        if let Some(key) = self.identity_token_key {
            extras.identity_token_key = key;
        }
        if let Some(visibility) = self.listing_visibility {
            mount.listing_visibility = check_visibility(visibility)?;
        }
        if let Some(kind) = self.token_type {
            mount.token_type = check_token_type(mount, kind)?;
        }
        if let Some(Object(body)) = self.user_lockout_config
            && body != LockoutBody::default()
        {
            mount.lock_out = Some(body.apply(mount)?);
        }
        if let Some(Boolean(requested)) = self.force_no_cache {
            mount.force_no_cache = requested;
        }
        if let Some(description) = self.description {
            mount.description = description;
        }
        if let Some(StringMap(options)) = self.options {
            set_options(kernel, mount, options)?;
        }
        let (default_ms, max_ms) = (mount.default_lease_ttl_ms, mount.max_lease_ttl_ms);
        if max_ms > 0 && default_ms > max_ms {
            return Err(Error::invalid("default_lease_ttl cannot exceed max_lease_ttl"));
        }
        Ok(())
    }
}

/// The warnings for the options that a KV mount does not read.
pub(super) fn unused_options(
    kernel: &Kernel,
    mount: &MountRecord,
    options: &BTreeMap<String, String>,
) -> Vec<String> {
    let is_unused = |(name, value): (&String, &String)| {
        !value.is_empty()
            && !["version", "list_filter", "max_age", "max_age_ignore"].contains(&name.as_str())
    };
    let has_unused = kernel.engines.facts(mount).stores_secrets && options.iter().any(is_unused);
    let warning = "KV reads only the options \"version\", \"list_filter\", \"max_age\" and \
                   \"max_age_ignore\"; the others have no effect";
    Vec::from_iter(has_unused.then(|| warning.to_owned()))
}

/// Vault's Go client sends an empty string for an omitted TTL, and `system` for the default.
fn lease_ttl<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<DurationMs>, D::Error> {
    match Option::<Value>::deserialize(deserializer)? {
        None => Ok(None),
        Some(Value::String(text)) if text.is_empty() => Ok(None),
        Some(Value::String(text)) if text == "system" => Ok(Some(DurationMs(0))),
        Some(value) => DurationMs::deserialize(value).map(Some).map_err(D::Error::custom),
    }
}

/// 0 means the default.
#[derive(Default, PartialEq, Deserialize, JsonSchema)]
struct LockoutBody {
    lockout_threshold: Option<Integer>,
    lockout_duration: Option<DurationMs>,
    lockout_counter_reset_duration: Option<DurationMs>,
    lockout_disable: Option<Boolean>,
}

impl LockoutBody {
    fn enables_lockout(&self) -> bool {
        match self.lockout_disable {
            Some(Boolean(disabled)) => !disabled,
            None => {
                self.lockout_threshold.is_some()
                    || self.lockout_duration.is_some()
                    || self.lockout_counter_reset_duration.is_some()
            }
        }
    }

    fn apply(self, mount: &MountRecord) -> Result<LockoutSettings, Error> {
        if !mount.is_auth() {
            return Err(Error::invalid("'user_lockout_config' can only be tuned on auth mounts"));
        }
        let mut tuned = mount.lock_out.unwrap_or_default();
        if let Some(Integer(threshold)) = self.lockout_threshold {
            tuned.threshold = threshold;
        }
        if let Some(DurationMs(ms)) = self.lockout_duration {
            tuned.duration_ms = ms;
        }
        if let Some(DurationMs(ms)) = self.lockout_counter_reset_duration {
            tuned.counter_reset_ms = ms;
        }
        if let Some(Boolean(disabled)) = self.lockout_disable {
            (tuned.disabled, tuned.enabled) = (disabled, !disabled);
        }
        if tuned.threshold > THRESHOLD_MAX {
            return Err(Error::invalid(format!(
                "'lockout_threshold' must be at most {THRESHOLD_MAX}; to turn lockout off, set \
                 'lockout_disable'"
            )));
        }
        if tuned.duration_ms.max(tuned.counter_reset_ms) > DURATION_MS_MAX {
            return Err(Error::invalid(format!(
                "a lockout may last at most {} days",
                DURATION_MS_MAX / (24 * 3600 * 1000)
            )));
        }
        Ok(tuned)
    }
}

fn check_visibility(visibility: String) -> Result<String, Error> {
    match visibility.as_str() {
        "" | "hidden" | "unauth" => Ok(visibility),
        _ => Err(Error::invalid("listing_visibility must be 'hidden' or 'unauth'")),
    }
}

fn check_token_type(mount: &MountRecord, kind: String) -> Result<String, Error> {
    if !mount.is_auth() && !kind.is_empty() {
        return Err(Error::invalid("'token_type' can only be modified on auth mounts"));
    }
    match kind.as_str() {
        "" | "default-service" | "default-batch" | "service" | "batch" => Ok(kind),
        _ => Err(Error::invalid("invalid value for 'token_type'")),
    }
}

/// Validates a KV mount's `max_age`, which the hygiene report reads.
pub(super) fn check_max_age(
    kernel: &Kernel,
    mount: &MountRecord,
    options: &BTreeMap<String, String>,
) -> Result<(), Error> {
    let max_age = options
        .get("max_age")
        .filter(|text| kernel.engines.facts(mount).stores_secrets && !text.is_empty());
    if max_age.is_some_and(|text| conclave_mount::parse_duration(text).is_none()) {
        return Err(Error::invalid("the option 'max_age' must be a duration such as 90d"));
    }
    Ok(())
}

/// An empty value removes an option. The version can only be upgraded.
fn set_options(
    kernel: &Kernel,
    mount: &mut MountRecord,
    mut options: BTreeMap<String, String>,
) -> Result<(), Error> {
    options.retain(|name, value| name != "version" || !value.is_empty());
    if let Ok(engine) = kernel.engines.of(mount)
        && let [oldest, .., newest] = engine.versions()
        && let Some(wanted) = options.get("version")
        && wanted != newest
        && mount.version(&**engine) != Some(wanted)
    {
        let kind = mount.kind.to_uppercase();
        return Err(Error::invalid(format!(
            "a {kind} mount can only be upgraded from version {oldest} to {newest}"
        )));
    }
    plugin::check_options(mount, &options)?;
    check_max_age(kernel, mount, &options)?;
    mount.options.extend(options);
    mount.options.retain(|_, value| !value.is_empty());
    Ok(())
}

fn takes_managed_keys(kernel: &Kernel, mount: &MountRecord) -> bool {
    let coverage = kernel.engines.of(mount).ok().and_then(|engine| engine.coverage());
    coverage.is_some_and(|coverage| matches!(coverage.managed_keys, Claim::Hook(_)))
}

pub(crate) async fn write(cx: &mut Context<'_>, tuning: Tuning) -> Result<Response, Error> {
    let table = cx.kernel.mounts.at(cx.tx)?;
    let path = enclosing_path(cx, &table)?;
    let mount = listed_at(&table, &path)?;
    let mut done = Response { warnings: tuning.warnings(cx.kernel, mount), ..Response::empty() };
    done.warnings.extend(tuning.unknown_keys(cx.kernel, cx.tx, mount)?);
    // An auth method is also tuned through `sys/mounts/auth/`.
    super::note_changed(cx, &path);
    let mut tuned = mount.clone();
    let mut extras = ExtrasTable::load(cx.tx)?.of(&mount.accessor);
    binding::tune(cx.tx, &mut tuned, tuning.plugin.version().unwrap_or_default())?;
    tuning.apply(cx.kernel, &mut tuned, &mut extras)?;
    tuned.check_sizes()?;
    extras.store(cx.tx, &mount.accessor)?;
    if path == BuiltIn::TOKEN.path {
        check_token_mount(&tuned)?;
        return table.tune_tokens(cx.tx, tuned).map(|()| done);
    }
    if mount.is_built_in() || table.get(&path).is_none() {
        return Err(Error::invalid(format!("{path:?} is built in and cannot be tuned")));
    }
    if tuned.plugin() != mount.plugin() {
        plugin::verify(cx, &tuned).await?;
    }
    let engine = cx.kernel.engines.of(mount);
    if engine.is_ok_and(|engine| tuned.version(&**engine) != mount.version(&**engine)) {
        tuned.upgrading = !cleanup::upgrade(cx.kernel, &tuned, 0, cx.call.now_ms, cx.tx)?;
    }
    table.rewrite(cx.tx, |mounts| {
        if let Some(slot) = mounts.iter_mut().find(|mount| mount.path == path) {
            *slot = tuned;
        }
    })?;
    Ok(done)
}

/// Refuses settings that would have no effect at `auth/token/`.
fn check_token_mount(tuned: &MountRecord) -> Result<(), Error> {
    let is_plain = matches!(tuned.token_type.as_str(), "" | "default-service")
        && tuned.lock_out.is_none()
        && tuned.audit_non_hmac_request_keys.is_empty()
        && tuned.audit_non_hmac_response_keys.is_empty();
    if !is_plain {
        return Err(Error::invalid(
            "'auth/token/' does not accept 'token_type', lockout or non-HMAC audit settings",
        ));
    }
    Ok(())
}

pub(crate) fn read(cx: &mut Context<'_>) -> Result<Response, Error> {
    let table = cx.kernel.mounts.at(cx.tx)?;
    let path = enclosing_path(cx, &table)?;
    // Clients match this message to detect a missing mount.
    let missing = |_| {
        Error::invalid(format!("cannot fetch sysview for path {path:?}; nothing is mounted there"))
    };
    let mount = listed_at(&table, &path).map_err(missing)?;
    let (settings, extras) = (&cx.kernel.settings, ExtrasTable::load(cx.tx)?.of(&mount.accessor));
    Response::json(&TuningView {
        external_entropy_access: extras.external_entropy_access,
        extras: extras.into(),
        allowed_response_headers: &mount.allowed_response_headers,
        audit_non_hmac_request_keys: &mount.audit_non_hmac_request_keys,
        audit_non_hmac_response_keys: &mount.audit_non_hmac_response_keys,
        default_lease_ttl: mount.default_ttl_ms(settings) / 1000,
        description: &mount.description,
        force_no_cache: mount.force_no_cache,
        listing_visibility: &mount.listing_visibility,
        max_lease_ttl: mount.max_ttl_ms(settings) / 1000,
        options: view::options(mount),
        plugin_version: mount.plugin().unwrap_or_default().1,
        passthrough_request_headers: &mount.passthrough_request_headers,
        token_type: mount.is_auth().then_some(match mount.token_type.as_str() {
            "" => "default-service",
            kind => kind,
        }),
        user_lockout: mount
            .lock_out
            .map(|_| LockoutView::new(&LockoutSettings::of(mount, settings))),
    })
}

#[derive(Serialize)]
struct TuningView<'a> {
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    allowed_response_headers: &'a [String],
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    audit_non_hmac_request_keys: &'a [String],
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    audit_non_hmac_response_keys: &'a [String],
    default_lease_ttl: u64,
    description: &'a str,
    force_no_cache: bool,
    #[serde(skip_serializing_if = "str::is_empty")]
    listing_visibility: &'a str,
    max_lease_ttl: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    options: Option<Options<'a>>,
    #[serde(skip_serializing_if = "str::is_empty")]
    plugin_version: &'a str,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    passthrough_request_headers: &'a [String],
    #[serde(skip_serializing_if = "Option::is_none")]
    token_type: Option<&'a str>,
    #[serde(flatten)]
    user_lockout: Option<LockoutView>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    external_entropy_access: bool,
    #[serde(flatten)]
    extras: ExtrasView,
}
