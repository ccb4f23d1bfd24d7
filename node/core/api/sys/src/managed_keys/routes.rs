//! The routes of the registry.

use std::collections::BTreeSet;
use std::sync::Arc;

use conclave_kernel::endpoint::{Context, Endpoint, delete, get, list, post};
use conclave_kernel::internal::bound_keys;
use conclave_kernel::{Error, ErrorCode, Response, ids};
use conclave_mount::effects::{CHANGES, DELETES, SHOWS, USES};
use conclave_mount::internal::consequence::{Consequence, Kind};
use conclave_mount::internal::managed_keys::{Data, FEATURE_LEVEL, Fault, Link, Usage};
use serde_json::json;

use super::body::{self, Body, KINDS, SECRET_FIELDS};
use super::record::{self, KeyRecord, NAME_BYTES_MAX};
use super::{links, registry};

pub(crate) fn routes() -> Vec<Endpoint> {
    const KEY: &str = "sys/managed-keys/:type/:name";
    vec![
        list("sys/managed-keys", "List the types that have managed keys.", kinds).does(SHOWS),
        list("sys/managed-keys/:type", "List the managed keys of a type.", names).does(SHOWS),
        get(KEY, "Read a managed key's settings and public key.", read).does(SHOWS),
        post(KEY, "Register a key on an HSM or in a key service, or update its settings.", write)
            .does(CHANGES.secret(SECRET_FIELDS))
            .controls(),
        delete(KEY, "Delete a key's registration. The key stays on its device.", remove)
            .does(DELETES),
        post(
            "sys/managed-keys/:type/:name/test/sign",
            "Sign and verify random data, or encrypt and decrypt it, on the leader.",
            test,
        )
        .does(USES.on(KEY)),
    ]
}

fn kinds(cx: &mut Context<'_>) -> Result<Response, Error> {
    listing(&KeyRecord::all(cx.tx)?.iter().map(|key| format!("{}/", key.kind)).collect())
}

fn names(cx: &mut Context<'_>) -> Result<Response, Error> {
    let (kind, records) = (kind(cx)?, KeyRecord::all(cx.tx)?);
    listing(&records.iter().filter(|key| key.kind == kind).map(|key| key.name.clone()).collect())
}

fn listing(keys: &BTreeSet<String>) -> Result<Response, Error> {
    if keys.is_empty() { Err(Error::not_found()) } else { Response::json(&json!({"keys": keys})) }
}

fn read(cx: &mut Context<'_>) -> Result<Response, Error> {
    let record = load(cx)?.ok_or_else(Error::not_found)?;
    let fault = links::fault(cx.kernel, cx.tx.namespace(), &record);
    Response::json(&body::view(&record, &*cx.kernel.mounts.at(cx.tx)?, fault))
}

async fn write(cx: &mut Context<'_>, body: Body) -> Result<Response, Error> {
    cx.kernel.require_feature_level(FEATURE_LEVEL, "a managed key")?;
    let mut record = load_or_make(cx)?;
    let before = record.clone();
    let mut warnings = body.apply(&mut record, &*cx.kernel.mounts.at(cx.tx)?)?;
    record.write_id = ids::make_id(&cx.kernel.ports);
    let link = links::trial_link(cx.kernel, cx.tx, &record)?;
    let _pinning = registry::begin_pinning(cx.kernel, cx.tx, &record)?;
    check_version(cx, &before, &record, &link).await?;
    let unchecked = match links::refuse_calls(cx.tx, &record) {
        Ok(()) => check(cx, &mut record, link).await?,
        Err(refusal) => Some(refusal),
    };
    if let Some(Error { message, .. }) = unchecked {
        // A typing error must not stop a CA.
        if record.fields != before.fields && works(cx, &before).await {
            return Err(Error::invalid(format!(
                "the stored settings work, but these do not: {message}"
            )));
        }
        warnings.push(format!("the settings are stored, but they do not work yet: {message}"));
    }
    warnings.extend(lost_use(cx, &before, &record)?);
    record.store(cx.tx)?;
    Ok(Response { warnings, ..Response::empty() })
}

/// Warns of the mounts that have an object with the key, and may no longer use it.
fn lost_use(
    cx: &mut Context<'_>,
    before: &KeyRecord,
    after: &KeyRecord,
) -> Result<Option<String>, Error> {
    let (table, mut paths) = (cx.kernel.mounts.at(cx.tx)?, Vec::new());
    for mount in table.mounts() {
        let [could, can] =
            [before, after].map(|key| registry::check_mount(cx.tx, mount, key).is_ok());
        if could
            && !can
            && bound_keys(cx.kernel, cx.tx, mount)?.iter().any(|it| it.binding.name == after.name)
        {
            paths.push(mount.path.as_str());
        }
    }
    let text =
        format!("these mounts use the key, but are no longer allowed to: {}", paths.join(", "));
    Ok((!paths.is_empty()).then_some(text))
}

async fn works(cx: &Context<'_>, stored: &KeyRecord) -> bool {
    let Some(pin) = &stored.pin else { return false };
    let Ok(link) = links::link(cx.kernel, cx.tx, stored) else { return false };
    links::key(stored, pin, &pin.binding, link).probe().await.is_ok()
}

