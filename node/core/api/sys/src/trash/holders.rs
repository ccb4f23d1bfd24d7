//! Decides whether anyone who has lost a restriction can use what a restore brings back.
//!
//! A person who was removed cannot. The restore of that person checks the guard instead.

use std::sync::Arc;

use conclave_barrier::Transaction;
use conclave_kernel::identity::{self, ENTITY_ALIASES, Identity};
use conclave_kernel::mounts::MountRecord;
use conclave_kernel::restorable::{Holder, Lifted};
use conclave_kernel::transaction::aside;
use conclave_kernel::trash::Entry;
use conclave_kernel::{Error, ErrorCode, Operation};
use conclave_mount::Request;
use conclave_mount::internal::Logins;
use conclave_routes::trash::Kind;

use super::opening::{Opening, Opens};
use super::scope::Scope;

pub(super) struct Holders<'a> {
    pub(super) scope: &'a Scope<'a>,
    pub(super) opening: &'a Opening<'a>,
    pub(super) entry: &'a Entry,
    /// Whether contents return that are not stored yet, as in a dry run. Any holder may be one.
    pub(super) is_simulated: bool,
}

impl Holders<'_> {
    /// Whether any entity that has lost the restriction `lifted` can use what is restored. If the
    /// guard names no entities, anyone may.
    pub(super) async fn benefit(
        &self,
        tx: &mut Transaction,
        lifted: &Lifted,
    ) -> Result<bool, Error> {
        let tx = &mut aside(&self.scope.kernel.barrier, tx);
        for holder in &lifted.holders {
            if self.benefits(tx, lifted, holder).await? {
                return Ok(true);
            }
        }
        Ok(lifted.holders.is_empty())
    }

    /// Whether this entity, or one of its logins, lacks the restriction and can use what is
    /// restored.
    async fn benefits(
        &self,
        tx: &mut Transaction,
        lifted: &Lifted,
        holder: &Holder,
    ) -> Result<bool, Error> {
        match (self.opening.opens, Kind::of(&self.entry.kind)) {
            (Opens::Identity, kind) if kind.is_of_entity() => {
                return Ok(self.opening.outcome.objects.iter().any(|it| it.ends_with(&holder.id)));
            }
            (Opens::Logins(accessor), Kind::User) => {
                let is_restored = |name: &String| user_path(name) == self.entry.name;
                return Ok(holder.logins.get(accessor).is_some_and(is_restored));
            }
            (Opens::Logins(_) | Opens::Namespace, _) if self.is_simulated => return Ok(true),
            _ => {}
        }
        let lacks_any = |now: Identity| {
            let has =
                |id: &String| *id == holder.id || now.view.groups.iter().any(|it| it.id == *id);
            !(lifted.ids.iter().all(has)
                && lifted.policies.iter().all(|it| now.policies.contains(it)))
        };
        if identity::resolve_without_metadata(tx, &holder.id)?.is_some_and(lacks_any) {
            return Ok(true);
        }
        let mounts = self.scope.kernel.mounts.at(tx)?;
        for (accessor, name) in &holder.logins {
            let pending = self.scope.pending_mount.as_deref();
            let mount = mounts.mounts().chain(pending).find(|it| it.accessor == *accessor);
            let escapes = match (ENTITY_ALIASES.named(tx, accessor, name)?, mount) {
                (Some(alias), _) if alias.owner_id == holder.id => false,
                // A login generates its entity's name. Any other entity was an operator's choice.
                (Some(alias), _) => identity::resolve_without_metadata(tx, &alias.owner_id)?
                    .is_some_and(|now| now.view.name.starts_with("entity_") || lacks_any(now)),
                (None, Some(mount)) => self.may_log_in(tx, mount, name).await?,
                // The token store has aliases, but no record.
                (None, None) => mounts.by_accessor(accessor).is_some(),
            };
            if escapes {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether `name` may be able to log in at an auth mount. Only a method with passwords stores
    /// every user, so at any other the answer is `true`.
    async fn may_log_in(
        &self,
        tx: &mut Transaction,
        mount: &MountRecord,
        name: &str,
    ) -> Result<bool, Error> {
        Ok(self.scope.kernel.engines.facts(mount).logins != Logins::Passwords
            || read(self.scope, tx, mount, &user_path(name)).await?.is_some())
    }
}

/// Reads an object through its engine's ordinary route, without authorization. Returns `None` if it
/// does not exist.
pub(super) async fn read(
    scope: &Scope<'_>,
    tx: &mut Transaction,
    mount: &MountRecord,
    path: &str,
) -> Result<Option<serde_json::Value>, Error> {
    let view = Arc::new(mount.view(&scope.kernel.settings));
    let request =
        Request { operation: Operation::Read, ..Request::internal(path, scope.call.now_ms, view) };
    match scope.kernel.read_mount(tx, mount, &request).await {
        Err(Error { code: ErrorCode::NotFound | ErrorCode::InvalidRequest, .. }) => Ok(None),
        read => serde_json::from_slice(read?.data.as_deref().unwrap_or(b"null"))
            .map_err(|_| Error::internal("an engine's response is not JSON")),
    }
}

pub(super) fn user_path(name: &str) -> String {
    format!("users/{}", name.to_lowercase())
}
