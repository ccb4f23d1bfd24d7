//! Searches all stored secrets for the values that a leak has read.
//!
//! Only secrets that the caller may read are compared. Otherwise a caller could store guesses, read
//! them with another token, and learn from that token's report which secrets have those values.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use conclave_barrier::Transaction;
use conclave_budget::Charge;
use conclave_kernel::call::Call;
use conclave_kernel::mounts::{MountRecord, MountStorage, disabled};
use conclave_kernel::namespaces::NamespaceRecord;
use conclave_kernel::{Error, Kernel, transaction, trash};
use conclave_mount::stored_secrets::StoredVersion;

use super::secrets::{Exposure, Reads};
use super::unknown::Unknown;
use crate::declared;
use crate::fingerprint::{self, Format};
use crate::journal::yield_now;
use crate::record::{ENTRY_BYTES, Span};

/// Shorter values, such as `true`, `admin` and port numbers, occur in many unrelated secrets.
const VALUE_BYTES_MIN: usize = 6;

/// The values that were read, in any namespace.
pub(super) struct Leaked {
    /// Each with the index of its source.
    fingerprints: BTreeSet<(u32, usize)>,
    sources: Vec<Source>,
    memory: Charge,
}

/// A secret that was read.
pub(super) struct Source {
    pub(super) prefix: String,
    pub(super) path: String,
    pub(super) span: Span,
}

impl Leaked {
    pub(super) fn new(memory: Charge) -> Self {
        Self { fingerprints: BTreeSet::new(), sources: Vec::new(), memory }
    }

    pub(super) fn add(&mut self, prefix: &str, path: String, reads: &Reads) -> Result<(), Error> {
        let bytes = 2 * size_of::<(u32, usize)>() * reads.fingerprints.len();
        self.memory.add(ENTRY_BYTES + prefix.len() + path.len() + bytes)?;
        self.fingerprints.extend(reads.fingerprints.iter().map(|it| (*it, self.sources.len())));
        self.sources.push(Source { prefix: prefix.to_owned(), path, span: reads.span });
        Ok(())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.fingerprints.is_empty()
    }

    /// A secret in which a value was read, if possible in the namespace `prefix`.
    fn source(&self, fingerprint: u32, prefix: &str) -> Option<&Source> {
        let all = self.fingerprints.range((fingerprint, 0)..=(fingerprint, usize::MAX));
        let mut all = all.map(|(_, index)| &self.sources[*index]);
        all.clone().find(|source| source.prefix == prefix).or_else(|| all.next())
    }
}

/// A secret that has a leaked value.
pub(super) struct Match<'a> {
    pub(super) prefix: &'a str,
    pub(super) path: String,
    pub(super) mount: &'a MountRecord,
    pub(super) status: Exposure,
    pub(super) keys: Vec<String>,
    pub(super) source: &'a Source,
}

pub(super) struct Search<'a, F> {
    pub(super) kernel: &'a Kernel,
    pub(super) call: &'a Call<'a>,
    pub(super) leaked: &'a Leaked,
    /// The monotonic time at which the search gives up.
    pub(super) deadline: Duration,
    pub(super) unknown: &'a mut BTreeSet<Unknown>,
    pub(super) report: F,
}

impl<F: FnMut(Match<'_>) -> Result<(), Error> + Send> Search<'_, F> {
    /// Searches the mounts of a namespace, including those in the trash.
    pub(super) async fn namespace(
        &mut self,
        namespace: &Arc<NamespaceRecord>,
    ) -> Result<(), Error> {
        let (kernel, tx) = (self.kernel, &mut self.kernel.transaction());
        kernel.enter(tx, namespace.id()?)?;
        let prefix = namespace.below(&self.call.location.namespace.path).unwrap_or_default();
        let may_read = &self.call.may_read_in(kernel, namespace, tx)?;
        let table = kernel.mounts.at(tx)?;
        for mount in Vec::from_iter(table.listed()) {
            self.mount(tx, prefix, mount, false, may_read).await?;
        }
        for id in disabled::ids(tx)? {
            if trash::has_mount(tx, &id)?
                && let Some(mount) = disabled::load(tx, &id)?
            {
                self.mount(tx, prefix, &mount, true, may_read).await?;
            }
        }
        Ok(())
    }

    async fn mount(
        &mut self,
        tx: &mut Transaction,
        prefix: &str,
        mount: &MountRecord,
        is_deleted: bool,
        may_read: &(impl Fn(&str) -> bool + Sync),
    ) -> Result<(), Error> {
        let (kernel, mut reported) = (self.kernel, String::new());
        let engine = kernel.engines.of(mount).ok();
        let Some(mut versions) = engine.and_then(|it| it.stored_secrets(self.call.now_ms)) else {
            return Ok(());
        };
        loop {
            if kernel.ports.clock.monotonic() > self.deadline {
                self.unknown.insert(Unknown::SearchUnfinished);
                return Ok(());
            }
            yield_now().await;
            // A transaction remembers all that it has read.
            let tx = &mut transaction::aside(&kernel.barrier, tx);
            let Some(mut version) = versions.next(&mut MountStorage::new(tx, mount))? else {
                return Ok(());
            };
            version.is_deleted |= is_deleted;
            let route = declared::reader_of(kernel, mount, &version.name);
            if !route.is_some_and(|(path, _)| may_read(&format!("{}{path}", mount.path))) {
                self.unknown.insert(Unknown::SecretsSkipped);
            } else if version.name != reported && self.compare(prefix, mount, &version)? {
                reported = version.name;
            }
        }
    }

    /// Reports a version if it has a leaked value, and returns whether it has.
    fn compare(
        &mut self,
        prefix: &str,
        mount: &MountRecord,
        version: &StoredVersion,
    ) -> Result<bool, Error> {
        let (barrier, leaked, mut first) = (&self.kernel.barrier, self.leaked, None);
        let remains =
            fingerprint::compare(barrier, Format::Plain(0), &version.data, |hash, json| {
                let is_long = json.trim_matches('"').len() >= VALUE_BYTES_MIN;
                let source = leaked.source(hash, prefix).filter(|_| is_long);
                first = first.or(source);
                source.is_some()
            });
        let Some(source) = first else { return Ok(false) };
        let (status, keys) = match version {
            StoredVersion { is_deleted: true, .. } => (Exposure::Deleted, Vec::new()),
            StoredVersion { is_replaced: true, .. } => (Exposure::Changed, Vec::new()),
            _ if remains.has_others => (Exposure::PartlyChanged, remains.keys),
            _ => (Exposure::Unchanged, remains.keys),
        };
        let path = format!("{prefix}{}{}", mount.path, version.name);
        (self.report)(Match { prefix, path, mount, status, keys, source }).map(|()| true)
    }
}
