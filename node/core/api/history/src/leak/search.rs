//! Searches all stored secrets for the values that a leak has read.
//!
//! A report must not confirm a guess. So only secrets that the caller may read are searched, and
//! only for values from such secrets. Wrapped data may be from any secret, so it is searched for
//! only if the caller may read them all.
//!
//! The history has only fingerprints. The search first recovers the values that are still stored,
//! so that it can find them within other text. They are usually in the secrets that were read, so
//! one walk over all secrets is enough.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use conclave_barrier::Transaction;
use conclave_budget::Charge;
use conclave_kernel::call::Call;
use conclave_kernel::mounts::{MountRecord, MountStorage, disabled};
use conclave_kernel::namespaces::NamespaceRecord;
use conclave_kernel::{Error, Kernel, transaction, trash};
use conclave_mount::stored_secrets::StoredVersion;
use conclave_routes::leaks::{Exposure, Reason};
use zeroize::Zeroizing;

use super::secrets::Reads;
use crate::declared;
use crate::fingerprint::{self, Format, Remains};
use crate::journal::yield_now;
use crate::record::{ENTRY_BYTES, Span};
use crate::text::{self, Needle, Needles};

/// Shorter values, such as `true`, `admin` and port numbers, occur in many unrelated secrets.
const VALUE_BYTES_MIN: usize = 6;

/// The most memory for recovered values.
const RECOVERED_BYTES_MAX: usize = 16 << 20;

/// The search yields after this much data. A yield may move it to another thread, which costs more
/// than comparing a small secret.
const STEP_BYTES: usize = 32 << 10;

/// What a version counts towards a step at least, for reading it.
const VERSION_BYTES_MIN: usize = 1 << 10;

/// The values that were read, in any namespace.
pub(super) struct Leaked {
    /// Each with the index of its source.
    fingerprints: BTreeSet<(u32, usize)>,
    sources: Vec<Source>,
    /// The names of the sources within their mounts, by each mount's accessor.
    names: BTreeMap<String, Vec<String>>,
    needles: Needles,
    memory: Charge,
}

/// A secret that was read.
pub(super) struct Source {
    pub(super) prefix: String,
    pub(super) path: String,
    pub(super) span: Span,
    is_wrapped: bool,
}

impl Leaked {
    pub(super) fn new(memory: Charge) -> Self {
        Self {
            fingerprints: BTreeSet::new(),
            sources: Vec::new(),
            names: BTreeMap::new(),
            needles: Needles::default(),
            memory,
        }
    }

    pub(super) fn add(&mut self, prefix: &str, path: String, reads: &Reads) -> Result<(), Error> {
        let bytes = 2 * size_of::<(u32, usize)>() * reads.fingerprints.len();
        self.memory.add(2 * (ENTRY_BYTES + path.len()) + prefix.len() + bytes)?;
        self.names.entry(reads.object.mount.clone()).or_default().push(reads.object.path.clone());
        self.fingerprints.extend(reads.fingerprints.iter().map(|it| (*it, self.sources.len())));
        let is_wrapped = declared::is_wrapped_data(&reads.object);
        self.sources.push(Source { prefix: prefix.to_owned(), path, span: reads.span, is_wrapped });
        Ok(())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.fingerprints.is_empty()
    }

    /// Finds the keys of `data` that have a leaked value. Also returns the secret in which the
    /// first of those values was read. Values shorter than `VALUE_BYTES_MIN` are ignored, because
    /// they occur in unrelated secrets.
    fn find(
        &self,
        kernel: &Kernel,
        prefix: &str,
        format: Format,
        data: &[u8],
    ) -> (Remains, Option<&Source>) {
        let mut first = None;
        let remains =
            fingerprint::compare(&kernel.barrier, format, data, &self.needles, |hash, json| {
                let is_long = json.trim_matches('"').len() >= VALUE_BYTES_MIN;
                let source = self.source(hash, prefix).filter(|_| is_long);
                first = first.or(source);
                source.is_some()
            });
        (remains, first)
    }

