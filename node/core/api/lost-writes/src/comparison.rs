//! Compares the state of a returned node with the promoted cluster's.
//!
//! Both have the same history up to one log index. An old row with a later revision is a lost
//! write. A current row with an earlier revision that the old state lacks is a lost deletion. Unlike
//! the old log, this also covers compacted entries, and omits commits that failed their conditions.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use conclave_barrier::{Barrier, MountId, NamespaceId, Path, Transaction};
use conclave_kernel::errors::from_barrier;
use conclave_kernel::mounts::MountCache;
use conclave_kernel::namespaces::Namespaces;
use conclave_kernel::tokens::TokenRecord;
use conclave_kernel::{Error, ErrorCode, Settings, rows};
use prost::Message as _;

use crate::report::{LostWrite, Report};

/// Adds the changes that `old` made after log index `shared` to the report. It blocks while it reads
/// every name of both states, and ends early if `current` is sealed.
///
/// # Errors
/// The old state's namespaces or mounts cannot be read. Other failures become warnings.
pub fn compare(
    old: &Arc<Barrier>,
    current: Weak<Barrier>,
    shared: u64,
    report: &mut Report,
) -> Result<(), Error> {
    let comparison = Comparison {
        old: Side { barrier: Arc::downgrade(old), namespaces: Namespaces::default() },
        current: Side { barrier: current, namespaces: Namespaces::default() },
        mounts: MountCache::open(old, Settings::default())?,
        shared,
    };
    let table = comparison.old.namespaces.at(&mut comparison.old.begin(NamespaceId::ROOT)?)?;
    let mut namespaces = vec![(NamespaceId::ROOT, "")];
    for namespace in table.all().filter(|namespace| !namespace.is_root()) {
        namespaces.push((namespace.id()?, &namespace.path));
    }
    let mut found = Found::default();
    for (id, path) in namespaces {
        if let Err(error) = comparison.namespace(id, path, &mut found) {
            report.warn(&format!("the namespace /{path}"), &error.message);
        }
    }
    report.writes = found.writes.into_iter().map(|(_, write)| write).collect();
    report.omitted = found.omitted;
    Ok(())
}

struct Comparison {
    old: Side,
    current: Side,
    /// The old state's.
    mounts: MountCache,
    shared: u64,
}

struct Side {
    barrier: Weak<Barrier>,
    namespaces: Namespaces,
}

/// Receives a row and its revision, with a transaction in which it exists.
type Visit<'a> = dyn FnMut(&mut Transaction, &Path, u64) -> Result<(), Error> + 'a;

