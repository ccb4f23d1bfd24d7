//! Secrets engines and auth methods in the trash.

use bytes::Bytes;
use conclave_barrier::Transaction;
use conclave_kernel::endpoint::Context;
use conclave_kernel::mounts::{AUTH_PREFIX, MountRecord, disabled};
use conclave_kernel::restorable::{self, Outcome};
use conclave_kernel::tokens::auth_mount;
use conclave_kernel::transaction::aside;
use conclave_kernel::trash::{self, Entry};
use conclave_kernel::{Error, ErrorCode, errors, events, rows};
use conclave_mount::Event;
use conclave_policy::Capability;
use conclave_routes::trash::Kind;
use prost::Message;

use super::kinds::api_path;
use super::quotas::SavedQuotas;
use super::scope::Scope;
use crate::mounts::extras::{Extras, ExtrasTable};
use crate::mounts::{check_addressable, check_free_in, check_path};

/// What disabling a mount removes besides its record. Tags are never reused.
#[derive(Clone, PartialEq, Message)]
struct DeletedMount {
    #[prost(bytes = "vec", tag = "1")]
    id: Vec<u8>,
    #[prost(message, required, tag = "2")]
    extras: Extras,
    #[prost(message, required, tag = "3")]
    quotas: SavedQuotas,
}

/// Puts a mount that is being disabled into the trash. Returns `false` if the trash is off. Its
/// guard, if it has one, is stored either way.
pub(crate) fn keep(
    cx: &mut Context<'_>,
    mount: &MountRecord,
    warnings: &mut Vec<String>,
) -> Result<bool, Error> {
    let entry =
        restorable::make_entry(cx.kernel, cx.call, cx.tx, kind_of(mount).name(), &mount.path)?;
    let before = &mut aside(&cx.kernel.barrier, cx.tx);
    if let Some(guard) = conclave_identity_api::guard_of_mount(before, &mount.accessor)? {
        guard.store(cx.tx, &entry)?;
    }
    if trash::retention_ms(cx.tx)? == 0 {
        return Ok(false);
    }
    if cx.kernel.is_disk_full() {
        warnings.push(trash::DISK_FULL_WARNING.into());
    }
    let deleted = DeletedMount {
        id: mount.id.clone(),
        extras: ExtrasTable::load(cx.tx)?.of(&mount.accessor),
        quotas: SavedQuotas::below(cx.kernel, cx.tx, &cx.call.location.full_path(&mount.path))?,
    };
    restorable::keep(cx.tx, &entry, &deleted)?;
    rows::write(cx.tx, &rows::retained_mount(&mount.id), &()).map(|()| true)
}

pub(super) fn kind_of(mount: &MountRecord) -> Kind<'static> {
    if mount.is_auth() { Kind::Auth } else { Kind::Mount }
}

/// Encodes the trash's record for a mount that has no quotas. A lost mount is kept in that form.
pub(super) fn encode(mount: &MountRecord, extras: Extras) -> Bytes {
    DeletedMount { id: mount.id.clone(), extras, ..DeletedMount::default() }.encode_to_vec().into()
}

pub(super) fn record(tx: &mut Transaction, entry: &Entry) -> Result<MountRecord, Error> {
    let DeletedMount { id, .. } = restorable::record(tx, entry)?;
    disabled::load(tx, &id)?.ok_or_else(|| Error::internal("a mount in the trash has no record"))
}

/// Enables the mount again with its ID and accessor.
pub(super) fn restore(
    scope: &Scope<'_>,
    tx: &mut Transaction,
    entry: &Entry,
    to: &str,
) -> Result<Outcome, Error> {
    let (kernel, path) = (scope.kernel, format!("{to}/"));
    let mut mount = record(tx, entry)?;
    scope.require(Capability::Update, &api_path(Kind::of(&entry.kind), &entry.name))?;
    if path != mount.path {
        scope.require(Capability::Update, "sys/remount")?;
        check_path(&path)?;
        check_addressable(&path)?;
        if path.starts_with(AUTH_PREFIX) != mount.is_auth() {
            return Err(Error::invalid("a mount cannot move into or out of 'auth/'"));
        }
    }
    check_free_in(kernel, tx, &scope.namespace.path, &path)?;
    let DeletedMount { extras, quotas, .. } = restorable::record(tx, entry)?;
    let mut warnings =
        quotas.restore_below(tx, &[scope.namespace.path.as_str(), &path].concat())?;
    match extras.clone().store(tx, &mount.accessor) {
        Err(error) if error.code == ErrorCode::InvalidRequest => {
            Extras { identity_token_key: String::new(), ..extras }.store(tx, &mount.accessor)?;
            warnings.push(error.message);
        }
        stored => stored?,
    }
    mount.path = path;
    let mut outcome = Outcome::default();
    if mount.is_auth() {
        // The tokens of earlier logins have the old parent, so they stay revoked.
        mount = auth_mount::create_parent(&kernel.ports, tx, mount)?;
        conclave_identity_api::note_restored(tx, &mount.accessor)?;
        outcome.lost_groups = conclave_identity_api::refill_groups(tx, &mount.accessor)?;
        warnings.push("its login credentials are back; revoke any that have leaked".into());
    } else {
        let event = Event { event_type: "mount/restore", ..Event::default() };
        events::emit(kernel, tx, &mount.path, event)?;
    }
    tx.delete(&rows::retained_mount(&mount.id)).map_err(errors::from_barrier)?;
    tx.delete(&rows::removed_mount(&mount.id().0)).map_err(errors::from_barrier)?;
    kernel.mounts.at(tx)?.rewrite(tx, |mounts| mounts.push(mount))?;
    outcome.warnings = warnings;
    Ok(outcome)
}

/// Removes the marker that retains a deleted mount, so that the background cleanup erases its rows
/// and aliases.
pub(super) fn erase(tx: &mut Transaction, entry: &Entry) -> Result<(), Error> {
    let mount = record(tx, entry)?;
    if mount.is_auth() {
        conclave_identity_api::note_disabled(tx, &mount.accessor)?;
    }
    tx.delete(&rows::retained_mount(&mount.id)).map_err(errors::from_barrier)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_layout() {
        let deleted = DeletedMount { id: vec![1], ..DeletedMount::default() };
        assert_eq!(hex::encode(deleted.encode_to_vec()), "0a010112001a00");
    }
}