    /// Returns a secret in which the leak read the value with this fingerprint. It prefers one in
    /// the namespace `prefix`.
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
    /// The newest version with the value if that was replaced, and otherwise 0.
    pub(super) version: u64,
    pub(super) status: Exposure,
    pub(super) keys: Vec<String>,
    pub(super) source: &'a Source,
}

pub(super) struct Search<'a, F> {
    pub(super) kernel: &'a Kernel,
    pub(super) call: &'a Call<'a>,
    pub(super) leaked: &'a mut Leaked,
    pub(super) unknown: &'a mut BTreeSet<Reason>,
    pub(super) report: F,
}

/// One walk over the secrets.
struct Pass<'a> {
    /// The monotonic time at which it gives up.
    deadline: Duration,
    /// Whether it needs only the secrets that were read.
    is_of_sources: bool,
    /// Where it collects leaked values; `None` if it reports the secrets that have them.
    recovered: Option<&'a mut Recovered>,
}

#[derive(Default)]
struct Recovered {
    fingerprints: BTreeSet<u32>,
    needles: Vec<Needle>,
    bytes: usize,
}

impl<F: FnMut(Match<'_>) -> Result<(), Error> + Send> Search<'_, F> {
    pub(super) async fn run(mut self, namespaces: &[Arc<NamespaceRecord>]) -> Result<(), Error> {
        let half = self.call.request.time_limit / 6;
        let deadline = self.kernel.ports.clock.monotonic() + half;
        let mut recovered = Recovered::default();
        for is_of_sources in [true, false] {
            let pass = &mut Pass { deadline, is_of_sources, recovered: Some(&mut recovered) };
            self.walk(namespaces, pass).await?;
            // Only a whole walk shows whether the caller may read all secrets, as wrapped data needs.
            let Leaked { fingerprints, sources, .. } = &*self.leaked;
            if fingerprints.iter().all(|(hash, index)| {
                recovered.fingerprints.contains(hash) && !sources[*index].is_wrapped
            }) {
                break;
            }
        }
        let leaked = &mut *self.leaked;
        let limits = [
            Reason::SecretsSkipped,
            Reason::PluginSkipped,
            Reason::NamespaceSkipped,
            Reason::SearchUnfinished,
        ];
        if limits.iter().any(|it| self.unknown.contains(it)) {
            leaked.fingerprints.retain(|(_, index)| !leaked.sources[*index].is_wrapped);
        }
        let mut needles = recovered.needles;
        needles.retain(|(_, hash)| leaked.source(*hash, "").is_some());
        leaked.needles = Needles::new(needles);
        let pass = &mut Pass { deadline: deadline + half, is_of_sources: false, recovered: None };
        self.walk(namespaces, pass).await
    }

    async fn walk(
        &mut self,
        namespaces: &[Arc<NamespaceRecord>],
        pass: &mut Pass<'_>,
    ) -> Result<(), Error> {
        for namespace in namespaces {
            if !self.leaked.is_empty() && self.call.is_granted_in(self.kernel, namespace) {
                self.namespace(namespace, pass).await?;
            }
        }
        Ok(())
    }

    /// Searches the mounts of a namespace, including the mounts in the trash, for leaked values. It
    /// skips the secrets that the caller may not read.
    async fn namespace(
        &mut self,
        namespace: &Arc<NamespaceRecord>,
        pass: &mut Pass<'_>,
    ) -> Result<(), Error> {
        let (kernel, tx) = (self.kernel, &mut self.kernel.transaction());
        kernel.enter(tx, namespace.id()?)?;
        let prefix = namespace.below(&self.call.location.namespace.path).unwrap_or_default();
        let may_read = &self.call.may_read_in(kernel, namespace, tx)?;
        let table = kernel.mounts.at(tx)?;
        for mount in Vec::from_iter(table.listed()) {
            self.mount(tx, prefix, mount, false, may_read, pass).await?;
        }
        for id in disabled::ids(tx)? {
            if trash::has_mount(tx, &id)?
                && let Some(mount) = disabled::load(tx, &id)?
            {
                self.mount(tx, prefix, &mount, true, may_read, pass).await?;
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
        pass: &mut Pass<'_>,
    ) -> Result<(), Error> {
        let kernel = self.kernel;
        let engine = kernel.engines.of(mount).ok();
        let Some(mut versions) = engine.and_then(|it| it.stored_secrets(self.call.now_ms)) else {
            let is_opaque = mount.plugin().is_some() && !mount.path.starts_with("auth/");
            self.unknown.extend(is_opaque.then_some(Reason::PluginSkipped));
            return Ok(());
        };
        if pass.is_of_sources {
            let names = self.leaked.names.get(&mount.accessor).into_iter().flatten();
            versions.limit_to(&Vec::from_iter(names.map(String::as_str)));
        }
        let (mut unyielded_bytes, mut reported) = (0, None);
        loop {
            if kernel.ports.clock.monotonic() > pass.deadline {
                self.unknown.insert(Reason::SearchUnfinished);
                return Ok(());
            }
            if unyielded_bytes >= STEP_BYTES {
                unyielded_bytes = 0;
                yield_now().await;
            }
            // A transaction remembers all that it has read.
            let tx = &mut transaction::aside(&kernel.barrier, tx);
            let Some(mut version) = versions.next(&mut MountStorage::new(tx, mount))? else {
                return Ok(());
            };
            unyielded_bytes += version.data.len().max(VERSION_BYTES_MIN);
            if is_deleted {
                version.is_deleted = true;
                version.custom_metadata.clear();
            }
            let route = declared::reader_of(kernel, mount, &version.name);
            if !route.is_some_and(|(path, _)| may_read(&format!("{}{path}", mount.path))) {
                self.unknown.insert(Reason::SecretsSkipped);
            } else if let Some(recovered) = &mut pass.recovered {
                self.recover(&version.data, recovered)?;
            } else if reported.as_ref() != Some(&version.name)
                && self.compare(prefix, mount, &version)?
            {
                reported = Some(version.name);
            }
        }
    }

    /// Collects the plaintext of the leaked values that a secret's version contains. The history
    /// has only their fingerprints, but the second pass needs the text to find them within other
    /// values.
    fn recover(&mut self, data: &[u8], all: &mut Recovered) -> Result<(), Error> {
        let (leaked, before) = (&*self.leaked, all.bytes);
        fingerprint::compare(
            &self.kernel.barrier,
            Format::Plain(0),
            data,
            &leaked.needles,
            |hash, json| {
                if leaked.source(hash, "").is_some() && all.fingerprints.insert(hash) {
                    for needle in text::needles(&fingerprint::unquoted(json)) {
                        if all.bytes > RECOVERED_BYTES_MAX {
                            self.unknown.insert(Reason::SearchUnfinished);
                            break;
                        }
                        all.bytes += ENTRY_BYTES + needle.len();
                        all.needles.push((Zeroizing::new(needle.to_owned()), hash));
                    }
                }
                false
            },
        );
        self.leaked.memory.add(all.bytes - before)
    }

    /// Passes a match to `self.report` if a secret's version contains a leaked value, and returns
    /// whether it did. It also searches the custom metadata that comes with the version.
    fn compare(
        &mut self,
        prefix: &str,
        mount: &MountRecord,
        version: &StoredVersion,
    ) -> Result<bool, Error> {
        let (kernel, leaked) = (self.kernel, &*self.leaked);
        let (remains, source) = leaked.find(kernel, prefix, Format::Plain(0), &version.data);
        let (noted, other) = match &version.custom_metadata[..] {
            [] => (Remains::default(), None),
            metadata => leaked.find(kernel, prefix, Format::Plain(0), metadata),
        };
        let Some(source) = source.or(other) else { return Ok(false) };
        let mut keys =
            if version.is_deleted || version.is_replaced { Vec::new() } else { remains.keys };
        keys.extend(noted.keys.iter().map(|key| format!("custom_metadata.{key}")));
        let (status, number) = match keys.is_empty() {
            true if version.is_deleted => (Exposure::Deleted, 0),
            true => (Exposure::Changed, version.number),
            false if remains.has_others => (Exposure::PartlyChanged, 0),
            false => (Exposure::Unchanged, 0),
        };
        let path = format!("{prefix}{}{}", mount.path, version.name);
        let found = Match { prefix, path, mount, version: number, status, keys, source };
        (self.report)(found).map(|()| true)
    }
}
