//! `sys/trash/allow-logins`: opens the logins that a restore has closed.

use conclave_barrier::{Path, Transaction};
use conclave_kernel::endpoint::Context;
use conclave_kernel::internal::Data;
use conclave_kernel::namespaces::NamespaceRecord;
use conclave_kernel::trash::Entry;
use conclave_kernel::{Error, ErrorCode, errors, rows};
use conclave_mount::effects::Detail;
use conclave_policy::Capability;
use conclave_routes::trash::Kind;

use super::contents::Contents;
use super::guards::Subject;
use super::kinds::api_path;
use super::opening::{Opening, Opens};
use super::report::summary;
use super::scope::Scope;

/// An auth mount or child namespace whose logins are closed.
struct Closed {
    path: String,
    api_path: String,
    row: Path,
    /// The namespace of the logins.
    namespace: NamespaceRecord,
    /// Set for an auth mount.
    accessor: Option<String>,
}

pub(super) async fn allow(cx: &mut Context<'_>) -> Result<Data<()>, Error> {
    let scope = Scope::of(cx)?;
    let Some(closed) = closed(&scope, cx.tx)?.into_iter().find(|one| one.path == cx.name()) else {
        return Err(Error::new(
            ErrorCode::NotFound,
            "no auth method or child namespace at this path has closed logins; see 'sys/trash'",
        ));
    };
    scope.require(Capability::Update, &closed.api_path)?;
    let entry: Entry = rows::read(cx.tx, &closed.row)?.unwrap_or_default();
    let opens = closed.accessor.as_deref().map_or(Opens::Namespace, Opens::Logins);
    let subject = Subject {
        scope: &scope.in_namespace(cx.tx, closed.namespace)?,
        entry: &entry,
        opening: &Opening::new(opens, cx.call.location.full_path(&closed.path)),
        contents: &Contents::default(),
        is_lost: false,
    };
    let missing = Box::pin(subject.missing()).await?;
    let warning = (!missing.is_empty())
        .then(|| format!("restrictions that are still missing: {}", summary(&missing)));
    cx.tx.delete(&closed.row).map_err(errors::from_barrier)?;
    cx.call.note(Detail::Object(closed.api_path));
    Ok(Data::empty().with_warnings(warning))
}

/// Lists the auth mounts and child namespaces whose logins are closed, except those that the
/// caller's policies hide.
pub(super) fn closed_paths(scope: &Scope<'_>, tx: &mut Transaction) -> Result<Vec<String>, Error> {
    let shown = closed(scope, tx)?.into_iter().filter(|one| !scope.hides_path(&one.api_path));
    Ok(shown.map(|one| one.path).collect())
}

fn closed(scope: &Scope<'_>, tx: &mut Transaction) -> Result<Vec<Closed>, Error> {
    let (mounts, namespaces) = (scope.kernel.mounts.at(tx)?, scope.kernel.namespaces.at(tx)?);
    let (here, mut found) = (&scope.namespace.path, Vec::new());
    let mut add = |kind: Kind<'static>, path: &str, row, namespace: &NamespaceRecord, accessor| {
        let path = path.trim_end_matches('/');
        found.push(Closed {
            path: path.into(),
            api_path: api_path(kind, path),
            row,
            namespace: namespace.clone(),
            accessor,
        });
    };
    for mount in ids(tx, rows::closed_mount)?.iter().filter_map(|id| mounts.by_id(id)) {
        add(
            Kind::Auth,
            &mount.path,
            rows::closed_mount(&mount.id),
            &scope.namespace,
            Some(mount.accessor.clone()),
        );
    }
    let ids = ids(tx, rows::closed_namespace)?;
    for child in namespaces.below(here).filter(|child| ids.binary_search(&child.id).is_ok()) {
        if let Some(name) = child.below(here).filter(|name| name.matches('/').count() == 1) {
            add(Kind::Namespace, name, rows::closed_namespace(&child.id), child, None);
        }
    }
    Ok(found)
}

/// Lists the IDs of the mounts or namespaces that have a marker, sorted. `row` gives the marker's
/// path for an ID.
fn ids(tx: &mut Transaction, row: fn(&[u8]) -> Path) -> Result<Vec<Vec<u8>>, Error> {
    let mut directory = row(&[]);
    directory.segments.pop();
    let names = tx.list(&directory, None, usize::MAX).map_err(errors::from_barrier)?.names;
    Ok(names.iter().filter_map(|name| hex::decode(name).ok()).collect())
}
