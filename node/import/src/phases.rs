//! The order of an import.

use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;

use conclave_core::{Core, Pause};
use conclave_report::Report;
use conclave_seal::Share;

use crate::journal::Journal;
use crate::system::{audit, behavior, damage, leftovers, mounts, namespaces, policies, settings};
use crate::target::{Target, VaultSettings, block_on};
use crate::{Error, ImportError, Records, Result, View, baseline, identity, plugins, tokens};

/// The new cluster.
#[non_exhaustive]
pub struct Cluster<'a> {
    core: Arc<Core>,
    root_token: &'a str,
    /// The paths of the audit devices in the node's configuration, such as `file/`.
    pub audit_devices: Vec<String>,
    /// Whether the node needs an audit device if Vault has one.
    pub requires_audit: bool,
    /// Whether the cluster is discarded. A missing audit device is then only reported.
    pub is_dry_run: bool,
    /// Whether the cluster is marked for good as a rehearsal, which calls no external system.
    pub is_rehearsal: bool,
    /// The node's plugin directory. Without one, an external build of a built-in type is
    /// converted to that type.
    pub plugin_directory: Option<PathBuf>,
    /// Whether the node has `emulate_vault = true`.
    pub emulates_vault: bool,
    /// The settings of Vault that the report compares with the node's.
    pub vault: VaultSettings,
}

impl<'a> Cluster<'a> {
    /// An empty cluster that nothing else writes to.
    pub fn new(core: Arc<Core>, root_token: &'a str) -> Self {
        Self {
            core,
            root_token,
            audit_devices: Vec::new(),
            requires_audit: false,
            is_dry_run: false,
            is_rehearsal: false,
            plugin_directory: None,
            emulates_vault: false,
            vault: VaultSettings::default(),
        }
    }
}

/// The result of an import.
#[non_exhaustive]
pub struct Imported {
    /// What was imported, and what was not.
    pub report: Report,
    /// The new shares of each namespace that has a seal of its own, with its path.
    pub namespace_shares: Vec<(String, Vec<Share>)>,
}

/// Pauses the cluster and fills it. This blocks, so the cluster's tasks must run on other threads.
///
/// # Errors
/// The cluster cannot be written or lacks a required audit device, or the snapshot's mount tables
/// cannot be read. Failures of single objects are findings in the report.
pub fn import(records: Records, cluster: Cluster<'_>) -> Result<Imported, ImportError> {
    let (journal, rotation) = (Rc::new(Journal::default()), records.rotation());
    let may_be_partial = records.may_be_partial;
    let source = View::new(records, journal.clone());
    audit::check(&source, &journal, &cluster)?;
    let target =
        Rc::new(Target::new(cluster.core, cluster.root_token, journal.clone(), cluster.vault)?);
    pause(&target)?;
    // A phase's own error is reported, so that the other phases still run.
    let phase = |path: &str, run: &dyn Fn() -> Result| journal.object(path.into(), run).map(drop);

    let created = namespaces::create(&source, &target)?;
    let entries = mounts::read_tables(&created)?;
    damage::check_tables(&source, &entries)?;
    let namespaces = namespaces::connect(&created, &entries, &target);
    plugins::import_catalog(&namespaces[0], cluster.plugin_directory.as_deref())?;
    let mounts =
        mounts::create(&source, &namespaces, &entries, cluster.plugin_directory.is_some())?;
    if may_be_partial {
        damage::report_missing(&source, &mounts);
    }
    for namespace in &namespaces {
        policies::import(namespace)?;
    }
    phase("identity/", &|| identity::import_all(&namespaces))?;
    mounts::set_identity_token_keys(&mounts, &entries)?;
    for mount in &mounts {
        mount.close_if_damaged();
        let path = format!("{}{}", mount.namespace.path, mount.record.path);
        if journal.object(path, || (mount.kind.import)(mount))?.is_none() {
            mount.source.drop_unread("");
        }
    }
    phase("auth/token/", &|| tokens::import(&namespaces, &mounts))?;
    // An object that is closed later would look deleted.
    target.close_objects()?;
    let pages = namespaces.iter().map(|it| baseline::record(it)).collect::<Result<Vec<_>>>()?;
    // Quotas, locks and seals come last, because they would refuse the import's own writes.
    settings::import(&namespaces[0], rotation)?;
    target.close_objects()?;
    baseline::finish(&namespaces[0], pages[0])?;
    namespaces::restrict(&created, &namespaces[0])?;
    target.flush()?;
    behavior::compare_configuration(&namespaces[0], cluster.emulates_vault);
    behavior::compare_version(&namespaces[0], &mounts);
    if may_be_partial {
        namespaces.iter().for_each(|it| damage::report_missing_policies(it));
    }
    leftovers::report(&namespaces, &mounts);
    if cluster.is_rehearsal {
        mark_as_rehearsal(&target)?;
    }

    let sealed = created.into_iter().filter(|namespace| !namespace.shares.is_empty());
    let namespace_shares = sealed.map(|namespace| (namespace.path, namespace.shares)).collect();
    Ok(Imported { report: journal.take_report(), namespace_shares })
}

fn mark_as_rehearsal(target: &Target) -> Result {
    let (ledger, wall_ms) = (target.kernel().barrier.ledger(), target.kernel().wall_ms());
    let view = ledger.view();
    let pause = Pause::load(view.as_ref())?.marked_as_drill(wall_ms);
    block_on(pause.store(ledger.as_ref(), view.as_ref())).map_err(Error::from)
}

/// Makes the cluster a paused copy of Vault, as if it were restored from a backup.
fn pause(target: &Target) -> Result {
    let kernel = target.kernel();
    let (ledger, pause) = (kernel.barrier.ledger(), Pause::default());
    let pause = pause.copied(target.started_ms, kernel.wall_ms()).keeping_keys(true);
    block_on(pause.store(ledger.as_ref(), ledger.view().as_ref())).map_err(Error::from)
}
