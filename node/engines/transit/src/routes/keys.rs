//! Creates, reads, configures, rotates, trims and deletes keys.

use std::time::Duration;

use conclave_mount::fields::DurationMs;
use conclave_mount::internal::managed_keys::Selector;
use conclave_mount::{Context, EngineError, Hint, Json, Reply, Response};
use schemars::JsonSchema;
use serde::Deserialize;

use super::view::{KeyView, describe};
use super::{existing, ignored, is_given, refuse_unsupported, set_fields};
use crate::key::undo_trim::{self, Trimmed};
use crate::key::{
    KeyRecord, Kind, Settings, VersionRecord, managed, material, numbering, store, trash,
};
use crate::text;

#[derive(Deserialize, JsonSchema)]
pub(crate) struct CreateRequest {
    /// `aes256-gcm96` (the default), `aes128-gcm96`, `chacha20-poly1305`, `hmac`, `ed25519`,
    /// `ecdsa-p256`, `ecdsa-p384`, `ecdsa-p521`, `rsa-2048`, `rsa-3072`, `rsa-4096`, `ml-dsa` or
    /// `managed_key`.
    #[serde(rename = "type")]
    #[schemars(transform = Hint::Essential(1))]
    #[schemars(transform = Hint::OneOf(&[
        "aes256-gcm96", "aes128-gcm96", "chacha20-poly1305", "hmac", "ed25519", "ecdsa-p256",
        "ecdsa-p384", "ecdsa-p521", "rsa-2048", "rsa-3072", "rsa-4096", "ml-dsa",
        "managed_key",
    ]))]
    kind: Option<String>,
    /// For `ml-dsa`: `44`, `65` or `87`.
    #[schemars(transform = Hint::OneOf(&["44", "65", "87"]))]
    parameter_set: Option<String>,
    /// For `hmac`: the key size, from 32 to 512 bytes.
    key_size: Option<u64>,
    /// Derive a separate key for each request's `context`.
    derived: Option<bool>,
    /// Give equal plaintexts with equal contexts equal ciphertexts. Requires `derived`.
    convergent_encryption: Option<bool>,
    /// Allow exporting private keys. This cannot be turned off later.
    exportable: Option<bool>,
    /// Allow plaintext backups. This cannot be turned off later.
    allow_plaintext_backup: Option<bool>,
    /// The time between automatic rotations: at least `1h`, or 0 for none.
    auto_rotate_period: Option<DurationMs>,
    /// For a derived Ed25519 key: the base64 context whose public key to return.
    context: Option<String>,
    /// Must be empty: hybrid keys are not supported.
    hybrid_key_type_ec: Option<String>,
    /// Must be empty: hybrid keys are not supported.
    hybrid_key_type_pqc: Option<String>,
    #[serde(flatten)]
    managed: ManagedKey,
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct ManagedKey {
    /// For a key on a device: the name of the managed key that the new version uses.
    managed_key_name: Option<String>,
    /// The UUID of that managed key, instead of its name.
    managed_key_id: Option<String>,
}

impl ManagedKey {
    /// The managed key that the request names. `is_required` says that it must name one.
    fn selector(&self, is_required: bool) -> Result<Option<Selector<'_>>, EngineError> {
        let (name, id) = (self.managed_key_name.as_deref(), self.managed_key_id.as_deref());
        if is_required { Selector::required(name, id).map(Some) } else { Selector::of(name, id) }
    }

    /// The field that names another managed key than the version's.
    fn differences(&self, version: &VersionRecord) -> impl Iterator<Item = &'static str> + use<> {
        let differs = |given: &Option<String>, own: Option<&String>| {
            is_given(given.as_deref()) && given.as_ref() != own
        };
        set_fields([
            (
                "managed_key_name",
                differs(&self.managed_key_name, version.binding().map(|it| &it.name)),
            ),
            ("managed_key_id", differs(&self.managed_key_id, version.binding().map(|it| &it.id))),
        ])
    }
}

