//! Generates, destroys and verifies the TOTP keys of entities.

use conclave_barrier::{NamespaceId, Path, Transaction};
use conclave_kernel::endpoint::Context;
use conclave_kernel::identity::entity;
use conclave_kernel::internal::clock::is_future;
use conclave_kernel::internal::trash_kept_ms;
use conclave_kernel::reserve::{self, Claim};
use conclave_kernel::transaction::update;
use conclave_kernel::{Error, Kernel, Response, errors, rows};
use conclave_mount::Hint;
use conclave_otp::barcode;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;
use zeroize::Zeroizing;

use crate::record::{KeyRecord, KeysRecord, MethodRecord};
use crate::settings;

pub(crate) const KEYS: &str = "mfa-keys";

/// The lockout after too many failures. It outlasts the validity of any code.
const LOCKOUT_MS: u64 = 20 * 60 * 1000;

pub(crate) fn generate(
    cx: &mut Context<'_>,
    OwnBody { method_id }: OwnBody,
) -> Result<Response, Error> {
    let entity_id = cx.call.permit.identity().map(|identity| identity.id().to_owned());
    add(cx, &method_id, &entity_id.unwrap_or_default())
}

pub(crate) fn admin_generate(cx: &mut Context<'_>, body: Body) -> Result<Response, Error> {
    let Body { method_id, entity_id } = body;
    add(cx, &method_id, &entity_id)
}

/// Never replaces a key: a lost one must be destroyed first.
fn add(cx: &mut Context<'_>, method_id: &str, entity_id: &str) -> Result<Response, Error> {
    let entity = entity(cx.tx, entity_id)?.ok_or_else(no_entity)?;
    let settings = settings::effective(cx.kernel, cx.tx)?;
    let method = settings
        .method(method_id)
        .ok_or_else(|| Error::invalid("unknown method_id; list 'identity/mfa/method/totp'"))?;
    let mut keys = load(cx.tx, &entity.id)?;
    if keys.of(method_id).is_some() {
        let warning =
            "the entity already has a secret for this MFA method; destroy it to generate a new one";
        return Ok(Response { warnings: vec![warning.into()], ..Response::default() });
    }
    let key = KeyRecord::generate(cx.kernel, method);
    let url = key.totp(method.skew).url(&method.issuer, &entity.id, &key.key);
    let barcode = match usize::try_from(method.qr_pixels) {
        Ok(pixels) if pixels > 0 => barcode(&url, pixels).ok_or_else(|| {
            Error::invalid("the barcode would be too large; choose a shorter issuer")
        })?,
        _ => Zeroizing::default(),
    };
    // A deleted method can return from the trash.
    if keys.keys.len() >= settings::METHODS_MAX || trash_kept_ms(cx.tx, cx.call.now_ms)? == 0 {
        keys.keys.retain(|key| settings.method(&key.method_id).is_some());
    }
    keys.keys.push(key);
    store(cx.tx, &entity.id, &keys)?;
    Response::json(&json!({ "barcode": *barcode, "url": *url }))
}

/// Succeeds even if it does not exist.
pub(crate) fn destroy(cx: &mut Context<'_>, body: Body) -> Result<Response, Error> {
    let Body { method_id, entity_id } = body;
    let entity = entity(cx.tx, &entity_id)?.ok_or_else(no_entity)?;
    let mut keys = load(cx.tx, &entity.id)?;
    if keys.of(&method_id).is_some() {
        keys.keys.retain(|key| key.method_id != method_id);
        store(cx.tx, &entity.id, &keys)?;
    }
    Ok(Response::empty())
}

fn no_entity() -> Error {
    Error::invalid("entity not found; list 'identity/entity/id'")
}

/// The row with an entity's keys.
pub fn keys_row(entity_id: &str) -> Path {
    rows::identity(&[KEYS, entity_id])
}

/// Deletes an entity's keys.
pub fn forget_keys(tx: &mut Transaction, entity_id: &str) -> Result<(), Error> {
    let row = keys_row(entity_id);
    match tx.get(&row).map_err(errors::from_barrier)? {
        Some(_) => tx.delete(&row).map_err(errors::from_barrier),
        None => Ok(()),
    }
}

/// Moves a merged entity's keys. If both entities have a key for a method, `force` keeps the
/// target's.
pub fn merge_keys(
    tx: &mut Transaction,
    from_id: &str,
    into_id: &str,
    force: bool,
) -> Result<(), Error> {
    let mut from = load(tx, from_id)?;
    if from.keys.is_empty() {
        return Ok(());
    }
    let mut into = load(tx, into_id)?;
    for key in from.keys.drain(..) {
        match into.of(&key.method_id) {
            None => into.keys.push(key),
            Some(_) if force => {}
            Some(_) => {
                return Err(Error::invalid(format!(
                    "both entities have a secret for the MFA method {}; set 'force' to keep the \
                     target's",
                    key.method_id
                )));
            }
        }
    }
    store(tx, into_id, &into)?;
    forget_keys(tx, from_id)
}

