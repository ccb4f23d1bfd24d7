//! The kinds of entries that system routes put into the trash.

use conclave_kernel::restorable;
use conclave_kernel::trash::Entry;
use conclave_routes::trash::{Container, Kind};

use super::{environment, password_policy, policy, quotas};

const OWN: &[restorable::Kind] = &[
    restorable::Kind::of::<policy::DeletedPolicy>(),
    restorable::Kind::of::<password_policy::DeletedPolicy>(),
    restorable::Kind::of::<crate::managed_keys::KeyRecord>(),
    restorable::Kind::of::<quotas::SavedQuotas>(),
    restorable::Kind::of::<environment::RemovedEnvironment>(),
];

/// Finds the hooks that restore and erase an entry of a system route. Returns `None` for a mount, a
/// namespace, or an object that an engine deleted.
pub(super) fn of(entry: &Entry) -> Option<&'static restorable::Kind> {
    let all = [
        OWN,
        conclave_identity_api::TRASH_KINDS,
        conclave_token_api::TRASH_KINDS,
        conclave_oidc::TRASH_KINDS,
    ];
    all.into_iter().flatten().find(|kind| entry.mount.is_empty() && kind.name == entry.kind)
}

/// Returns the API path that creates and deletes the object that the trash lists at `path`.
/// Policies are checked against that path.
pub(super) fn api_path(kind: Kind<'_>, path: &str) -> String {
    let route = match kind.container() {
        Some(Container::Namespace) => "sys/namespaces/",
        Some(Container::Mount) => "sys/mounts/",
        Some(Container::Auth) => "sys/",
        None => "",
    };
    [route, path].concat()
}
