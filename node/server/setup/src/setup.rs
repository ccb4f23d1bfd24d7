//! `conclaved setup`: configures a node, and creates its cluster unless it joins one.
//!
//! Each of the two steps takes effect atomically, and a repeated run skips those that have.

use std::path::PathBuf;

use anyhow::{Context, anyhow, bail, ensure};
use conclave_runtime::backup::internal::Newest;
use conclave_runtime::commands::{address_warnings, key_output};
use conclave_runtime::config::internal::SharedSettings;
use conclave_runtime::config::{Destination, NodeConfig};
use conclave_runtime::node::offline::OfflineNode;
use conclave_runtime::tls::PublicTls;
use conclave_runtime::{Plugins, system};

use crate::adoption::{Adoption, NONE_SENT};
use crate::cluster::ClusterFlags;
use crate::configure::{self, MAIN_FILE};
use crate::join_code::JoinCode;
use crate::layout::{DirectoryFlag, Layout};
use crate::report::{Format, Report};
use crate::settings::NodeFlags;
use crate::terminal::Terminal;

/// `conclaved setup`
#[derive(clap::Args)]
pub struct Setup {
    #[command(flatten)]
    directory: DirectoryFlag,
    #[command(flatten)]
    node: NodeFlags,
    #[command(flatten)]
    cluster: ClusterFlags,
    /// Add this machine to a cluster, with the code from `conclaved add-node`
    #[arg(long, value_name = "CODE", env = "CONCLAVE_JOIN_CODE", hide_env_values = true)]
    join: Option<String>,
    /// Create an empty cluster on a node that has lost its data, to restore a backup into it
    #[arg(long, conflicts_with = "join")]
    new_cluster: bool,
    /// Ask nothing, and use the defaults, as without a terminal
    #[arg(long)]
    yes: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t, ignore_case = true)]
    format: Format,
}

impl Setup {
    /// Sets up the server, without starting it.
    ///
    /// # Errors
    /// A setting is invalid, or a file is in the way. The command can be repeated.
    pub fn run(self, plugins: Plugins) -> anyhow::Result<()> {
        for undone in conclave_memory::harden_process() {
            eprintln!("warning: {undone}");
        }
        let code = self.join.as_deref().map(JoinCode::parse).transpose()?;
        let layout = Layout::find(&self.directory)?;
        let _lock = layout.lock()?;
        let Some(config) = configure::existing(&layout)? else {
            eprintln!("Setting up a server in {}.", layout.directory.display());
            return match code {
                Some(code) => self.join(&layout, &code),
                None => self.create(&layout, None, plugins),
            };
        };
        let file = layout.directory.join(MAIN_FILE);
        if let Some(flag) = self.node.conflict(&layout, &config)? {
            let file = file.display();
            bail!("{flag} differs from {file}, and setup never overwrites; edit that file instead");
        }
        let is_joiner = !config.storage.retry_join.is_empty();
        let is_member = OfflineNode::is_member(&config.storage.path)?;
        ensure!(
            code.is_none() || is_joiner,
            "{} configures a cluster of its own; to join one, move it and any data away, or choose \
             another --dir",
            file.display()
        );
        if is_member || is_joiner {
            ensure!(
                !self.new_cluster,
                "--new-cluster: this node has a cluster, or joins one; move {} and any data away first",
                file.display()
            );
            remove_claim(&layout)?;
            check_files(&config)?;
            warn(&config);
            if code.is_some() {
                eprintln!("The code is not used: `retry_join` in {} applies.", file.display());
            }
            return self.report(&layout, &config).unchanged();
        }
        OfflineNode::check_stopped(&config.storage.path)?;
        ensure!(
            self.new_cluster || config.init_rules.cluster_id.is_none(),
            "{} holds no cluster, but `cluster_id` names one. Nothing was changed.\n{}",
            config.storage.path.display(),
            lost_data_advice(&layout)
        );
        ensure!(
            self.new_cluster || !has_backups(&config),
            "{} holds no cluster, but this node has backups of one. Nothing was changed.\n{}{}",
            config.storage.path.display(),
            lost_data_advice(&layout),
            newest_backups(&config)
        );
        eprintln!(
            "{} holds no cluster, so setup creates one with the existing configuration.\n\
             Shares and links from an earlier run do not work with it.",
            config.storage.path.display()
        );
        self.create(&layout, Some(config), plugins)
    }

    fn create(
        &self,
        layout: &Layout,
        existing: Option<NodeConfig>,
        plugins: Plugins,
    ) -> anyhow::Result<()> {
        key_output::check()?;
        let terminal = Terminal::new(!self.yes);
        let (plan, config) = match existing {
            Some(config) => (self.cluster.ask(terminal)?, config),
            None => {
                let settings = self.node.ask(terminal, layout, None)?;
                let plan = self.cluster.ask(terminal)?;
                let config = configure::write(layout, &settings, &settings.render(layout))?;
                if has_backups(&config) && !self.new_cluster {
                    eprintln!("warning: {OTHER_BACKUPS}{}", newest_backups(&config));
                }
                (plan, config)
            }
        };
        warn(&config);
        let report = self.report(layout, &config);
        let created = layout.as_node(|| {
            crate::block_on(
                plan.create(layout, &config, plugins, |it| report.created(it, terminal)),
            )
        });
        created.map_err(|error| {
            let directory = layout.directory.display();
            anyhow!(
                "{error:#}\nNo cluster was created, and any shares above are void. Setup can be \
                 repeated; it keeps the configuration in {directory}."
            )
        })?;
        eprintln!("\nSetup is complete.");
        Ok(())
    }

