//! What the clients do.

mod certificates;
mod credentials;
mod driver;
mod kv;
mod leases;
mod repair;
mod staleness;
mod tokens;
mod transit;
mod watch;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use super::nemesis::Nemesis;
use certificates::Certificates;
use credentials::Credentials;
pub(super) use driver::Driver;
use kv::Kv;
use leases::Leases;
pub(super) use repair::Repair;
use staleness::Staleness;
use tokens::{SingleUse, TokenTrees};
use transit::Transit;
use watch::Watch;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Workload {
    /// Read, write and check-and-set KV secrets
    Register,
    /// Read and write three secrets in two mounts atomically
    Transactions,
    /// Watch KV writes, resuming on another node after a failure
    Watch,
    /// Revoke tokens while they and their children are in use
    Revocation,
    /// Race for single-use tokens, secret IDs and wrapped responses
    SingleUse,
    /// Issue and revoke users of a real PostgreSQL server
    Leases,
    /// Rotate transit keys while encrypting and decrypting
    Transit,
    /// Revoke certificates while reading their status and the CRL
    Certificates,
    /// Read KV secrets from each node's own state, within a staleness bound
    BoundedStaleness,
    /// Work in both halves of a split cluster, and check the repair; only under `promotion`
    Repair,
}

impl Workload {
    /// Sets the workload up, and runs it until `faults` completes.
    pub(super) async fn run(
        self,
        driver: Driver<'_>,
        faults: impl Future<Output = anyhow::Result<()>>,
    ) -> anyhow::Result<()> {
        match self {
            Self::Register => driver.run(Kv::registers(), faults).await,
            Self::Transactions => driver.run(Kv::transactions(), faults).await,
            Self::Watch => driver.run(Watch::new(&driver), faults).await,
            Self::Revocation => driver.run(Credentials::new(TokenTrees), faults).await,
            Self::SingleUse => driver.run(Credentials::new(SingleUse), faults).await,
            Self::Leases => driver.run(Credentials::new(Leases::start().await?), faults).await,
            Self::Transit => driver.run(Transit::default(), faults).await,
            Self::Certificates => driver.run(Credentials::new(Certificates), faults).await,
            Self::BoundedStaleness => driver.run(Staleness::default(), faults).await,
            Self::Repair => anyhow::bail!("this workload controls its own faults"),
        }
    }

    /// Whether the matrix has a cell for it under `nemesis`.
    pub(super) fn runs_under(self, nemesis: Nemesis) -> bool {
        self != Self::Repair || nemesis == Nemesis::Promotion
    }

    /// What the workload adds to the configuration of the node at an index.
    pub(super) fn configuration(self, node: usize) -> Option<serde_json::Value> {
        (self == Self::BoundedStaleness).then(|| staleness::configuration(node))
    }

    /// The operations that must all succeed for a run to count.
    pub(super) fn operations(self) -> &'static [&'static str] {
        match self {
            Self::Register | Self::Transactions => &["read", "write", "cas"],
            Self::BoundedStaleness => &["read", "write"],
            Self::Repair => &["write", "rotate", "encrypt", "revoke", "lease", "restore"],
            Self::Watch => &["write", "poll"],
            Self::Revocation | Self::Leases | Self::Certificates => &["issue", "check", "revoke"],
            Self::SingleUse => &["issue", "check", "use"],
            Self::Transit => &["rotate", "encrypt", "decrypt"],
        }
    }

    /// Whether a release with feature level 0 can serve it.
    pub(super) fn runs_at_feature_level_0(self) -> bool {
        matches!(self, Self::Register | Self::Revocation | Self::SingleUse)
    }
}
