//! The interface through which `sys/` routes establish that a lost cluster could be restored.

use conclave_kernel::{Error, Kernel};
use conclave_routes::backups::{BackupProof, KeyProof, Ran};
use conclave_routes::problems::Finding;
use futures::future::BoxFuture;

/// What a node returns from `Operator::recoverability`.
pub struct RecoverabilityHost(pub Box<dyn Recoverability>);

/// The node's side of backups and proofs; `None` for a simulated node.
pub fn recoverability(kernel: &Kernel) -> Option<&dyn Recoverability> {
    let host = kernel.operator.recoverability()?.downcast_ref::<RecoverabilityHost>()?;
    Some(&*host.0)
}

/// A cluster's scheduled backups, and the proofs that they and its keys have copies. The pipeline
/// has authorized the caller.
pub trait Recoverability: Send + Sync {
    /// The problems of the schedules, the copies and the seal.
    ///
    /// # Errors
    /// A stored status or proof cannot be read.
    fn findings(&self) -> Result<Vec<Finding>, Error>;

    /// Starts a schedule's next backup, and waits for it. It continues if the future is dropped.
    /// Runs on the leader.
    fn run_schedule<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Ran, Error>>;

    /// Records that the machine with this boot ID has the backup with this SHA-256. Runs on the
    /// leader.
    fn prove_backup(
        &self,
        sha256: [u8; 32],
        boot_id: Option<[u8; 16]>,
    ) -> BoxFuture<'_, Result<BackupProof, Error>>;

    /// Checks the static key or one share, and records a complete proof. Runs on the leader.
    fn prove_key<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<KeyProof, Error>>;
}
