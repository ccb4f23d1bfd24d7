//! `GET sys/lost-writes/values`: the lost values of a namespace, by path.

use conclave_kernel::Error;
use conclave_kernel::endpoint::Context;
use conclave_kernel::internal::Data;
use conclave_kernel::transaction::aside;
use conclave_mount::Storage;
use conclave_mount::lost_value::DIRECTORY;
use conclave_routes::lost_writes::{ListRequest, LostValue, Values};

use super::stored::{Stored, ValueKey, mount_path, storage};
use crate::trash::scope::{Owner, Scope};

const PAGE_VALUES_MAX: usize = 500;

pub(super) async fn list(cx: &mut Context<'_>, query: ListRequest) -> Result<Data<Values>, Error> {
    let (scope, table) = (Scope::of(cx)?, cx.kernel.mounts.at(cx.tx)?);
    let [prefix, after] = [query.prefix, query.after].map(Option::unwrap_or_default);
    let owners = table.mounts().filter_map(|it| Owner::new(cx.kernel, it.clone().into()));
    let owners = Vec::from_iter(owners.map(Some).chain([None]));
    // Directories and values by their full path, each with the index of its owner.
    let roots = owners.iter().map(|it| mount_path(it.as_ref()).to_owned());
    let mut pending = std::collections::BTreeSet::from_iter(roots.zip(0_usize..));
    let (mut values, mut next) = (Vec::new(), String::new());
    while let Some((path, index)) = pending.pop_first() {
        let owner = owners[index].as_ref();
        let inside = &path[mount_path(owner).len()..];
        let tx = &mut aside(&cx.kernel.barrier, cx.tx);
        if let Some((name, id)) = inside.rsplit_once('/').filter(|(_, id)| !id.is_empty()) {
            let key = ValueKey { owner: owner.cloned(), name: name.into(), id: id.into() };
            let Stored { found, value } = key.load(tx)?;
            if path > after && path.starts_with(&prefix) && !scope.hides(&found) {
                let version = (value.version > 0).then_some(value.version);
                values.push(LostValue {
                    id: id.into(),
                    path: found.path,
                    kind: value.kind,
                    version,
                });
            }
        } else if (path > after || after.starts_with(&path))
            && (path.starts_with(&prefix) || prefix.starts_with(&path))
        {
            let directory = format!("{DIRECTORY}/{inside}");
            let page =
                storage(tx, owner).list(directory.trim_end_matches('/'), None, usize::MAX)?;
            pending.extend(page.names.iter().map(|name| (format!("{path}{name}"), index)));
        }
        if values.len() == PAGE_VALUES_MAX {
            next.clone_from(&path);
            break;
        }
        if !inside.is_empty() {
            conclave_ports::yield_once().await;
        }
    }
    Data::new(&Values { values, next })
}
