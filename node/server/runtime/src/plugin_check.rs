//! Checks that this node has the file of every registered plugin. [`crate::autopilot`] moves
//! leadership away from a node that does not.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use conclave_catalog::store::{self, Entry};
use conclave_mount::catalog::{self, Launcher};
use conclave_topology::MissingPlugins;

use crate::base::Base;
use crate::topology::Topology;

pub(crate) struct PluginCheck {
    base: Arc<Base>,
    topology: Arc<Topology>,
}

impl PluginCheck {
    pub(crate) fn new(base: &Arc<Base>, topology: &Arc<Topology>) -> Arc<Self> {
        Arc::new(Self { base: base.clone(), topology: topology.clone() })
    }

    pub(crate) fn spawn(self: &Arc<Self>) {
        self.base.spawn_periodic(
            "plugin check",
            self,
            INTERVAL,
            BTreeSet::new(),
            |this, logged| Box::pin(this.run_round(logged)),
        );
    }

    /// `logged` holds the problems of the last round, so that each is logged once.
    async fn run_round(&self, logged: &mut BTreeSet<String>) {
        let (entries, launcher) = self.catalog().unwrap_or_default();
        let (mut positions, mut problems, mut position) = (Vec::new(), BTreeSet::new(), 0);
        for Entry { name, plugin, .. } in &entries {
            for program in &plugin.programs {
                let verified = match &launcher {
                    Some(launcher) => launcher.verify(program).await,
                    None => Err(catalog::disabled()),
                };
                if let Err(error) = verified {
                    positions.push(position);
                    let plugin = format!("{name} {}", program.version);
                    problems.insert(format!("{}: {}", plugin.trim_end(), error.message));
                }
                position += 1;
            }
        }
        for problem in problems.difference(logged) {
            tracing::warn!("this node cannot run the plugin {problem}");
        }
        *logged = problems;
        metrics::gauge!("conclave_plugins_missing").set(positions.len() as f64);
        if let Some(running) = self.base.phase().running() {
            let state = entries.iter().map(|entry| entry.revision).sum();
            let missing = MissingPlugins::new(state, positions);
            self.topology.set_missing_plugins(running.node_id, missing);
        }
    }

    /// `None` while the node is sealed. The core is not held while files are hashed.
    fn catalog(&self) -> Option<(Vec<Entry>, Option<Arc<dyn Launcher>>)> {
        let kernel = self.base.core().ok()?.kernel().clone();
        Some((store::all(&mut kernel.transaction()).ok()?, kernel.engines.plugin_host.clone()))
    }
}

const INTERVAL: Duration = Duration::from_secs(1);
