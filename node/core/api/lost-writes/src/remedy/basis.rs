//! Keeps a finding's command from undoing a change that this cluster makes after the repair.
//!
//! The repair chooses a command from the object's state at that time. The finding stores a digest
//! of the part of that state which the command would replace: its *basis*. The report reads the
//! object again, and if the digest differs, advises only to look at it.

use std::collections::BTreeMap;

use conclave_barrier::internal::uncommitted::fork;
use conclave_barrier::{HashPurpose, NamespaceId, Transaction};
use conclave_kernel::endpoint::Context;
use conclave_kernel::errors::{contain_panic, from_barrier};
use conclave_kernel::pipeline::Pipeline;
use conclave_kernel::transaction::aside;
use conclave_kernel::{Error, ErrorCode, Kernel, Operation, Response};
use conclave_mount::lost_value;
use conclave_mount::repair::{Remedy, Which};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::decisions::deletion_id;
use crate::findings::{self, StoredFinding, Summary};
use crate::layout::id_of;

/// Returns the basis of a finding in the state of `tx`, including its uncommitted writes. It is
/// empty if the command can undo nothing, or the object cannot be read.
pub(crate) async fn derive(
    pipeline: &Pipeline,
    tx: &mut Transaction,
    finding: &StoredFinding,
    now_ms: u64,
) -> Vec<u8> {
    let (kernel, Some(subject)) = (&*pipeline.kernel, Subject::of(finding)) else {
        return Vec::new();
    };
    let tx = &mut fork(tx);
    let Ok(subject) = subject.locate(kernel, tx, finding) else { return Vec::new() };
    let read = pipeline.act(tx, Operation::Read, &subject.path, Default::default(), now_ms);
    subject.digest(kernel, contain_panic(Box::pin(read)).await).unwrap_or_default()
}

/// Replaces the command of a finding whose object has changed since its basis.
pub(crate) async fn review(cx: &mut Context<'_>, finding: StoredFinding) -> StoredFinding {
    let Some(subject) = Subject::of(&finding).filter(|_| !finding.basis.is_empty()) else {
        return finding;
    };
    let mut tx = aside(&cx.kernel.barrier, cx.tx);
    // The digest cannot show that a missing object was made and deleted again.
    let is_deleted = is_deleted_since(cx.kernel, &mut tx, &finding).unwrap_or(false);
    let is_changed = current(cx, tx, &finding).await.is_some_and(|it| it != finding.basis);
    if is_changed || is_deleted { finding.advising(&subject.look, CHANGED) } else { finding }
}

/// Keeps the advice for the lost values at `path`, of which the request has just restored an older
/// one. That is the old cluster's change, and not this one's.
///
/// # Errors
/// As a write.
pub async fn keep_advice(cx: &mut Context<'_>, path: &str) -> Result<(), Error> {
    let id = findings::finding_id(cx.tx.namespace(), lost_value::FINDING_KIND, path);
    let Some(mut finding) = findings::find(cx.tx, &id)? else { return Ok(()) };
    let (before, after) = (aside(&cx.kernel.barrier, cx.tx), fork(cx.tx));
    if current(cx, before, &finding).await.as_ref() == Some(&finding.basis)
        && let Some(basis) = current(cx, after, &finding).await
    {
        finding.basis = basis;
        finding.put(cx.tx)?;
    }
    Ok(())
}

/// Like [`derive()`], for a route.
async fn current(
    cx: &mut Context<'_>,
    mut tx: Transaction,
    finding: &StoredFinding,
) -> Option<Vec<u8>> {
    let subject = Subject::of(finding)?.locate(cx.kernel, &mut tx, finding).ok()?;
    let step = cx.step(Operation::Read, &subject.path, Value::Null);
    let own = std::mem::replace(cx.tx, tx);
    let response = contain_panic(Box::pin(cx.act(&step))).await;
    *cx.tx = own;
    subject.digest(cx.kernel, response)
}

/// Whether the trash has a deletion of the finding's object that is newer than the finding.
fn is_deleted_since(
    kernel: &Kernel,
    tx: &mut Transaction,
    finding: &StoredFinding,
) -> Result<bool, Error> {
    let row = Summary::load(tx)?.path(&[finding.rank(), &finding.id]);
    let revision = tx.revision_of(&row).map_err(from_barrier)?;
    kernel.enter(tx, NamespaceId(id_of(&finding.namespace_id)?))?;
    let mount = kernel.mounts.at(tx)?.get(&finding.mount_path).cloned();
    let name = finding.object.strip_prefix(&finding.mount_path).unwrap_or_default();
    Ok(deletion_id(tx, mount.as_deref(), name, revision)?.is_some())
}

/// What a command would replace.
struct Subject {
    /// The object's path, and after [`Self::locate`] the path that reads it.
    path: String,
    part: Part,
    /// The command that only shows the object or its lost value.
    look: Remedy,
}

#[derive(PartialEq)]
enum Part {
    /// The command respects changes itself, but not the object's creation or deletion.
    Existence,
    Fields(Vec<String>),
    Settings,
    /// A secret without versions, whose fields may have any name.
    Data,
    /// The command creates the object, or adds a version to a versioned secret.
    Addition,
    CurrentVersion,
    /// The settings and the current version of a versioned secret.
    Secret,
}

