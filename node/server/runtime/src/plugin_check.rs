//! Checks that this node can run every registered plugin. [`crate::autopilot`] moves
//! leadership away from a node that cannot.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use conclave_catalog::store::{self, Entry};
use conclave_mount::catalog::{self, Launcher};
use conclave_topology::MissingPlugins;

use crate::base::Base;
use crate::plugins::Disabled;
use crate::topology::Topology;

/// Runs until the node is dropped.
pub(crate) fn spawn(base: &Arc<Base>, topology: &Arc<Topology>) {
    let check = PluginCheck { topology: Arc::downgrade(topology), logged: BTreeSet::new() };
    base.spawn_periodic("plugin check", base, INTERVAL, check, |base, check| {
        Box::pin(check.run_round(base))
    });
}

struct PluginCheck {
    topology: Weak<Topology>,
    /// The problems of the last round, so that each is logged once.
    logged: BTreeSet<String>,
}

impl PluginCheck {
    async fn run_round(&mut self, base: &Base) {
        let (entries, launcher) = Self::catalog(base);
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
        for problem in problems.difference(&self.logged) {
            tracing::warn!("this node cannot run the plugin {problem}");
        }
        self.logged = problems;
        metrics::gauge!("conclave_plugins_missing").set(positions.len() as f64);
        if let Some(running) = base.phase().running()
            && let Some(topology) = self.topology.upgrade()
        {
            let state = entries.iter().map(|entry| entry.revision).sum();
            let missing = MissingPlugins::new(state, positions);
            topology.set_missing_plugins(running.node_id, missing);
        }
    }

    /// Empty while the node is sealed. The core is not held while files are hashed.
    fn catalog(base: &Base) -> (Vec<Entry>, Option<Arc<dyn Launcher>>) {
        let Ok(core) = base.core() else { return (Vec::new(), None) };
        let entries = store::all(&mut core.kernel().transaction()).unwrap_or_default();
        match base.process_check.failure() {
            Some(failure) => (entries, Some(Arc::new(Disabled(failure)))),
            None => (entries, core.kernel().engines.plugin_host.clone()),
        }
    }
}

const INTERVAL: Duration = Duration::from_secs(1);