impl Comparison {
    fn namespace(&self, id: NamespaceId, path: &str, found: &mut Found) -> Result<(), Error> {
        let table = self.mounts.at(&mut self.old.begin(id)?)?;
        let mut trees = vec![(rows::of_mount(MountId::CORE), SYSTEM, "system")];
        trees.extend(table.mounts().map(|it| (rows::of_mount(it.id()), &*it.path, &*it.kind)));
        if id == NamespaceId::ROOT {
            trees.push((rows::tokens(), TOKENS, "token"));
        }
        for (root, mount, kind) in trees {
            self.tree(id, &root, &mut |tx, row, revision| {
                if let Some(key) = display_key(tx, kind, row)? {
                    found.add(LostWrite {
                        namespace: path.into(),
                        mount: mount.into(),
                        key,
                        revision,
                    });
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Visits the lost changes below `root`. A deletion has revision 0.
    fn tree(&self, id: NamespaceId, root: &Path, lost: &mut Visit<'_>) -> Result<(), Error> {
        self.old.walk(id, root, &mut |tx, row, revision| {
            if revision > self.shared { lost(tx, row, revision) } else { Ok(()) }
        })?;
        let deletions = self.current.walk(id, root, &mut |tx, row, revision| {
            let is_deleted = (1..=self.shared).contains(&revision)
                && self.old.begin(id)?.revision_of(row).map_err(from_barrier)? == 0;
            if is_deleted { lost(tx, row, 0) } else { Ok(()) }
        });
        // Only the old cluster may have this namespace.
        deletions
            .or_else(|error| if error.code == ErrorCode::NotFound { Ok(()) } else { Err(error) })
    }
}

impl Side {
    fn begin(&self, namespace: NamespaceId) -> Result<Transaction, Error> {
        let sealed = || Error::new(ErrorCode::Sealed, "this node was sealed");
        let barrier = self.barrier.upgrade().ok_or_else(sealed)?;
        let mut tx = barrier.transaction(barrier.ledger().view());
        self.namespaces.enter(&barrier, &mut tx, namespace).map(|()| tx)
    }

    /// Visits every row below `root`. Each page has its own view, so that none expires.
    fn walk(
        &self,
        namespace: NamespaceId,
        root: &Path,
        visit: &mut Visit<'_>,
    ) -> Result<(), Error> {
        let mut pages = vec![(root.clone(), None)];
        while let Some((directory, cursor)) = pages.pop() {
            let mut tx = self.begin(namespace)?;
            let page = tx.scan_page(&directory, cursor.as_ref(), PAGE_NAMES);
            let (names, next) = page.map_err(from_barrier)?;
            pages.extend(next.map(|next| (directory.clone(), Some(next))));
            for name in names {
                let mut child = directory.clone();
                child.segments.push(name.strip_suffix('/').unwrap_or(&name).to_owned());
                if child.mount == MountId::CORE && DERIVED.contains(&child.segments[0].as_str()) {
                    continue;
                }
                if name.ends_with('/') {
                    pages.push((child, None));
                } else {
                    let revision = tx.revision_of(&child).map_err(from_barrier)?;
                    visit(&mut tx, &child, revision)?;
                }
            }
        }
        Ok(())
    }
}

/// The name by which an operator knows a row: a secret's path, a token's accessor, or else the
/// storage key. `None` for a row that only accompanies another.
fn display_key(tx: &mut Transaction, kind: &str, row: &Path) -> Result<Option<String>, Error> {
    let key = row.segments.join("/");
    Ok(match (kind, key.split_once('/')) {
        ("token", _) => {
            rows::read::<TokenRecord>(tx, row)?.map(|token| format!("accessors/{}", token.accessor))
        }
        ("kv" | "generic", Some(("names" | "secrets", name))) => Some(name.to_owned()),
        ("kv" | "generic", Some(("objects", _))) | (_, Some(("trash", _))) => None,
        _ => Some(key),
    })
}

/// The changes that fit into a report. New tokens and leases are dropped first, because they are
/// many, and clients replace them by themselves.
#[derive(Default)]
struct Found {
    writes: BTreeSet<(bool, LostWrite)>,
    bytes: usize,
    omitted: u64,
}

impl Found {
    fn add(&mut self, write: LostWrite) {
        let size = |write: &LostWrite| write.encoded_len() + FRAME_BYTES;
        let is_lease = write.mount == SYSTEM && write.key.starts_with("leases/");
        let is_minor = write.revision > 0 && (is_lease || write.mount == TOKENS);
        self.bytes += size(&write);
        self.writes.insert((is_minor, write));
        while self.bytes > REPORT_BYTES_MAX
            && let Some((_, dropped)) = self.writes.pop_last()
        {
            self.bytes -= size(&dropped);
            self.omitted += 1;
        }
    }
}

const SYSTEM: &str = "sys/";
const TOKENS: &str = "auth/token/";
/// Indexes and bookkeeping of the core, which no client wrote.
const DERIVED: [&str; 11] = [
    "access-history",
    "authority",
    "cluster-secrets",
    "jobs",
    "lease-holders",
    "lease-wheel",
    "namespace-shards",
    "policy-history",
    "quota-tokens",
    "trash",
    "versions",
];
const PAGE_NAMES: usize = 256;
/// A report is one row.
const REPORT_BYTES_MAX: usize = 960 << 10;
/// The tag and length of an encoded change.
const FRAME_BYTES: usize = 3;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_report_drops_new_tokens_before_secrets_and_revocations() {
        let write = |mount: &str, number: u64, revision| {
            let key = format!("{number:0100}");
            LostWrite { namespace: String::new(), mount: mount.into(), key, revision }
        };
        let mut found = Found::default();
        (0..10_000).for_each(|number| found.add(write(TOKENS, number, 7)));
        let important = [write(TOKENS, 10_000, 0), write("secret/", 1, 7)];
        important.iter().for_each(|write| found.add(write.clone()));
        let writes = Vec::from_iter(found.writes.into_iter().map(|(_, write)| write));
        assert!(writes.starts_with(&important) && found.omitted > 0);
        assert_eq!(writes.len() as u64 + found.omitted, 10_002);
        assert!(Report { writes, ..Report::default() }.encoded_len() <= REPORT_BYTES_MAX);
    }
}
