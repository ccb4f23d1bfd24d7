//! Selects the results that a namespace may see, and bounds their number.

use std::collections::BTreeMap;
use std::sync::Arc;

use conclave_barrier::{NamespaceId, Transaction};
use conclave_kernel::namespaces::{self, NamespaceTable};
use conclave_kernel::{Error, Kernel};
use conclave_routes::problems::{Finding, Kind, Remedy, Unchecked};

use super::check::{Check, Outcome, Part};

/// The name of all checks together.
pub(super) const EVERYTHING: &str = "the stored state";

/// A namespace and those below it, with their results so far.
pub(super) struct Scope {
    table: Arc<NamespaceTable>,
    /// The namespaces that can be read, starting with the requested one.
    namespaces: Vec<NamespaceId>,
    paths: BTreeMap<NamespaceId, String>,
    findings: BTreeMap<Kind, Vec<(String, Finding)>>,
    /// The namespace paths and reasons, by the name of the check.
    gaps: BTreeMap<&'static str, Vec<(String, String)>>,
}

impl Scope {
    /// Finds the namespaces. One that is sealed or locked is unchecked, with all below it.
    pub(super) fn new(
        kernel: &Kernel,
        tx: &mut Transaction,
        id: NamespaceId,
    ) -> Result<Self, Error> {
        let table = kernel.namespaces.at(tx)?;
        let path = if id == NamespaceId::ROOT { Some("") } else { table.path_of(id) };
        let path = path.ok_or_else(namespaces::not_found)?.to_owned();
        let (mut namespaces, mut closed) = (vec![id], Vec::new());
        let mut paths = BTreeMap::from([(id, path.clone())]);
        // A parent sorts before its children.
        for child in table.below(&path) {
            let id = child.id()?;
            if !paths.contains_key(&child.parent()?) {
                continue;
            }
            if child.is_locked() {
                closed.push((child.path.clone(), "the namespace is locked".to_owned()));
            } else if child.seal.is_some()
                && let Err(error) = kernel.enter(&mut kernel.transaction(), id)
            {
                closed.push((child.path.clone(), error.message));
            } else {
                namespaces.push(id);
                paths.insert(id, child.path.clone());
            }
        }
        let gaps = BTreeMap::from([(EVERYTHING, closed)]);
        Ok(Self { table, namespaces, paths, findings: BTreeMap::new(), gaps })
    }

    pub(super) fn namespaces(&self) -> &[NamespaceId] {
        &self.namespaces
    }

    /// Adds a finding, unless its namespace is out of scope.
    pub(super) fn add(&mut self, namespace: NamespaceId, finding: Finding) {
        if let Some(path) = self.paths.get(&namespace) {
            self.findings.entry(finding.kind).or_default().push((path.clone(), finding));
        }
    }

    /// Notes that a check of the whole cluster could not run.
    pub(super) fn add_gap(&mut self, check: &'static str, reason: String) {
        self.gaps.entry(check).or_default().push((String::new(), reason));
    }

    /// Adds the result of one run, or the reason why there is none.
    pub(super) fn add_outcome(
        &mut self,
        check: Check,
        part: Part,
        result: Result<Outcome, String>,
    ) {
        let Outcome { findings, gaps } = result.unwrap_or_else(|reason| Outcome {
            findings: Vec::new(),
            gaps: vec![(part.unwrap_or(self.namespaces[0]), reason)],
        });
        for (mut namespace, mut finding) in findings {
            if check.outlives_namespace() {
                namespace = self.heir_of(namespace, &mut finding);
            }
            self.add(namespace, finding);
        }
        for (namespace, reason) in gaps {
            if let Some(path) = self.paths.get(&namespace) {
                self.gaps.entry(check.name()).or_default().push((path.clone(), reason));
            }
        }
    }

    /// Returns the nearest namespace that is not deleted, whose API has the leases of the deleted
    /// ones below it. The finding's subject becomes relative to that namespace.
    fn heir_of(&self, origin: NamespaceId, finding: &mut Finding) -> NamespaceId {
        let mut id = origin;
        while let Some(deleted) = self.table.by_id(id).filter(|it| it.removed) {
            id = deleted.parent().unwrap_or(NamespaceId::ROOT);
        }
        let heir = self.table.path_of(id);
        let below = self.table.by_id(origin).and_then(|it| it.below(heir.unwrap_or_default()));
        finding.subject.insert_str(0, below.unwrap_or_default());
        // Leases of namespaces that earlier versions erased belong to the root namespace.
        if heir.is_some() { id } else { NamespaceId::ROOT }
    }

    /// Returns the results. One last entry counts those of a kind or check that exceed its limit.
    pub(super) fn finish(self) -> (Vec<(String, Finding)>, Vec<Unchecked>) {
        let own = &self.paths[&self.namespaces[0]];
        let (mut findings, mut unchecked) = (Vec::new(), Vec::new());
        for (kind, mut found) in self.findings {
            found.sort_by(|a, b| (&a.0, &a.1.subject).cmp(&(&b.0, &b.1.subject)));
            let others = found.split_off(found.len().min(FINDINGS_MAX)).len();
            findings.extend(found);
            if others > 0 {
                let detail = format!("further problems with this ID: {others}");
                let rest = Finding::new(kind, "others", detail, Remedy::ResolveListed);
                findings.push((own.clone(), rest));
            }
        }
        for (check, mut gaps) in self.gaps {
            gaps.sort();
            let others = gaps.split_off(gaps.len().min(GAPS_MAX)).len();
            if others > 0 {
                gaps.push((own.clone(), format!("further parts that were not checked: {others}")));
            }
            unchecked.extend(gaps.into_iter().map(|(namespace, reason)| Unchecked {
                check: check.into(),
                namespace,
                reason,
                ..Unchecked::default()
            }));
        }
        (findings, unchecked)
    }
}

/// The most findings of one kind, and the most gaps of one check.
const FINDINGS_MAX: usize = 50;
const GAPS_MAX: usize = 10;