/// Refuses a new value that selects another version, because the pinned one would stay in use.
async fn check_version(
    cx: &Context<'_>,
    before: &KeyRecord,
    after: &KeyRecord,
    link: &Link,
) -> Result<(), Error> {
    let Some(pin) = after.pin.as_ref().filter(|_| body::selects_anew(before, after)) else {
        return Ok(());
    };
    links::refuse_calls(cx.tx, after)?;
    let selected = link.find("").await.map_err(|fault| link.error(&fault))?;
    if selected == Some(pin.device_key()) { Ok(()) } else { Err(another_key(after)) }
}

fn another_key(record: &KeyRecord) -> Error {
    Error::invalid(format!(
        "these settings lead to another key than the one that is pinned as {:?}; register that key \
         under a new name",
        record.name
    ))
}

/// Pins the key, or checks that the settings still reach the pinned one. A device that is unavailable is
/// only returned as an error, so that settings can be written before it is ready.
async fn check(
    cx: &Context<'_>,
    record: &mut KeyRecord,
    link: Arc<Link>,
) -> Result<Option<Error>, Error> {
    let checking = async {
        Ok(match &record.pin {
            None => registry::obtain(record, &link).await,
            Some(pin) => {
                let key = links::key(record, pin, &pin.binding, link.clone());
                key.probe().await.map(|()| pin.clone())
            }
        })
    };
    // Another attempt must neither generate a second key nor try a wrong PIN again.
    let known = (record.fields.clone(), record.pin.clone());
    match cx.request.computed.act(known, checking).await? {
        Ok(mut pin) => {
            pin.binding.id.clone_from(&record.id);
            record.pin = Some(pin);
            Ok(None)
        }
        // Every node would try the PIN, and so lock the token.
        Err(Fault::WrongPin) => Err(Error::invalid("the token rejected 'pin'")),
        Err(Fault::Swapped) => Err(another_key(record)),
        Err(fault) => Ok(Some(link.error(&fault))),
    }
}

fn load_or_make(cx: &mut Context<'_>) -> Result<KeyRecord, Error> {
    let (kind, name) = (kind(cx)?, cx.name());
    if !record::is_name(name) {
        return Err(Error::invalid(format!(
            "a name has at most {NAME_BYTES_MAX} letters, digits, '_', '-' and '.', and is not a UUID"
        )));
    }
    match KeyRecord::load(cx.tx, name)? {
        Some(record) if record.kind == kind => Ok(record),
        Some(other) => Err(Error::invalid(format!("the name is in use by {}", other.path()))),
        None if KeyRecord::names(cx.tx)?.len() >= KEYS_MAX => Err(Error::invalid(format!(
            "a namespace can have at most {KEYS_MAX} managed keys; delete unused ones"
        ))),
        None => {
            let mut record = KeyRecord::default();
            (record.name, record.kind) = (name.into(), kind.into());
            record.id = ids::make_id(&cx.kernel.ports);
            Ok(record)
        }
    }
}

fn remove(cx: &mut Context<'_>) -> Result<Response, Error> {
    let Some(record) = load(cx)? else { return Ok(Response::empty()) };
    let (table, mut users) = (cx.kernel.mounts.at(cx.tx)?, Vec::new());
    for mount in table.mounts() {
        if registry::is_listed(cx.tx, mount, &record)? {
            return Err(Error::invalid(format!(
                "the mount {} lists the key in 'allowed_managed_keys'; remove it there first",
                mount.path
            )));
        }
        let bound = bound_keys(cx.kernel, cx.tx, mount)?.into_iter();
        let own = bound.filter(|key| key.binding.name == record.name);
        users.extend(own.map(|key| [&*mount.path, &key.object].concat()));
    }
    let text = "until the key is registered again, these objects cannot sign, encrypt or decrypt";
    if let Some(consequence) = Consequence::naming(Kind::RemovedKey, text, users) {
        cx.state(consequence);
    }
    record.delete(cx.tx)?;
    cx.discard(&record.path(), record)
}

async fn test(cx: &mut Context<'_>) -> Result<Response, Error> {
    let missing = format!("no managed key of this type is named \"{:.128}\"", cx.name());
    let record = load(cx)?.ok_or_else(|| Error::new(ErrorCode::NotFound, missing))?;
    let key = registry::pinned(cx.kernel, cx.tx, record).await?;
    let data = cx.kernel.ports.random::<32>();
    // An RSA key can be for either.
    let only_encrypts = key.require(Usage::Sign).is_err() && key.require(Usage::Encrypt).is_ok();
    if let (Ok((_, key_type)), false) = (key.binding().signing_key(), only_encrypts) {
        let algorithm = key.only_algorithm().unwrap_or(key_type.algorithm());
        return key.sign(algorithm, Data::Message(&data)).await.map(|_| Response::empty());
    }
    let decrypted = key.decrypt(&key.encrypt(&data, &[]).await?, &[]).await?;
    if decrypted.is_some_and(|decrypted| **decrypted == data) {
        return Ok(Response::empty());
    }
    Err(Error::invalid(format!(
        "managed key {:?}: the device does not decrypt what the key has encrypted",
        key.binding().name
    )))
}

fn load(cx: &mut Context<'_>) -> Result<Option<KeyRecord>, Error> {
    let kind = kind(cx)?;
    Ok(KeyRecord::load(cx.tx, cx.name())?.filter(|record| record.kind == kind))
}

fn kind(cx: &Context<'_>) -> Result<&'static str, Error> {
    let sent = cx.request.path.split('/').nth(2);
    let kind = KINDS.iter().copied().find(|kind| Some(*kind) == sent);
    kind.ok_or_else(|| Error::invalid(format!("the type must be one of {}", KINDS.join(", "))))
}

const KEYS_MAX: usize = 1000;
