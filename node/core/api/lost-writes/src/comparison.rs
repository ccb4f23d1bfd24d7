//! Lists the storage keys that a returned node changed, for the `writes` of its report. The list is
//! bounded; the repair does not depend on it.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use conclave_barrier::{Barrier, NamespaceId, Path, Transaction};
use conclave_kernel::mounts::{EngineRegistry, MountRecord};
use conclave_kernel::tokens::TokenRecord;
use conclave_kernel::{Error, rows};
use prost::Message as _;

use crate::phase::shown_path;
use crate::report::{LostWrite, Report};
use crate::side::Sides;

/// Adds the changes that `old` made after log index `shared` to the report. It blocks while it reads
/// every name of both states, and ends early if `current` is sealed.
///
/// # Errors
/// The old state's namespaces or mounts cannot be read. Other failures become warnings.
pub fn compare(
    old: &Arc<Barrier>,
    current: Weak<Barrier>,
    shared: u64,
    engines: &EngineRegistry,
    report: &mut Report,
) -> Result<(), Error> {
    compare_by(old, current, shared, &|mount| engines.facts(mount).stores_secrets, report)
}

/// Like [`compare`], with a function that selects the mounts whose rows are named as secrets.
pub(crate) fn compare_by(
    old: &Arc<Barrier>,
    current: Weak<Barrier>,
    shared: u64,
    stores_secrets: &dyn Fn(&MountRecord) -> bool,
    report: &mut Report,
) -> Result<(), Error> {
    let (sides, mut found) = (Sides::new(old, current, shared)?, Found::default());
    for (id, path) in sides.namespaces()? {
        if let Err(error) = in_namespace(&sides, id, &path, stores_secrets, &mut found) {
            report.warn(&format!("the namespace /{path}"), &error.message);
        }
    }
    report.writes = found.writes.into_iter().map(|(_, write)| write).collect();
    report.omitted = found.omitted;
    Ok(())
}

fn in_namespace(
    sides: &Sides,
    id: NamespaceId,
    path: &str,
    stores_secrets: &dyn Fn(&MountRecord) -> bool,
    found: &mut Found,
) -> Result<(), Error> {
    for (root, mount) in sides.trees(id)? {
        let (mount, tree) = match &mount {
            Some(mount) if stores_secrets(mount) => (mount.path.as_str(), Tree::Secrets),
            Some(mount) => (mount.path.as_str(), Tree::OtherMount),
            None if root.flat => (TOKENS, Tree::Tokens),
            None => (SYSTEM, Tree::System),
        };
        sides.compare(id, &root, &mut |tx, row, revision| {
            if let Some(revision) = revision
                && let Some(key) = display_key(tx, tree, row)?
            {
                found.add(LostWrite { namespace: path.into(), mount: mount.into(), key, revision });
            }
            Ok(())
        })?;
    }
    Ok(())
}

/// What the rows below one root directory are, which decides how they are named.
#[derive(Clone, Copy)]
enum Tree {
    Tokens,
    System,
    Secrets,
    OtherMount,
}

/// Returns the name by which an operator knows a row: a secret's path, a token's accessor, or else
/// the storage key. Returns `None` for a row that only accompanies another, and is not worth
/// listing.
fn display_key(tx: &mut Transaction, tree: Tree, row: &Path) -> Result<Option<String>, Error> {
    let key = shown_path(row);
    Ok(match (tree, key.split_once('/')) {
        (Tree::Tokens, _) => {
            rows::read::<TokenRecord>(tx, row)?.map(|token| format!("accessors/{}", token.accessor))
        }
        (Tree::Secrets, Some(("names" | "secrets", name))) => Some(name.to_owned()),
        (Tree::Secrets, Some(("objects", _)))
        | (Tree::System, Some(("namespace-shards", _)))
        | (_, Some(("trash", _))) => None,
        (Tree::System, Some(("sync", name)))
            if name == "changes" || name.starts_with("namespaces/") =>
        {
            None
        }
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
