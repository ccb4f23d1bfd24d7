//! Reserves the names of the keys that a restore discards.
//!
//! A new key under such a name would hide the loss, and could reuse the discarded one's numbers.
//! This applies to every engine that declares the fact `reserves_key_names`.

use std::collections::BTreeSet;
use std::sync::Arc;

use conclave_barrier::{CommitOutcome, NamespaceId, Transaction};
use conclave_kernel::mounts::MountRecord;
use conclave_kernel::transaction::{self, ATTEMPTS_MAX};
use conclave_kernel::{Error, ErrorCode, Kernel, Operation, errors};
use conclave_mount::Request;
use serde_json::Value;

use crate::Core;

/// The key names that were in use or reserved before a restore.
#[derive(Default)]
pub(crate) struct KeyNames {
    mounts: Vec<MountNames>,
    warnings: Vec<String>,
}

struct MountNames {
    namespace: NamespaceId,
    id: Vec<u8>,
    namespace_path: String,
    path: String,
    names: BTreeSet<String>,
}

impl Core {
    /// Lists the key names before a restore. It does not fail, because corrupt data is a reason to
    /// restore.
    pub(crate) async fn key_names(&self) -> KeyNames {
        let (kernel, mut found) = (self.kernel(), KeyNames { mounts: vec![], warnings: vec![] });
        let table = kernel.namespaces.at(&mut kernel.transaction());
        let table = table.unwrap_or_else(|_| kernel.namespaces.current());
        let children = table.all().filter(|it| !it.is_root() && !it.removed);
        let mut namespaces = vec![(NamespaceId::ROOT, "")];
        namespaces.extend(children.filter_map(|it| Some((it.id().ok()?, it.path.as_str()))));
        for (id, path) in namespaces {
            if let Err(error) = Box::pin(found.add(kernel, id, path)).await {
                let namespace = if path.is_empty() { "root" } else { path };
                found.warnings.push(format!(
                    "key names in the namespace {namespace} may not be reserved: {}",
                    error.message
                ));
            }
        }
        found
    }

    /// Reserves those of the names that the restored mounts lack, and returns warnings for the
    /// operator. Runs on the leader.
    pub(crate) async fn reserve_key_names(
        &self,
        KeyNames { mounts, mut warnings }: KeyNames,
    ) -> Vec<String> {
        for mut mount in mounts {
            let reserved = Box::pin(mount.reserve(self.kernel())).await;
            let path = mount.namespace_path + &mount.path;
            match reserved {
                Ok(0) => {}
                Ok(count) => warnings.push(format!(
                    "key names in {path} that the backup lacks are now reserved: {count}; see \
                     `conclave list {path}reserved-keys`"
                )),
                Err(error) => warnings.push(format!(
                    "key names in {path} that the backup lacks are not reserved: {}",
                    error.message
                )),
            }
        }
        warnings
    }
}

impl KeyNames {
    async fn add(
        &mut self,
        kernel: &Kernel,
        namespace: NamespaceId,
        prefix: &str,
    ) -> Result<(), Error> {
        let tx = &mut kernel.transaction();
        kernel.enter(tx, namespace)?;
        let table = kernel.mounts.at(tx)?;
        let mounts = table.mounts().filter(|it| kernel.engines.facts(it).reserves_key_names);
        for mount in Vec::from_iter(mounts) {
            let (id, path) = (mount.id.clone(), mount.path.clone());
            let names = taken_names(kernel, tx, mount).await?;
            self.mounts.extend((!names.is_empty()).then_some(MountNames {
                namespace,
                id,
                namespace_path: prefix.to_owned(),
                path,
                names,
            }));
        }
        Ok(())
    }
}

impl MountNames {
    /// Returns how many it has reserved. The path becomes the mount's path in the backup.
    async fn reserve(&mut self, kernel: &Kernel) -> Result<usize, Error> {
        let (mut count, mut conflicts) = (0, 0);
        while conflicts < ATTEMPTS_MAX {
            let (mut tx, now_ms) = transaction::begin(&kernel.barrier).await?;
            kernel.enter(&mut tx, self.namespace)?;
            let table = kernel.mounts.at(&mut tx)?;
            let missing = || Error::invalid("the backup has no such mount");
            let mount = table.by_id(&self.id).ok_or_else(missing)?;
            self.path.clone_from(&mount.path);
            let aside = &mut transaction::aside(&kernel.barrier, &mut tx);
            let taken = taken_names(kernel, aside, mount).await?;
            let batch = Vec::from_iter(self.names.difference(&taken).take(BATCH_NAMES));
            if batch.is_empty() {
                return Ok(count);
            }
            let view = Arc::new(mount.view(&kernel.settings));
            for name in &batch {
                let request =
                    Request::internal(&format!("reserved-keys/{name}"), now_ms, view.clone());
                kernel.serve_in_mount(&mut tx, mount, &request).await?;
            }
            match tx.commit(None).await.map_err(errors::from_barrier)? {
                CommitOutcome::Applied { .. } => count += batch.len(),
                _ => conflicts += 1,
            }
        }
        Err(Error::new(ErrorCode::Busy, "other writes keep changing its keys"))
    }
}

/// The names of a mount's keys and reservations.
async fn taken_names(
    kernel: &Kernel,
    tx: &mut Transaction,
    mount: &MountRecord,
) -> Result<BTreeSet<String>, Error> {
    let (mut names, view) = (BTreeSet::new(), Arc::new(mount.view(&kernel.settings)));
    for path in ["keys/", "reserved-keys/"] {
        let mut request = Request::internal(path, tx.view().stamped_ms(), view.clone());
        request.operation = Operation::List;
        loop {
            let response = match kernel.read_mount(tx, mount, &request).await {
                Err(error) if error.code == ErrorCode::NotFound => break,
                response => response?,
            };
            let data: Value = serde_json::from_slice(&response.data.unwrap_or_default())
                .map_err(|_| Error::internal("a list is not JSON"))?;
            let page = data["keys"].as_array().into_iter().flatten().filter_map(Value::as_str);
            request.page.after = page.clone().next_back().map(String::from);
            names.extend(page.map(String::from));
            if !response.has_more {
                break;
            }
        }
    }
    Ok(names)
}

/// The most names that one log entry reserves.
const BATCH_NAMES: usize = 256;
