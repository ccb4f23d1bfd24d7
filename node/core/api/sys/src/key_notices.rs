//! What backups, drills and the trash state about managed keys, whose material is outside the cluster.
//!
//! A notice never fails its request. What cannot be read, such as a sealed namespace, is left out.

use conclave_barrier::{NamespaceId, Transaction};
use conclave_kernel::internal::bound_keys;
use conclave_kernel::mounts::MountRecord;
use conclave_kernel::{Error, Kernel};
use conclave_mount::internal::Claim;
use conclave_routes::consequences::{Consequence, Kind};

use crate::managed_keys::KeyRecord;

/// The UUID and the API path of each key that is registered in a namespace.
pub fn registrations(kernel: &Kernel, namespace: NamespaceId) -> Vec<(String, String)> {
    let keys = read_in(kernel, namespace, KeyRecord::all);
    keys.iter().map(|key| (key.id.clone(), key.path())).collect()
}

/// The full path and the ID of every namespace, starting with the root.
pub fn namespaces(kernel: &Kernel) -> Vec<(String, NamespaceId)> {
    let table = kernel.namespaces.at(&mut kernel.transaction());
    let children = table.iter().flat_map(|table| table.below("")).filter(|it| !it.is_root());
    let children = children.filter_map(|it| Some((it.path.clone(), it.id().ok()?)));
    [(String::new(), NamespaceId::ROOT)].into_iter().chain(children).collect()
}

/// The full paths of all objects in the cluster whose keys are on devices.
pub fn bound_objects(kernel: &Kernel) -> Vec<String> {
    let mut all = Vec::new();
    for (path, namespace) in namespaces(kernel) {
        all.extend(read_in(kernel, namespace, |tx| {
            let table = kernel.mounts.at(tx)?;
            let objects = table.mounts().flat_map(|mount| objects_of(kernel, tx, mount));
            Ok(objects.map(|object| format!("{path}{object}")).collect())
        }));
    }
    all
}

/// States which keys a backup of this cluster lacks.
pub fn of_backup(kernel: &Kernel) -> Option<String> {
    let text = "No backup contains the managed keys of these objects, so a restored cluster needs \
                their devices";
    Consequence::naming(Kind::Other, text, bound_objects(kernel)).map(|it| it.message)
}

/// States that deleting or purging a mount of `namespace` destroys none of its managed keys.
pub(crate) fn of_mount(
    kernel: &Kernel,
    namespace: NamespaceId,
    mount: &MountRecord,
) -> Option<String> {
    let objects = read_in(kernel, namespace, |tx| Ok(objects_of(kernel, tx, mount)));
    let text = "the managed keys of these objects stay on their devices";
    Consequence::naming(Kind::Other, text, objects).map(|it| it.message)
}

/// Like [`of_mount`]. It names no key, because the caller may have no rights in the namespace.
pub(crate) fn of_namespace(kernel: &Kernel, namespace: NamespaceId) -> Option<String> {
    let text = "the namespace's managed keys stay on their devices";
    (!registrations(kernel, namespace).is_empty()).then(|| text.into())
}

/// Like [`of_mount`], for a deleted key or CA. An engine lists only the objects that it still has, so
/// this goes by whether the mount could have used a managed key.
pub(crate) fn of_purged_key(
    kernel: &Kernel,
    namespace: NamespaceId,
    mount: &MountRecord,
) -> Option<String> {
    let claim = kernel.engines.of(mount).ok()?.coverage()?.managed_keys;
    let applies = matches!(claim, Claim::Hook(_)) && !registrations(kernel, namespace).is_empty();
    applies.then(|| "if it used a managed key, that key stays on its device".into())
}

/// For a purged registration.
pub(crate) const OF_REGISTRATION: &str =
    "only the registration is erased; the managed key stays on its device";

fn objects_of(kernel: &Kernel, tx: &mut Transaction, mount: &MountRecord) -> Vec<String> {
    let bound = bound_keys(kernel, tx, mount).unwrap_or_default();
    let mut objects = Vec::from_iter(bound.iter().map(|it| [&*mount.path, &it.object].concat()));
    // The versions of one key can use several managed keys.
    objects.dedup();
    objects
}

/// Reads in a transaction of its own, so that the request's commit does not depend on it.
fn read_in<T>(
    kernel: &Kernel,
    namespace: NamespaceId,
    read: impl FnOnce(&mut Transaction) -> Result<Vec<T>, Error>,
) -> Vec<T> {
    let tx = &mut kernel.transaction();
    kernel.enter(tx, namespace).and_then(|()| read(tx)).unwrap_or_default()
}
