//! Namespaces in the trash of their parent.

use conclave_barrier::{NamespaceId, Transaction};
use conclave_kernel::endpoint::Context;
use conclave_kernel::namespaces::NamespaceRecord;
use conclave_kernel::trash::{self, Entry};
use conclave_kernel::{Error, ErrorCode, Kernel, errors, restorable, rows};
use conclave_policy::Capability;
use conclave_routes::trash::Kind;
use prost::Message;

use super::kinds::api_path;
use super::quotas::SavedQuotas;
use super::scope::Scope;
use super::usage;
use crate::mounts::check_free_in;

/// The namespace's own record stays in the namespace table. Tags are never reused.
#[derive(Clone, PartialEq, Message)]
struct DeletedNamespace {
    #[prost(bytes = "vec", tag = "1")]
    id: Vec<u8>,
    #[prost(message, required, tag = "2")]
    quotas: SavedQuotas,
}

/// Puts a namespace that is being deleted into its parent's trash, unless the trash is off. Returns
/// a warning if the deletion is permanent for another reason, or frees no space on a full disk.
pub(crate) fn keep(
    cx: &mut Context<'_>,
    namespace: &NamespaceRecord,
) -> Result<Vec<String>, Error> {
    let (here, mut warnings) = (cx.tx.namespace(), Vec::new());
    if trash::retention_ms(cx.tx)? == 0 {
        return Ok(warnings);
    }
    if !usage::can_keep(cx.kernel, cx.tx, namespace)? {
        return Ok(vec!["the trash has too many namespaces, so this deletion is permanent".into()]);
    }
    match cx.kernel.enter(cx.tx, namespace.parent()?) {
        // A namespace whose shares are lost can be deleted only after its children.
        Err(error) if error.code == ErrorCode::Sealed => {
            warnings.push("the parent namespace is sealed, so this deletion is permanent".into());
        }
        entered => {
            entered?;
            let quotas = SavedQuotas::below(cx.kernel, cx.tx, &namespace.path)?;
            let name = namespace.path.rsplit_terminator('/').next().unwrap_or_default();
            let entry =
                restorable::make_entry(cx.kernel, cx.call, cx.tx, Kind::Namespace.name(), name)?;
            restorable::keep(
                cx.tx,
                &entry,
                &DeletedNamespace { id: namespace.id.clone(), quotas },
            )?;
            rows::write(cx.tx, &rows::retained_namespace(&namespace.id), &())?;
            warnings.extend(cx.kernel.is_disk_full().then(|| trash::DISK_FULL_WARNING.into()));
        }
    }
    cx.kernel.enter(cx.tx, here).map(|()| warnings)
}

pub(super) fn record(
    kernel: &Kernel,
    tx: &mut Transaction,
    entry: &Entry,
) -> Result<NamespaceRecord, Error> {
    let DeletedNamespace { id, .. } = restorable::record(tx, entry)?;
    let table = kernel.namespaces.at(tx)?;
    let found = id.try_into().ok().and_then(|id| table.by_id(NamespaceId(id)));
    let found = found.ok_or_else(|| Error::internal("a namespace in the trash has no record"))?;
    Ok(NamespaceRecord::clone(found))
}

/// Makes the namespace reachable again, and returns warnings. Its lock and seal are unchanged.
pub(super) fn restore(
    scope: &Scope<'_>,
    tx: &mut Transaction,
    entry: &Entry,
) -> Result<Vec<String>, Error> {
    let (kernel, name) = (scope.kernel, format!("{}/", entry.name));
    scope.require(Capability::Update, &api_path(Kind::Namespace, &entry.name))?;
    check_free_in(kernel, tx, &scope.namespace.path, &name)?;
    let DeletedNamespace { id, quotas } = restorable::record(tx, entry)?;
    tx.delete(&rows::retained_namespace(&id)).map_err(errors::from_barrier)?;
    rows::write(tx, &rows::restored_namespace(&id), &scope.call.now_ms)?;
    kernel.namespaces.at(tx)?.change(tx, &id, |namespace| namespace.removed = false)?;
    quotas.restore_below(tx, &[scope.namespace.path.as_str(), &name].concat())
}

/// Removes the marker that retains a deleted namespace, so that the background cleanup erases its
/// rows.
pub(super) fn erase(tx: &mut Transaction, entry: &Entry) -> Result<(), Error> {
    let DeletedNamespace { id, .. } = restorable::record(tx, entry)?;
    tx.delete(&rows::retained_namespace(&id)).map_err(errors::from_barrier)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_layout() {
        let deleted = DeletedNamespace { id: vec![1], ..DeletedNamespace::default() };
        assert_eq!(hex::encode(deleted.encode_to_vec()), "0a01011200");
    }
}
