//! The kinds of entries that system routes put into the trash.

use conclave_kernel::restorable::Kind;
use conclave_kernel::trash::Entry;

use super::{password_policy, policy, quotas};

const OWN: &[Kind] = &[
    Kind::of::<policy::DeletedPolicy>(),
    Kind::of::<password_policy::DeletedPolicy>(),
    Kind::of::<quotas::SavedQuotas>(),
];

/// `None` for a mount, a namespace, and what an engine deleted.
pub(super) fn of(entry: &Entry) -> Option<&'static Kind> {
    let all = [OWN, conclave_identity_api::TRASH_KINDS, conclave_token_api::TRASH_KINDS];
    all.into_iter().flatten().find(|kind| entry.mount.is_empty() && kind.name == entry.kind)
}

/// The path that creates and deletes what the trash has at `path`.
pub(super) fn api_path(kind: &str, path: &str) -> String {
    let route = match kind {
        "namespace" => "sys/namespaces/",
        "mount" => "sys/mounts/",
        "auth" => "sys/",
        _ => "",
    };
    [route, path].concat()
}