/// Creating a key that exists changes nothing, and warns of each setting that differs.
pub(crate) async fn create(
    mut cx: Context<'_>,
    body: CreateRequest,
) -> Result<Reply<KeyView>, EngineError> {
    let kind =
        Kind::parse(body.kind.as_deref(), body.parameter_set.as_deref().unwrap_or_default())?;
    let selector = body.managed.selector(kind == Kind::Managed)?;
    if selector.is_some()
        && !matches!(kind, Kind::Managed | Kind::Rsa(_) | Kind::Ecdsa(_) | Kind::Ed25519)
    {
        return Err(EngineError::invalid(NEEDS_MANAGED_TYPE));
    }
    refuse_unsupported([
        ("hybrid_key_type_ec", is_given(body.hybrid_key_type_ec.as_deref())),
        ("hybrid_key_type_pqc", is_given(body.hybrid_key_type_pqc.as_deref())),
    ])?;
    let context = text::decode("context", body.context.as_deref())?;
    let (derived, convergent) =
        (body.derived == Some(true), body.convergent_encryption == Some(true));
    let settings = Settings {
        key_size: body.key_size.unwrap_or(0),
        exportable: body.exportable == Some(true),
        allow_plaintext_backup: body.allow_plaintext_backup == Some(true),
        auto_rotate_period_ms: body.auto_rotate_period.map_or(0, |period| period.0),
        shows_version_type: selector.is_some() && kind != Kind::Managed,
        ..Settings::new(if selector.is_some() { Kind::Managed } else { kind }, derived, convergent)?
    };
    settings.check(1)?;
    if settings.key_size != 0 && kind != Kind::Hmac {
        let message = format!("key_size is not valid for algorithm {}", kind.name());
        return Err(EngineError::invalid(message));
    }
    let name = cx.param("name");
    let (key, new) = match store::load(&mut cx, name)? {
        Some(key) => (key, None),
        None => generate(&mut cx, settings, selector.map(|it| (it, kind))).await?,
    };
    let Json(view) = describe(&mut cx, &key, &context)?;
    let differing = body.differences(kind, &key).chain(body.managed.differences(&key.latest));
    let differing = differing.map(|field| ignored(field, EXISTS));
    let unused = unused_parameter_set(kind, body.parameter_set.as_deref());
    let reads_context = key.settings.derived && key.settings.kind()? == Kind::Ed25519;
    let unread = (!context.is_empty() && !reads_context)
        .then(|| ignored("context", "only derived Ed25519 keys have a public key for a context"));
    Ok(Reply::new(&view)?.with_warnings(differing.chain(unused).chain(unread).chain(new)))
}

impl CreateRequest {
    fn differences(
        &self,
        kind: Kind,
        key: &KeyRecord,
    ) -> impl Iterator<Item = &'static str> + use<> {
        let (is_shown, key) = (key.shown_kind().is_ok_and(|shown| shown == kind), &key.settings);
        let differs = |given: Option<bool>, stored| given.is_some_and(|given| given != stored);
        let period = self.auto_rotate_period;
        set_fields([
            ("type", self.kind.is_some() && !is_shown),
            ("key_size", self.key_size.is_some_and(|size| size != 0 && size != key.key_size)),
            ("derived", differs(self.derived, key.derived)),
            ("convergent_encryption", differs(self.convergent_encryption, key.convergent)),
            ("exportable", differs(self.exportable, key.exportable)),
            (
                "allow_plaintext_backup",
                differs(self.allow_plaintext_backup, key.allow_plaintext_backup),
            ),
            ("auto_rotate_period", period.is_some_and(|ms| ms.0 != key.auto_rotate_period_ms)),
        ])
    }
}

pub(super) fn unused_parameter_set(kind: Kind, set: Option<&str>) -> Option<String> {
    (is_given(set) && kind.parameter_set().is_none())
        .then(|| ignored("parameter_set", "the key is not an ML-DSA key"))
}

