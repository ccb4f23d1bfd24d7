//! `conclaved import-vault`: creates a cluster from a Raft snapshot of Vault or OpenBao.
//!
//! The cluster becomes permanent only after its new shares have been printed. Until then, any
//! failure or signal removes it.

mod input;
mod keys;
mod output;

use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, anyhow, ensure};
use conclave_import::{Cluster, Imported, Origin, Snapshot, VaultSettings};
use conclave_runtime::commands::{check_owner, key_output};
use conclave_runtime::config::{NodeConfig, Overrides, Seal, StorageKind, load_vault_settings};
use conclave_runtime::files::explain_read_only;
use conclave_runtime::node::offline::OfflineNode;
use conclave_runtime::system;
use futures::future::select_all;
use tokio::signal::unix::{SignalKind, signal};

use input::Input;
use keys::{KeyOptions, KeyPlan, Keys};
use output::Format;

/// `conclaved import-vault`
#[derive(clap::Args)]
pub struct Arguments {
    /// The new node's configuration file or directory, as for `conclaved server`
    #[arg(long, value_name = "PATH", required = true)]
    config: Vec<PathBuf>,
    /// Vault's configuration file or directory, for its `seal` block, TTLs and `api_addr`
    #[arg(long, value_name = "PATH")]
    vault_config: Vec<PathBuf>,
    /// Import into a temporary directory, and only print the report
    #[arg(long)]
    dry_run: bool,
    /// Mark the cluster for good as a rehearsal, which calls no external system and cannot be resumed
    #[arg(long)]
    rehearsal: bool,
    /// Import although Vault has an audit device and the new node has none
    #[arg(long)]
    without_audit: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t, ignore_case = true)]
    format: Format,
    #[command(flatten)]
    keys: KeyOptions,
    /// A Raft snapshot, a Consul export, or a stopped Vault's file or Raft storage directory
    snapshot: PathBuf,
}

/// Imports the snapshot. The exit code is 2 if the report has failures.
///
/// # Errors
/// Nothing was imported, and nothing is left in the data directory.
pub fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let outcome = runtime.block_on(Box::pin(import(arguments)));
    // After a signal, a thread may still be waiting for a share.
    runtime.shutdown_background();
    outcome.map_err(explain_read_only)
}

async fn import(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let interrupted = interruption()?;
    if !arguments.dry_run {
        key_output::check()?;
    }
    let mut config = NodeConfig::load(&arguments.config, &Overrides::from_environment())?;
    let plan = arguments.keys.plan(&config.seal)?;
    let vault_seal = match arguments.vault_config.as_slice() {
        [] => config.seal.clone(),
        paths => Seal::load(paths)?,
    };
    config.warnings.iter().chain(&conclave_memory::harden_process()).for_each(warn);
    if !config.initialize.is_empty() {
        warn("the `initialize` blocks do not run on an imported cluster");
    }
    ensure!(
        config.storage.kind != StorageKind::InMemory,
        "`storage \"inmem\"` keeps no data; configure `storage \"raft\"`"
    );
    let temporary = arguments.dry_run.then(tempfile::tempdir).transpose();
    let temporary = temporary.context("cannot create a temporary directory; set TMPDIR")?;
    match &temporary {
        Some(directory) => {
            check_data_dir(&config.storage.path).unwrap_or_else(warn);
            config.storage.path = directory.path().to_owned();
        }
        None => check_data_dir(&config.storage.path)?,
    }

    let node = OfflineNode::new(config.clone(), crate::plugins())?;
    let (input, terminal) = Input::open()?;
    let plugin_directory = config.plugins.as_ref().map(|it| it.directory.clone());
    let job = Job { arguments: &arguments, config: &config, vault_seal, input, plan };
    let outcome = tokio::select! {
        biased;
        () = interrupted => Err(anyhow!("interrupted; nothing was imported")),
        error = node.failure() => Err(error),
        outcome = Box::pin(job.run(&node, plugin_directory)) => outcome,
    };
    drop(terminal);
    // A full disk is the cause of whatever error it has led to.
    let (keys, origin, imported) = node.close().await.and(outcome)?;
    let keys = (!arguments.dry_run).then_some(&keys);
    output::print(arguments.format, &origin, &imported.report, keys, arguments.rehearsal)
        .context("cannot print the result, so nothing was imported")?;
    if keys.is_some() {
        node.keep().context("the printed keys are void, and nothing was imported")?;
    }
    let has_failures = imported.report.problems().next().is_some();
    Ok(if has_failures { ExitCode::from(2) } else { ExitCode::SUCCESS })
}

