//! Gives requests and background work their claims on the reserve of a full disk.
//!
//! An *operator* has a token of the root namespace with `sudo` on some path. A *tenant* is a
//! top-level namespace with its descendants.

use std::hash::Hash;

use conclave_barrier::{NamespaceId, Transaction};
use conclave_mount::{Class, Purpose};
use conclave_policy::{Acl, Capability};
pub use conclave_records::reserve::{
    Claim, Level, Pool, Reserve, current, entry_bytes, scope, set,
};

use crate::authorization::Permit;
use crate::identity::Identity;
use crate::routing::Target;
use crate::tokens::{NewToken, derive_policies};
use crate::trash::Actor;
use crate::{Error, Kernel, Operation, Request, transaction};

/// Sets the claim of an authorized request. `tx` is in its namespace.
pub(crate) fn claim_request(
    kernel: &Kernel,
    request: &Request,
    target: &Target,
    permit: &Permit,
    tx: &Transaction,
) {
    if request.operation.reads() && !kernel.is_disk_full() {
        return;
    }
    let (purpose, mount) = match target {
        Target::System { route, .. } => (route.purpose, None),
        Target::Mount { engine, mount, path, .. } => {
            let class = if mount.is_auth() { Class::Auth } else { Class::Secret };
            let declared = match target.is_plugin() {
                true => plugin_purpose(request.operation, path),
                false => engine.purpose(&mount.options, request.operation, path),
            };
            let default = Purpose::of(class, request.operation, permit.caller.is_none());
            (declared.unwrap_or(default), Some(&mount.id))
        }
    };
    let is_step = purpose == Purpose::Login && permit.caller.is_none();
    match is_step && tx.namespace() == NamespaceId::ROOT {
        true => set(Claim::share(Pool::LoginSteps, mount)),
        false => claim_for(kernel, purpose, permit, tx),
    }
}

/// Plugins do not describe their routes, so the usual names identify their removals.
fn plugin_purpose(operation: Operation, path: &str) -> Option<Purpose> {
    let verb = path.split(['/', '-']).next()?;
    let removes = ["delete", "destroy", "revoke", "tidy"].contains(&verb);
    (removes && !operation.reads()).then_some(Purpose::Removal)
}

/// Sets the claim of a request with this purpose.
pub(crate) fn claim_for(kernel: &Kernel, purpose: Purpose, permit: &Permit, tx: &Transaction) {
    set(match permit.caller.as_ref().map(|caller| &caller.record) {
        _ if purpose == Purpose::Ordinary => Claim::Ordinary,
        // A request that began before the disk was full may finish.
        _ if !kernel.is_disk_full() => Claim::Unlimited,
        Some(token) => {
            let tenant = tenant_of(kernel, token.namespace().unwrap_or(tx.namespace()));
            let user = (&token.entity_id, &token.display_name);
            let policies = permit.identity().map(|it| it.with(&token.policies));
            derive_claim(
                purpose,
                &tenant,
                permit.acl(),
                policies.as_deref().unwrap_or(&token.policies),
                user,
            )
        }
        None => derive_claim(purpose, &tenant_of(kernel, tx.namespace()), permit.acl(), &[], ()),
    });
}

/// Charges the rest of a login to the user whose credentials it has verified.
pub fn claim_login(
    kernel: &Kernel,
    new: &NewToken,
    identity: Option<&Identity>,
    now_ms: u64,
    tx: &mut Transaction,
) -> Result<(), Error> {
    if kernel.is_disk_full() {
        let own = derive_policies(&new.policies, !new.no_default_policy);
        let policies = identity.map_or(own.as_slice().into(), |identity| identity.with(&own));
        let tx = &mut transaction::aside(&kernel.barrier, tx);
        let acl = kernel.policies.rights(tx, &policies, "", now_ms)?.acl;
        let (tenant, user) =
            (tenant_of(kernel, tx.namespace()), (&new.entity_id, &new.display_name));
        set(derive_claim(Purpose::Login, &tenant, &acl, &policies, user));
    }
    Ok(())
}

/// Rations a deletion that copies a record into the trash of a full disk. It frees nothing, so an
/// operator's unlimited claim could otherwise use up the space that a purge needs. Secrets have their
/// own account, so that deleting many of them does not prevent the removal of someone's access.
pub(crate) fn ration_trash(actor: &Actor, is_secret: bool) {
    if current() == Claim::Unlimited {
        set(Claim::share(Pool::Trash, (&actor.entity_id, &actor.name, is_secret)));
    }
}

/// The claim of a namespace's jobs and external revocations.
pub fn background_claim(kernel: &Kernel, namespace: NamespaceId) -> Claim {
    match namespace == NamespaceId::ROOT {
        true => Claim::Unlimited,
        false => Claim::share(Pool::Removals, tenant_of(kernel, namespace)),
    }
}

/// Each operator has an account. The instances of an application have the same policies, and so
/// share one. A tenant can invent policies and users, so it has just two: with `sudo`, and without.
fn derive_claim(
    purpose: Purpose,
    tenant: &str,
    acl: &Acl,
    policies: &[String],
    user: impl Hash,
) -> Claim {
    let has_sudo = acl.is_root()
        || acl.rules().iter().any(|rule| rule.grant.capabilities.contains(Capability::Sudo));
    let account = (tenant, has_sudo, tenant.is_empty().then_some(policies));
    match (purpose, has_sudo && tenant.is_empty()) {
        (Purpose::Removal, true) => Claim::Unlimited,
        (Purpose::Control, true) => Claim::share(Pool::OperatorControl, user),
        (Purpose::Login, true) => Claim::share(Pool::OperatorLogins, user),
        (Purpose::Removal, false) => Claim::share(Pool::Removals, account),
        (Purpose::Control, false) => Claim::share(Pool::Control, account),
        (Purpose::Login, false) => Claim::share(Pool::Logins, account),
        _ => Claim::Ordinary,
    }
}

/// The name of the top-level namespace; empty only for the root.
fn tenant_of(kernel: &Kernel, id: NamespaceId) -> String {
    let table = kernel.namespaces.current();
    let name = table.by_id(id).and_then(|namespace| namespace.path.split('/').next());
    name.unwrap_or(if id == NamespaceId::ROOT { "" } else { "/" }).to_owned()
}

impl Kernel {
    /// Whether this node's disk is full, so that only writes with a claim succeed.
    pub fn is_disk_full(&self) -> bool {
        self.barrier.ledger().is_full()
    }
}
