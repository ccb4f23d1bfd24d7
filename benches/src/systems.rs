//! The clusters that a benchmark compares: this build, and the peers that its arguments name.

use std::path::PathBuf;

use crate::cluster::{Cluster, Tuning};
use crate::openbao::OpenBao;
use crate::rounds::{Goal, Rounds, Series};
use crate::target::Target;

/// The programs that take turns with this build.
#[derive(clap::Args)]
pub(crate) struct Peers {
    /// Alternate with three nodes of this OpenBao program.
    #[arg(long, value_name = "PATH", num_args = 0..=1, default_missing_value = "bao")]
    openbao: Option<PathBuf>,
    /// Alternate with three nodes of this Vault program.
    #[arg(long, value_name = "PATH")]
    vault: Option<PathBuf>,
    /// Alternate with three nodes of another build of `conclaved`.
    #[arg(long, value_name = "PATH")]
    baseline: Option<PathBuf>,
}

/// Running clusters of three nodes, each with a file audit device.
pub(crate) struct Systems {
    /// The prefix of each one's labels, and its nodes. This build is the first.
    pub(crate) targets: Vec<(&'static str, Target)>,
    pub(crate) ours: Cluster,
    baseline: Option<Cluster>,
    others: [Option<OpenBao>; 2],
}

impl Systems {
    /// `multiplier` is OpenBao's `performance_multiplier`.
    pub(crate) fn start(peers: &Peers, tuning: Tuning, multiplier: u8) -> anyhow::Result<Self> {
        let others = [
            OpenBao::start_vault_if(peers.vault.as_deref())?,
            OpenBao::start_if(peers.openbao.as_deref(), multiplier)?,
        ];
        let start_baseline = |program| Cluster::start_audited_build(program, tuning);
        let baseline = peers.baseline.as_deref().map(start_baseline).transpose()?;
        let ours = Cluster::start_audited(tuning)?;
        let mut targets = vec![("", ours.target()?)];
        if let Some(baseline) = &baseline {
            targets.push((BASELINE, baseline.target()?));
        }
        for (prefix, other) in ["Vault: ", "OpenBao: "].into_iter().zip(&others) {
            targets.extend(other.as_ref().map(|other| (prefix, other.target())));
        }
        Ok(Self { targets, ours, baseline, others })
    }

    /// Adds the ratio of our rate to each peer's. `series` is in the order of the targets.
    pub(crate) fn compare_rates(&self, rounds: &mut Rounds<'_>, series: &[Series], goal: f64) {
        let ours = series[0].medians();
        for ((peer, _), theirs) in self.targets.iter().zip(series).skip(1) {
            let what = format!("{}, to {}'s rate", ours.operation, name(peer));
            let ratio = series[0].rate_ratio_to(theirs);
            rounds.add_ratio(&what, ours.clients, ratio, at_least(peer, goal));
        }
    }

    pub(crate) fn stop(self) -> anyhow::Result<()> {
        drop(self.others);
        self.baseline.into_iter().chain([self.ours]).try_for_each(Cluster::stop)
    }
}

/// The name of the peer whose labels have this prefix.
pub(crate) fn name(peer: &str) -> &str {
    peer.trim_end_matches(": ")
}

/// The goal for our ratio to a peer. The baseline only has to be matched.
pub(crate) fn at_least(peer: &str, ratio: f64) -> Goal {
    Goal::AtLeast(if peer == BASELINE { 1.0 - NOISE } else { ratio })
}

pub(crate) fn at_most(peer: &str, ratio: f64) -> Goal {
    Goal::AtMost(if peer == BASELINE { 1.0 + NOISE } else { ratio })
}

const BASELINE: &str = "baseline: ";
/// The difference from the baseline that counts as noise.
const NOISE: f64 = 0.1;
