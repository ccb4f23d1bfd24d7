//! Bounds what a tenant's trash takes of the namespace table, and serves `sys/trash/usage`.
//!
//! A *tenant* is a top-level namespace with its descendants. Deleted namespaces are the only entries
//! that take room in a table that tenants share. No entry is evicted to make room, because that
//! would let a caller purge without the permission.

use std::collections::BTreeMap;

use conclave_barrier::{NamespaceId, Transaction};
use conclave_kernel::endpoint::Context;
use conclave_kernel::internal::Data;
use conclave_kernel::namespaces::{NamespaceRecord, NamespaceTable};
use conclave_kernel::{Error, ErrorCode, Kernel, errors, rows, transaction, trash};
use conclave_routes::trash::{NamespaceUsage, Usage, UsageRequest};

/// A tenant whose deleted namespaces take this much, a sixteenth of the table, cannot create more.
const TENANT_BYTES_MAX: usize = 1 << 20;

/// Beyond this, its deletions are permanent. Only a tenant with many live namespaces gets here.
const KEPT_BYTES_MAX: usize = 2 * TENANT_BYTES_MAX;

/// The most namespaces that one request examines.
const PAGE_NAMESPACES: usize = 1000;

/// Checks that the tenant's trash allows a new namespace at `path`. Purged namespaces count until
/// they are erased, so that a tenant cannot outrun the cleanup.
pub(crate) fn check_room(table: &NamespaceTable, path: &str) -> Result<(), Error> {
    let bytes: usize = deleted_in_tenant(table, path).map(NamespaceTable::bytes_of).sum();
    if bytes < TENANT_BYTES_MAX {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "the deleted namespaces below {:?} take {bytes} bytes, the limit is {TENANT_BYTES_MAX}; \
         purge some with `conclave trash purge`, and try again when they have been erased",
        tenant_of(path)
    )))
}

/// Whether the tenant's trash has room for `namespace`. The root's trash has no bound.
pub(super) fn can_keep(
    kernel: &Kernel,
    tx: &mut Transaction,
    namespace: &NamespaceRecord,
) -> Result<bool, Error> {
    let table = kernel.namespaces.at(tx)?;
    let deleted = || deleted_in_tenant(&table, &namespace.path);
    let mut bytes: usize = deleted().chain([namespace]).map(NamespaceTable::bytes_of).sum();
    let tx = &mut transaction::aside(&kernel.barrier, tx);
    for other in deleted() {
        if bytes > KEPT_BYTES_MAX && !trash::has_namespace(tx, &table, other.id()?)? {
            bytes -= NamespaceTable::bytes_of(other);
        }
    }
    Ok(bytes <= KEPT_BYTES_MAX || namespace.parent()? == NamespaceId::ROOT)
}

/// Lists the deleted namespaces of the tenant that contains `path`. It omits those of an earlier
/// tenant with the same name, which are in the root's trash.
fn deleted_in_tenant<'a>(
    table: &'a NamespaceTable,
    path: &'a str,
) -> impl Iterator<Item = &'a NamespaceRecord> {
    let tenant = tenant_of(path);
    let below = table.removed().filter(move |one| one.path.starts_with(tenant));
    below.map(|one| &**one).filter(|one| !live_ancestor(table, one).is_empty())
}

fn tenant_of(path: &str) -> &str {
    path.split_inclusive('/').next().unwrap_or_default()
}

/// Returns the path of a deleted namespace's nearest ancestor that is not deleted. A purge in that
/// ancestor's trash erases it.
fn live_ancestor<'a>(table: &'a NamespaceTable, deleted: &'a NamespaceRecord) -> &'a str {
    let mut line =
        std::iter::successors(Some(deleted), |one| table.by_id(one.parent().ok()?).map(|it| &**it));
    line.find(|one| !one.removed).map_or("", |one| &one.path)
}

/// Lists the namespaces whose trash is not empty, by path.
pub(super) async fn read(
    cx: &mut Context<'_>,
    UsageRequest { after }: UsageRequest,
) -> Result<Data<Usage>, Error> {
    let (kernel, after) = (cx.kernel, after.unwrap_or_default());
    let (table, root) = (kernel.namespaces.at(cx.tx)?, NamespaceRecord::default());
    let mut deleted = BTreeMap::<&str, (usize, usize)>::new();
    for namespace in table.removed() {
        let (count, bytes) = deleted.entry(live_ancestor(&table, namespace)).or_default();
        *count += 1;
        *bytes += NamespaceTable::bytes_of(namespace);
    }
    let mut page = Vec::from_iter(after.is_empty().then_some(&root));
    page.extend(table.all().map(|one| &**one).filter(|one| one.path > after));
    let next =
        if page.len() > PAGE_NAMESPACES { page[PAGE_NAMESPACES - 1].path.as_str() } else { "" };
    page.truncate(PAGE_NAMESPACES);
    let mut namespaces = Vec::new();
    transaction::read_each(&kernel.barrier, cx.tx, &page, |tx, namespace| {
        let entries = match kernel.enter(tx, namespace.id()?) {
            Ok(()) => Some(tx.count(&rows::trash("entries"), false).map_err(errors::from_barrier)?),
            Err(error) if error.code == ErrorCode::Sealed => None,
            Err(error) => return Err(error),
        };
        let (count, bytes) = deleted.get(namespace.path.as_str()).copied().unwrap_or_default();
        if entries != Some(0) || count > 0 {
            namespaces.push(NamespaceUsage {
                path: namespace.path.clone(),
                entries,
                deleted_namespaces: count,
                table_bytes: bytes,
            });
        }
        Ok(())
    })
    .await?;
    Data::new(&Usage {
        namespaces,
        tenant_table_bytes_max: TENANT_BYTES_MAX,
        next: next.to_owned(),
    })
}