/// Returns whether a code is valid and unused. The commit marks it as used.
pub(crate) fn use_code(
    tx: &mut Transaction,
    method: &MethodRecord,
    entity_id: &str,
    code: &str,
    now_ms: u64,
    wall_ms: u64,
) -> Result<bool, Error> {
    let mut keys = load(tx, entity_id)?;
    let Some(key) = keys.of(&method.id) else { return Ok(false) };
    let step = key.totp(method.skew).find_step(&key.key, code, wall_ms);
    let is_unlocked = !key.is_locked(method, now_ms);
    let Some(step) = step.filter(|step| is_unlocked && key.is_unused(*step)) else {
        return Ok(false);
    };
    if step < key.step_used {
        key.step_used_ahead = key.step_used;
    }
    (key.step_used, key.failures) = (step, 0);
    store(tx, entity_id, &keys)?;
    Ok(true)
}

/// Counts a failure in a separate log entry, because a failed login commits nothing. Skips keys
/// that are locked out.
pub(crate) async fn count_failure(
    kernel: &Kernel,
    namespace: NamespaceId,
    tried: &[&MethodRecord],
    entity_id: &str,
) -> Result<(), Error> {
    let count = update(&kernel.barrier, |tx, now_ms| {
        kernel.enter(tx, namespace)?;
        let (mut keys, mut counted) = (load(tx, entity_id)?, false);
        for method in tried {
            if let Some(key) = keys.of(&method.id).filter(|key| !key.is_locked(method, now_ms)) {
                key.failures = if key.failures_expired(now_ms) { 1 } else { key.failures + 1 };
                key.failed_ms = now_ms;
                counted = true;
            }
        }
        if counted { store(tx, entity_id, &keys) } else { Ok(()) }
    });
    // A full disk must not allow more guesses. The lockout bounds these entries.
    reserve::scope(Claim::Unlimited, Box::pin(count)).await
}

impl KeysRecord {
    fn of(&mut self, method_id: &str) -> Option<&mut KeyRecord> {
        self.keys.iter_mut().find(|key| key.method_id == method_id)
    }
}

impl KeyRecord {
    pub(crate) fn new(method: &MethodRecord, key: Vec<u8>) -> Self {
        Self {
            method_id: method.id.clone(),
            key,
            step_used: 0,
            step_used_ahead: 0,
            failures: 0,
            failed_ms: 0,
            period_s: method.period_s,
            algorithm: method.algorithm,
            digits: method.digits,
        }
    }

    pub(crate) fn generate(kernel: &Kernel, method: &MethodRecord) -> Self {
        let mut new =
            Self::new(method, vec![0; usize::try_from(method.key_bytes).unwrap_or_default()]);
        kernel.ports.rng.fill(&mut new.key);
        new
    }

    /// Steps are used in order, unless the last one was used while the clocks were far ahead.
    fn is_unused(&self, step: u64) -> bool {
        let ahead_ms = self.step_used.saturating_sub(step).saturating_mul(self.period_s * 1000);
        step != self.step_used_ahead && (step > self.step_used || ahead_ms > LOCKOUT_MS)
    }

    fn is_locked(&self, method: &MethodRecord, now_ms: u64) -> bool {
        self.failures >= method.attempts_max && !self.failures_expired(now_ms)
    }

    fn failures_expired(&self, now_ms: u64) -> bool {
        now_ms >= self.failed_ms.saturating_add(LOCKOUT_MS) || is_future(self.failed_ms, now_ms)
    }
}

pub(crate) fn load(tx: &mut Transaction, entity_id: &str) -> Result<KeysRecord, Error> {
    Ok(rows::read(tx, &keys_row(entity_id))?.unwrap_or_default())
}

pub(crate) fn store(tx: &mut Transaction, entity_id: &str, keys: &KeysRecord) -> Result<(), Error> {
    let row = keys_row(entity_id);
    rows::write(tx, &row, keys)
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct OwnBody {
    /// ID of the MFA method.
    #[serde(default)]
    #[schemars(!default)]
    method_id: String,
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct Body {
    /// ID of the MFA method.
    #[serde(default)]
    #[schemars(!default)]
    method_id: String,
    /// ID of the entity.
    #[serde(default)]
    #[schemars(!default)]
    #[schemars(transform = Hint::Reference("identity/entity/id"))]
    entity_id: String,
}
