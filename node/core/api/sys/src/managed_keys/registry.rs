//! Pins keys, and decides which mounts may use them.

use std::sync::Arc;

use conclave_barrier::Transaction;
use conclave_barrier::internal::uncommitted::refuses_effect;
use conclave_kernel::internal::ManagedKeys;
use conclave_kernel::mounts::MountRecord;
use conclave_kernel::{Error, ErrorCode, Kernel};
use conclave_mount::internal::managed_keys::{Binding, Fault, Link, ManagedKey, Selector};
use futures::future::BoxFuture;

use super::links::{self, Pinning};
use super::record::{KeyRecord, Pin};
use crate::mounts::extras::allowed_managed_keys;

/// Serves the engines' calls.
pub struct Registry;

impl ManagedKeys for Registry {
    fn bind<'a>(
        &self,
        kernel: &'a Kernel,
        tx: &'a mut Transaction,
        mount: &'a MountRecord,
        selector: Selector<'a>,
    ) -> BoxFuture<'a, Result<ManagedKey, Error>> {
        Box::pin(async move {
            let record = find(tx, selector)?;
            check_mount(tx, mount, &record)?;
            pinned(kernel, tx, record).await
        })
    }

    fn open(
        &self,
        kernel: &Kernel,
        tx: &mut Transaction,
        mount: &MountRecord,
        binding: &Binding,
    ) -> Result<ManagedKey, Error> {
        let record = find(tx, Selector::Name(&binding.name))?;
        check_mount(tx, mount, &record)?;
        // A symmetric key is identified on the device, by the binding's check value.
        let pin = record.pin.as_ref().filter(|pin| pin.binding.public_key == binding.public_key);
        let Some(pin) = pin else {
            let (name, path) = (&record.name, record.path());
            return Err(Error::invalid(match record.pin {
                None => format!("managed key {name:?} is not pinned yet; write {path}/test/sign"),
                Some(_) => format!(
                    "managed key {name:?} is now registered with another key; delete {path}, and \
                     register the earlier key under that name"
                ),
            }));
        };
        Ok(links::key(&record, pin, binding, links::link(kernel, tx, &record)?))
    }
}

/// Returns a stored key, which is adopted or generated first if it is not pinned yet.
pub(super) async fn pinned(
    kernel: &Kernel,
    tx: &mut Transaction,
    mut record: KeyRecord,
) -> Result<ManagedKey, Error> {
    if refuses_effect() {
        return Err(Error::invalid("a plan calls no external system"));
    }
    let link = links::link(kernel, tx, &record)?;
    let pin = match record.pin.clone() {
        Some(pin) => pin,
        None => {
            let _pinning = begin_pinning(kernel, tx, &record)?;
            let pin = obtain(&record, &link).await.map_err(|fault| link.error(&fault))?;
            record.pin = Some(pin.clone());
            record.store(tx)?;
            pin
        }
    };
    Ok(links::key(&record, &pin, &pin.binding, link))
}

pub(super) fn begin_pinning(
    kernel: &Kernel,
    tx: &Transaction,
    record: &KeyRecord,
) -> Result<Pinning, Error> {
    Pinning::begin(kernel, tx, &record.name).ok_or_else(|| {
        let message = format!("managed key {:?} is being set up; try again", record.name);
        Error::new(ErrorCode::Busy, message)
    })
}

/// Adopts the key that the record names, or generates it if the record allows that.
pub(super) async fn obtain(record: &KeyRecord, link: &Arc<Link>) -> Result<Pin, Fault> {
    let key = match link.find("").await? {
        Some(key) => key,
        None if record.allow_generate_key => link.generate().await?,
        None => return Err(Fault::Unsupported(NO_KEY.into())),
    };
    Ok(Pin::new(ManagedKey::pin(&record.name, &record.id, &key, link).await?, key))
}

fn find(tx: &mut Transaction, selector: Selector<'_>) -> Result<KeyRecord, Error> {
    let (found, text) = match selector {
        Selector::Name(name) => (KeyRecord::load(tx, name)?, name),
        Selector::Id(id) => {
            (KeyRecord::all(tx)?.into_iter().find(|key| key.id.eq_ignore_ascii_case(id)), id)
        }
    };
    found.ok_or_else(|| {
        Error::invalid(format!(
            "managed key \"{text:.128}\" is not registered in this namespace; register it below \
             sys/managed-keys, or restore it from the trash"
        ))
    })
}

pub(super) fn check_mount(
    tx: &mut Transaction,
    mount: &MountRecord,
    record: &KeyRecord,
) -> Result<(), Error> {
    let (is_allowed, advice) = if record.allowed_mounts.is_empty() {
        let advice =
            "add the key to the mount's 'allowed_managed_keys', or set the key's 'any_mount'";
        (record.any_mount || is_listed(tx, mount, record)?, advice)
    } else {
        (
            record.allowed_mounts.contains(&mount.accessor),
            "add the mount to the key's 'allowed_mounts'",
        )
    };
    let (path, name) = (&mount.path, &record.name);
    is_allowed.then_some(()).ok_or_else(|| {
        Error::invalid(format!("the mount {path} may not use managed key {name:?}; {advice}"))
    })
}

/// Whether a mount's `allowed_managed_keys` has the key.
pub(super) fn is_listed(
    tx: &mut Transaction,
    mount: &MountRecord,
    record: &KeyRecord,
) -> Result<bool, Error> {
    Ok(allowed_managed_keys(tx, &mount.accessor)?.iter().any(|entry| record.is_named(entry)))
}

const NO_KEY: &str = "the device has no such key; create it there, or set 'allow_generate_key'";