impl Subject {
    fn of(finding: &StoredFinding) -> Option<Self> {
        let (path, part, look) = match serde_json::from_str(&finding.remedy).ok()? {
            Remedy::RestoreLost { path, overwrite, which, to: None } => {
                let part = if overwrite { Part::Settings } else { Part::Addition };
                (path.clone(), part, Remedy::ShowLost(path, which))
            }
            Remedy::MergeLost(path, which) => {
                (path.clone(), Part::Existence, Remedy::ShowLost(path, which))
            }
            Remedy::Delete(path) => (path.clone(), Part::Settings, Remedy::Read(path)),
            Remedy::DeleteSecret(path) => (path.clone(), Part::Settings, Remedy::ReadSecret(path)),
            Remedy::DeleteSecretMetadata(path) => {
                (path.clone(), Part::Secret, Remedy::ReadSecret(path))
            }
            Remedy::Write(path, fields)
            | Remedy::Patch(path, fields)
            | Remedy::Configure(path, fields)
                if !fields.is_empty() =>
            {
                let names = fields.into_iter().map(|(name, _)| name).collect();
                (path.clone(), Part::Fields(names), Remedy::Read(path))
            }
            Remedy::PatchNamespace(name, _) => {
                let path = format!("sys/namespaces/{name}");
                (path.clone(), Part::Fields(vec!["custom_metadata".into()]), Remedy::Read(path))
            }
            _ => return None,
        };
        Some(Self { path, part, look })
    }

    /// Enters the finding's namespace, and finds the path that reads the object. Fails if there is
    /// nothing to compare, as while its mount is in the trash.
    fn locate(
        mut self,
        kernel: &Kernel,
        tx: &mut Transaction,
        finding: &StoredFinding,
    ) -> Result<Self, Error> {
        let (prefix, nothing) = (&finding.mount_path, || Error::invalid("it has no mount"));
        kernel.enter(tx, NamespaceId(id_of(&finding.namespace_id)?))?;
        let (mut is_versioned, mut has_secrets) = (false, false);
        if !prefix.is_empty() {
            let mount = kernel.mounts.at(tx)?.get(prefix).cloned().ok_or_else(nothing)?;
            let engine = kernel.engines.of(&mount)?;
            is_versioned = engine.serves_versioned_secrets(&mount.options);
            has_secrets = engine.transactional(&mount.options).is_some();
        }
        let is_secret = matches!(self.look, Remedy::ShowLost(..) | Remedy::ReadSecret(_));
        let route = if is_versioned && is_secret { "metadata/" } else { "" };
        self.path = [prefix, route, &self.path].concat();
        if self.part == Part::Addition {
            let is_version =
                is_versioned && !matches!(self.look, Remedy::ShowLost(_, Which::Id(_)));
            self.part = if is_version { Part::CurrentVersion } else { Part::Existence };
        } else if self.part == Part::Settings && has_secrets && !is_versioned {
            self.part = Part::Data;
        }
        Ok(self)
    }

    /// Hashes the compared part of a read's outcome; `None` if the read has failed.
    fn digest(&self, kernel: &Kernel, outcome: Result<Response, Error>) -> Option<Vec<u8>> {
        let mut shown: Value = match outcome {
            Err(Error { code: ErrorCode::NotFound | ErrorCode::InvalidRequest, .. }) => Value::Null,
            outcome => {
                outcome.ok()?.data.map_or(Ok(Value::Null), |it| serde_json::from_slice(&it)).ok()?
            }
        };
        let Metadata { current_version, mut versions } =
            Metadata::deserialize(&shown).unwrap_or_default();
        let current = versions.remove(&current_version.to_string()).unwrap_or_default();
        let version = json!([current_version, current.destroyed, current.deletion_time.is_empty()]);
        let exists = !shown.is_null();
        if let Some(fields) = shown.as_object_mut().filter(|_| self.part != Part::Data) {
            fields.retain(|name, _| !is_status(name));
        }
        let compared = match &self.part {
            Part::Existence => json!(exists),
            Part::Fields(names) => {
                json!([exists, Vec::from_iter(names.iter().map(|it| &shown[it]))])
            }
            Part::Settings | Part::Data => shown,
            Part::Addition | Part::CurrentVersion => version,
            Part::Secret => json!([shown, version]),
        };
        let text = compared.to_string();
        Some(kernel.barrier.keyed_hash(HashPurpose::Fingerprint, text.as_bytes())[..16].to_vec())
    }
}

/// The part of a versioned secret's metadata that describes its current version.
#[derive(Default, Deserialize)]
struct Metadata {
    current_version: u64,
    versions: BTreeMap<String, Version>,
}

#[derive(Default, Deserialize)]
struct Version {
    deletion_time: String,
    destroyed: bool,
}

/// Whether a field of a read changes without a write of the object's settings.
fn is_status(name: &str) -> bool {
    const NAMES: [&str; 7] = [
        "current_version",
        "last_error",
        "last_vault_rotation",
        "modified",
        "next_vault_rotation",
        "oldest_version",
        "versions",
    ];
    name.ends_with("_time") || NAMES.contains(&name)
}

const CHANGED: &str = "This cluster has changed or deleted it after the repair, so the command only \
                       shows it. Compare both before you repeat the old cluster's change.";
