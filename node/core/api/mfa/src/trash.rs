//! MFA methods and login enforcements in the trash. A method's keys stay with their entities.

use std::collections::BTreeSet;

use conclave_barrier::Transaction;
use conclave_kernel::restorable::{self, Guard, Kind, Restorable, Restoring, name_in_use};
use conclave_kernel::trash::Entry;
use conclave_kernel::{Error, Kernel};

use crate::record::{EnforcementRecord, MethodRecord};
use crate::{methods, settings};

/// The trash's kind for MFA methods.
pub const DELETED_METHODS: Kind = Kind::of::<MethodRecord>();

/// The trash's kind for login enforcements.
pub const DELETED_ENFORCEMENTS: Kind = Kind::of::<EnforcementRecord>();

/// The IDs of the entities and groups that need MFA once the `returning` entries are restored.
pub fn enforced_ids(
    kernel: &Kernel,
    tx: &mut Transaction,
    returning: &[Entry],
) -> Result<BTreeSet<String>, Error> {
    let mut all = settings::effective(kernel, tx)?.enforcements;
    let deleted = returning.iter().filter(|entry| entry.kind == EnforcementRecord::KIND);
    for entry in deleted {
        all.push(restorable::record(tx, entry)?);
    }
    Ok(all.into_iter().flat_map(|it| it.entity_ids.into_iter().chain(it.group_ids)).collect())
}

impl Restorable for MethodRecord {
    const KIND: &str = "mfa-method";

    fn restore(self, cx: &mut Restoring<'_>) -> Result<(), Error> {
        let is_like = |it: &Self| it.id == self.id || (!it.name.is_empty() && it.name == self.name);
        if settings::load(cx.tx)?.methods.iter().any(is_like) {
            return Err(name_in_use("an MFA method"));
        }
        methods::put(cx.tx, self)
    }
}

impl Restorable for EnforcementRecord {
    const KIND: &str = "mfa-enforcement";

    fn guard(&self) -> Option<Guard> {
        let guard = if !self.mount_types.is_empty() {
            Guard::covering("")
        } else if self.group_ids.is_empty() && self.entity_ids.is_empty() {
            Guard::of_mounts(self.accessors.clone())
        } else {
            Guard::default()
        };
        Some(
            guard
                .needing(self.method_ids.iter().map(|id| format!("identity/mfa/method/totp/{id}"))),
        )
    }

    fn restore(self, cx: &mut Restoring<'_>) -> Result<(), Error> {
        let mut settings = settings::load(cx.tx)?;
        if settings.enforcement(&self.name).is_some() {
            return Err(name_in_use("a login enforcement"));
        }
        let known = settings::effective(cx.kernel, cx.tx)?;
        if let Some(id) = self.method_ids.iter().find(|id| known.method(id).is_none()) {
            return Err(Error::invalid(format!(
                "its method was deleted; restore identity/mfa/method/totp/{id} first"
            )));
        }
        let at = settings.enforcements.partition_point(|other| other.name < self.name);
        settings.enforcements.insert(at, self);
        settings::store(cx.tx, &settings)
    }
}
