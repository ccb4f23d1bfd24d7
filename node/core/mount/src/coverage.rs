//! What an engine does about each feature that spans all engines.

use crate::managed_keys::BoundKeys;

/// An engine's answer for each feature. It has no default and is exhaustive, so a new engine must
/// answer for every feature, and a new feature needs an answer from every engine.
///
/// `node/server/conclaved/tests/server/coverage` runs each claim.
#[derive(Debug, Clone, Copy)]
pub struct Coverage {
    /// A deleted object can be restored: by [`Engine::trash`](crate::Engine::trash), or by the core,
    /// which keeps the rows that a `DELETE` removes.
    pub trash: Claim,
    /// [`Engine::undone_changes`](crate::Engine::undone_changes) reports what restoring a backup
    /// would break outside the cluster.
    pub restore: Claim,
    /// What a forced promotion lost is repaired or offered for a restore: by
    /// [`Engine::repair`](crate::Engine::repair), or by the core for settings and roles.
    pub promotion: Claim,
    /// The access history records its requests, by their [`effects`](crate::effects).
    pub history: Claim,
    /// What secrets sync can copy from it.
    pub sync: Claim<SyncSource>,
    /// It has jobs or revocations that change an external system, and a pause holds them.
    pub pause: Claim,
    /// [`Engine::check_password`](crate::Engine::check_password) tests the credentials that it keeps
    /// for an external system, before a paused cluster resumes.
    pub password_check: Claim,
    /// Its keys can be on a device. Backups, drills, the trash, leak reports and the registry use the
    /// hook to name the objects whose key the cluster does not hold.
    pub managed_keys: Claim<BoundKeys>,
}

/// An engine's answer for one feature.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Claim<T = ()> {
    /// The engine has the feature's hook.
    Hook(T),
    /// The feature applies, but an operator must do its work. The text says what to do.
    Manual(&'static str),
    /// Why the feature does not apply.
    NotApplicable(&'static str),
}

impl Claim {
    /// [`Self::Hook`] for a feature that needs no further data.
    pub const HOOK: Self = Self::Hook(());
}

/// What secrets sync can copy from an engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SyncSource {
    /// Its [stored secrets](crate::internal::Facts::stores_secrets).
    Secrets,
    /// The credentials of its static roles. Each path is followed by a role's name.
    StaticRoles {
        /// The start of the path that manages a role, such as `static-roles/`.
        roles: &'static str,
        /// The start of the path that returns its credential, such as `static-creds/`.
        credentials: &'static str,
    },
}

impl SyncSource {
    /// The static roles of most engines.
    pub const STATIC_ROLES: Self =
        Self::StaticRoles { roles: Self::ROLES, credentials: Self::CREDENTIALS };
    /// Where most engines return the credentials of static roles.
    pub const CREDENTIALS: &str = "static-creds/";
    pub(crate) const ROLES: &str = "static-roles/";
}