    fn join(&self, layout: &Layout, code: &JoinCode) -> anyhow::Result<()> {
        // The claim is stored first, so that an interrupted run can use the same code again.
        let claim = layout.read(CLAIM_FILE)?;
        let claim = claim.unwrap_or_else(|| system::ports().random::<32>().to_vec());
        layout.create(CLAIM_FILE, &claim)?;
        let cluster = code.redeem(&hex::encode(claim))?;
        cluster.check_reachable()?;
        let (shared, members) = (cluster.shared.clone(), cluster.members.clone());
        let settings = self.node.ask(Terminal::new(!self.yes), layout, Some(cluster))?;
        let mut text = settings.render(layout);
        let adopt = |shared: SharedSettings| {
            let keeps_backups = shared.directories.backups.is_none() && self.node.names_backups();
            Adoption::apply(layout, &mut text, &shared, keeps_backups)
        };
        let adoption = shared.map(adopt).transpose()?;
        let config = configure::write(layout, &settings, &text)?;
        remove_claim(layout)?;
        match &adoption {
            Some(adoption) => adoption.print(),
            None => eprintln!("warning: {NONE_SENT}"),
        }
        warn(&config);
        self.report(layout, &config).joining(adoption.as_ref(), &members)
    }

    fn report<'a>(&self, layout: &'a Layout, config: &'a NodeConfig) -> Report<'a> {
        Report { layout, config, format: self.format }
    }
}

fn warn(config: &NodeConfig) {
    for warning in config.warnings.iter().chain(&address_warnings(config)) {
        eprintln!("warning: {warning}");
    }
}

/// Checks that a configured node still has its keys.
fn check_files(config: &NodeConfig) -> anyhow::Result<()> {
    if let Some(problem) = config.seal.key_file_problems().first() {
        bail!(
            "{problem}\nRestore it from your copy or another node. If there is none, the recovery \
             shares can replace it:\n  \
             1. Write a new key to that file, such as the output of `openssl rand -hex 32`, and \
             start the server.\n  \
             2. Run `conclave operator unseal` once for each share that is needed.\n  \
             3. Take a backup. Older ones need the shares."
        );
    }
    for files in config.listeners.iter().filter_map(|listener| listener.tls_files.as_ref()) {
        PublicTls::load(files)?;
    }
    Ok(())
}

/// A server takes backups from its first start on, so an interrupted setup leaves none.
fn has_backups(config: &NodeConfig) -> bool {
    config.backups.iter().any(|schedule| {
        let Destination::Directory(path) = &schedule.destination else { return false };
        let mut files = std::fs::read_dir(path).into_iter().flatten().flatten();
        files.any(|file| file.path().extension().is_some_and(|it| it == "snap"))
    })
}

/// Names the newest backup of each cluster, one line each. The times in their names may be wrong.
fn newest_backups(config: &NodeConfig) -> String {
    let mut newest = Newest::default();
    for schedule in &config.backups {
        if let Destination::Directory(path) = &schedule.destination
            && newest.scan(path).is_err()
            && path.exists()
        {
            return format!("\nThe backups in {} cannot be listed.", path.display());
        }
    }
    let line = |(id, (path, _)): (&String, &(PathBuf, _))| {
        format!("\nThe newest backup of cluster {} is {}", id.escape_default(), path.display())
    };
    newest.by_cluster.iter().map(line).collect()
}

fn lost_data_advice(layout: &Layout) -> String {
    format!(
        "If the data is on a disk that is not mounted, mount it.\n\
         If other nodes are running, run `conclaved add-node` on one, move {MAIN_FILE} away here, \
         and run:\n  {}\n\
         Otherwise create an empty cluster, start it, log in, and restore a backup:\n  {}\n  \
         conclave operator snapshot restore -force FILE",
        layout.command("setup --join CODE"),
        layout.command("setup --new-cluster"),
    )
}

fn remove_claim(layout: &Layout) -> anyhow::Result<()> {
    let file = layout.directory.join(CLAIM_FILE);
    if !file.exists() {
        return Ok(());
    }
    std::fs::remove_file(&file).with_context(|| format!("cannot delete {}", file.display()))
}

const OTHER_BACKUPS: &str = "the backup directory has another cluster's backups. If that cluster \
    still runs, join it with `conclaved add-node` instead of starting this one. Otherwise, restore \
    a backup with `conclave operator snapshot restore -force FILE`";
const CLAIM_FILE: &str = ".join-claim";