/// Finds what would keep the node from opening its data directory. It leaves no file.
fn check_data_dir(path: &Path) -> anyhow::Result<()> {
    check_owner(path)?;
    OfflineNode::check_empty(path)?;
    let existing = path.ancestors().find(|path| path.exists()).unwrap_or(Path::new("."));
    let probe = || tempfile::tempfile_in(existing)?.write_all(&vec![1; PROBE_BYTES]);
    probe().with_context(|| format!("cannot write to {}", existing.display()))
}

struct Job<'a> {
    arguments: &'a Arguments,
    config: &'a NodeConfig,
    vault_seal: Seal,
    input: Input,
    plan: KeyPlan,
}

impl Job<'_> {
    async fn run(
        self,
        node: &OfflineNode,
        plugin_directory: Option<PathBuf>,
    ) -> anyhow::Result<(Keys, Origin, Imported)> {
        let Self { arguments, config, vault_seal, mut input, plan } = self;
        let (mut vault, emulates_vault) = (VaultSettings::default(), config.emulate_vault);
        if !arguments.vault_config.is_empty() {
            let (settings, api_addr) = load_vault_settings(&arguments.vault_config)?;
            (vault.settings, vault.api_addr) = (Some(settings), api_addr);
        }
        let seals = vault_seal.open(crate::plugins().key_services, &system::ports())?;
        // The file has no name, so it disappears however the process ends.
        let scratch = tempfile::tempfile_in(node.data_dir()).context("cannot create a file")?;
        let path = arguments.snapshot.clone();
        let snapshot = blocking(move || Snapshot::open(&path, scratch)).await??;
        let origin = snapshot.origin().clone();
        origin.warning().into_iter().for_each(warn);
        let (shares, threshold) = plan.split(snapshot.key_shares())?;
        let (created, core) = node.initialize(shares, threshold).await?;
        let records = blocking(move || snapshot.unseal(seals, &mut input)).await??;

        if io::stderr().is_terminal() {
            eprintln!("The snapshot is unsealed. Importing...");
        }
        let root_token = created.root_token.clone();
        let audit_devices = config.audit.devices.iter().map(|it| it.device.path.clone()).collect();
        let Arguments { dry_run, without_audit, rehearsal, .. } = *arguments;
        let imported = blocking(move || {
            let mut cluster = Cluster::new(core, &root_token);
            cluster.audit_devices = audit_devices;
            cluster.requires_audit = !without_audit;
            (cluster.is_dry_run, cluster.is_rehearsal) = (dry_run, rehearsal);
            cluster.plugin_directory = plugin_directory;
            (cluster.vault, cluster.emulates_vault) = (vault, emulates_vault);
            conclave_import::import(records, cluster)
        });
        let imported = imported.await??;
        Ok((plan.encrypt(created, threshold, &imported.namespace_shares)?, origin, imported))
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> anyhow::Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(|_| anyhow!("the import has a bug"))
}

/// Installs the signal handlers. They also keep a signal from ending the process while it prints.
fn interruption() -> io::Result<impl Future<Output = ()>> {
    // Under `nohup`, a hangup must stay ignored.
    let hangup = io::stdin().is_terminal().then(SignalKind::hangup);
    let kinds = [SignalKind::interrupt(), SignalKind::terminate()].into_iter().chain(hangup);
    let mut signals = kinds.map(signal).collect::<io::Result<Vec<_>>>()?;
    Ok(async move {
        select_all(signals.iter_mut().map(|signal| Box::pin(signal.recv()))).await;
    })
}

fn warn(message: impl std::fmt::Display) {
    eprintln!("warning: {message:#}");
}

/// More than the files that a node writes before it can clean up after itself.
const PROBE_BYTES: usize = 64 << 10;