/// Generates and stores the key that the path names. Returns it with a warning, if there is one.
/// `on_device` has the managed key to use instead, and the request's `type`.
pub(super) async fn generate(
    cx: &mut Context<'_>,
    settings: Settings,
    on_device: Option<(Selector<'_>, Kind)>,
) -> Result<(KeyRecord, Option<String>), EngineError> {
    let name = cx.param("name");
    store::check_name(name)?;
    if store::is_reserved(cx, name)? {
        return Err(EngineError::invalid(format!(
            "the key name {name} is reserved for a key that has not been copied yet, or that a \
             restore discarded; restore or import it, or delete this mount's reserved-keys/{name}"
        )));
    }
    cx.admit_new_key()?;
    let mut latest = match on_device {
        Some((selector, _)) => managed::bind(cx, selector).await?,
        None => make_version(cx, settings.kind()?, settings.key_size).await?,
    };
    if let Some((_, kind)) = on_device.filter(|_| settings.shows_version_type) {
        managed::check_type(&latest, kind.id())?;
    }
    latest.created_ms = cx.wall_time_ms();
    let mut key = KeyRecord { settings, latest };
    store::prepare(cx, name, &mut key)?;
    numbering::first(cx, &mut key)?;
    store::save(cx, name, &key)?;
    let warning = numbering::new_key_warning(key.latest.number);
    Ok((key, warning))
}

pub(super) async fn make_version(
    cx: &mut Context<'_>,
    kind: Kind,
    key_size: u64,
) -> Result<VersionRecord, EngineError> {
    if !matches!(kind, Kind::Rsa(_)) {
        return material::make(kind, key_size);
    }
    let made = cx.once(kind, cx.blocking(move || material::make(kind, 0)));
    made.await
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct ReadRequest {
    /// For a derived Ed25519 key: the base64 context whose public keys to return.
    context: Option<String>,
}

pub(crate) async fn read(
    mut cx: Context<'_>,
    body: ReadRequest,
) -> Result<Json<KeyView>, EngineError> {
    let name = cx.param("name");
    let key = store::load(&mut cx, name)?.ok_or_else(EngineError::not_found)?;
    let Json(mut view) =
        describe(&mut cx, &key, &text::decode("context", body.context.as_deref())?)?;
    view.awaits_lost_versions = cx.storage().awaits_lost_writes()?.then_some(true);
    Ok(Json(view))
}

pub(crate) async fn list(mut cx: Context<'_>) -> Result<Response, EngineError> {
    cx.list("keys")
}

pub(crate) async fn delete(mut cx: Context<'_>) -> Result<(), EngineError> {
    let name = cx.param("name");
    let refusal = |problem| format!("error deleting policy {name}: {problem}");
    let key = existing(&mut cx, &refusal("could not delete key; not found"))?;
    if !key.settings.deletion_allowed {
        return Err(EngineError::invalid(refusal("deletion is not allowed for this key")));
    }
    store::delete(&mut cx, name, &key)
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct ConfigureRequest {
    /// The oldest version that decrypts and verifies.
    min_decryption_version: Option<u64>,
    /// The oldest version that encrypts and signs, or 0 for no limit.
    min_encryption_version: Option<u64>,
    /// Allow deleting the key.
    deletion_allowed: Option<bool>,
    /// Allow exporting private keys. This cannot be turned off later.
    exportable: Option<bool>,
    /// Allow plaintext backups. This cannot be turned off later.
    allow_plaintext_backup: Option<bool>,
    /// The time between automatic rotations: at least `1h`, or 0 for none.
    auto_rotate_period: Option<DurationMs>,
}

pub(crate) async fn configure(
    mut cx: Context<'_>,
    body: ConfigureRequest,
) -> Result<Reply<KeyView>, EngineError> {
    let name = cx.param("name");
    let mut key = existing(&mut cx, &format!("no existing key named {name} could be found"))?;
    let settings = &mut key.settings;
    let previous = settings.min_decryption_version;
    settings.min_decryption_version = body.min_decryption_version.unwrap_or(previous).max(1);
    if settings.min_decryption_version < previous && numbering::epoch(&mut cx)?.is_some() {
        settings.lowered_from = settings.lowered_from.max(previous);
    }
    settings.min_encryption_version =
        body.min_encryption_version.unwrap_or(settings.min_encryption_version);
    settings.deletion_allowed = body.deletion_allowed.unwrap_or(settings.deletion_allowed);
    settings.exportable |= body.exportable == Some(true);
    settings.allow_plaintext_backup |= body.allow_plaintext_backup == Some(true);
    if let Some(DurationMs(period_ms)) = body.auto_rotate_period {
        settings.auto_rotate_period_ms = period_ms;
    }
    settings.check(key.latest.number)?;
    let stays_on = |given: Option<bool>, stored: bool| given == Some(false) && stored;
    let permanent = set_fields([
        ("exportable", stays_on(body.exportable, settings.exportable)),
        (
            "allow_plaintext_backup",
            stays_on(body.allow_plaintext_backup, settings.allow_plaintext_backup),
        ),
    ]);
    let retired = previous..settings.min_decryption_version;
    let twins = numbering::twins_warning(settings, "this retires", |it| retired.contains(&it));
    store::save(&mut cx, name, &key)?;
    let Json(view) = describe(&mut cx, &key, &[])?;
    let warnings = permanent.map(|field| ignored(field, "it cannot be turned off")).chain(twins);
    Ok(Reply::new(&view)?.with_warnings(warnings))
}

pub(crate) async fn rotate(
    mut cx: Context<'_>,
    body: ManagedKey,
) -> Result<Json<KeyView>, EngineError> {
    cx.refuse_in_trial()?;
    let mut key = existing(&mut cx, "key not found")?;
    if !key.settings.may_rotate() {
        let message = format!("imported key {} does not allow rotation", cx.param("name"));
        return Err(EngineError::invalid(message));
    }
    match body.selector(key.settings.is_managed())? {
        None => add_generated_version(&mut cx, &mut key).await?,
        Some(_) if !key.settings.is_managed() => {
            return Err(EngineError::invalid(NEEDS_MANAGED_TYPE));
        }
        Some(selector) => {
            let (name, version) = (cx.param("name"), managed::bind(&mut cx, selector).await?);
            managed::check_rotation(&key, &version)?;
            store::add_version(&mut cx, name, &mut key, version)?;
        }
    }
    describe(&mut cx, &key, &[])
}

/// The job `rotate/:name`. Jobs run on cluster time, so it checks the wall clock again.
pub(crate) async fn auto_rotate(mut cx: Context<'_>) -> Result<(), EngineError> {
    let name = cx.param("name");
    let Some(mut key) = store::load(&mut cx, name)? else { return Ok(()) };
    if store::time_to_rotation(&key, cx.wall_time_ms()) == Some(Duration::ZERO) {
        cx.note_rotation(format!("keys/{name}"));
        return add_generated_version(&mut cx, &mut key).await;
    }
    store::schedule_rotation(&mut cx, name, &key)
}

async fn add_generated_version(
    cx: &mut Context<'_>,
    key: &mut KeyRecord,
) -> Result<(), EngineError> {
    let version = make_version(cx, key.settings.kind()?, key.settings.key_size).await?;
    key.settings.imported = false;
    let name = cx.param("name");
    store::add_version(cx, name, key, version)
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct TrimRequest {
    /// The oldest version to keep. It cannot exceed the minimum encryption or decryption version.
    min_available_version: Option<u64>,
}

pub(crate) async fn trim(
    mut cx: Context<'_>,
    body: TrimRequest,
) -> Result<Reply<KeyView>, EngineError> {
    let mut key = existing(&mut cx, "invalid key name")?;
    let oldest = body.min_available_version;
    let oldest = oldest.ok_or_else(|| EngineError::invalid("missing min_available_version"))?;
    let settings = &key.settings;
    let problem = if oldest < settings.min_available_version {
        "cannot be decremented"
    } else if settings.min_encryption_version == 0 {
        "cannot be set when minimum encryption version is not set"
    } else if oldest > settings.min_encryption_version {
        "cannot be greater than minimum encryption version"
    } else if oldest > settings.min_decryption_version {
        "cannot be greater than minimum decryption version"
    } else if oldest == 0 {
        "should be positive"
    } else {
        let name = cx.param("name");
        let trimmed = undo_trim::keep(&mut cx, name, &key, oldest)?;
        let written = if let Trimmed::Kept { bytes } = trimmed { bytes } else { 0 };
        let warnings = trash::trim_copies(&mut cx, name, &key, oldest, written)?;
        state_trim(&mut cx, name, &key.settings, &trimmed)?;
        store::trim(&mut cx, name, &mut key, oldest)?;
        store::save(&mut cx, name, &key)?;
        return Ok(Reply::new(&describe(&mut cx, &key, &[])?.0)?.with_warnings(warnings));
    };
    Err(EngineError::invalid(format!("minimum available version {problem}")))
}

fn state_trim(
    cx: &mut Context<'_>,
    name: &str,
    key: &Settings,
    trimmed: &Trimmed,
) -> Result<(), EngineError> {
    use conclave_mount::internal::consequence::{Consequence, Kind, state};
    let path = format!("{}keys/{name}/trim", cx.request.mount.path);
    if cx.storage().awaits_lost_writes()? {
        state(cx.storage(), Consequence::new(Kind::RemovedKey, AWAITED));
    }
    let (kind, fate) = match trimmed {
        Trimmed::Nothing => return Ok(()),
        Trimmed::Kept { .. } => (Kind::RemovedKey, format!("the trash keeps them at {path}")),
        Trimmed::Erased if key.is_managed() => {
            (Kind::Erased, "this cannot be undone, but their keys stay on their devices".to_owned())
        }
        Trimmed::Erased => (Kind::Erased, "they are erased for good".to_owned()),
    };
    let message = format!("the trimmed versions no longer decrypt or verify; {fate}");
    state(cx.storage(), Consequence::new(kind, message));
    Ok(())
}

const AWAITED: &str = "the old nodes of a forced promotion have not reported their lost writes; \
                       versions that they made below this trim will not decrypt until you restore \
                       them as lost values";

const NEEDS_MANAGED_TYPE: &str =
    "'managed_key_name' and 'managed_key_id' need a key that is created with type=managed_key";

pub(super) const EXISTS: &str = "the key already exists with another value";
