//! Reports that a forced promotion undid a rekey or a change of the seal.

use conclave_barrier::ledger::LedgerView;
use conclave_barrier::{BackupSeal, Barrier, BarrierError};
use conclave_mount::repair::{Finding, Remedy, Severity, Status};

use crate::returned::Returned;

impl Returned {
    /// Adds a leading finding if the old cluster changed its seal record after the fork.
    /// `has_root_key` is whether this node has obtained that cluster's root key.
    ///
    /// # Errors
    /// The old seal record cannot be read.
    pub fn check_seal(
        &mut self,
        old: &dyn LedgerView,
        current: &Barrier,
        has_root_key: bool,
    ) -> Result<(), BarrierError> {
        let [seal, keyring] = BackupSeal::rows().map(|key| old.get(&key));
        let (seal, keyring) = seal?.zip(keyring?).ok_or(BarrierError::NotInitialized)?;
        if seal.revision <= self.shared {
            return Ok(());
        }
        let seal = current.backup_seal([seal.value, keyring.value])?;
        let kinds = Vec::from_iter(seal.record.recipients.iter().map(|one| one.kind.as_str()));
        let with_shares = kinds.iter().filter(|kind| kind.contains("shamir")).count();
        let (text, remedy) = match with_shares {
            _ if seal.root_key_known => (SEAL_UNDONE, Remedy::ShowStatus),
            0 => (REKEY_UNDONE, Remedy::RotateRootKey),
            _ if with_shares == kinds.len() => (REKEY_UNDONE, Remedy::RekeyUnseal),
            _ => (REKEY_UNDONE, Remedy::RekeyRecovery),
        };
        let text = if has_root_key { text.to_owned() } else { format!("{text} {UNREADABLE}") };
        let finding =
            Finding::new(Severity::Critical, Status::NeedsOperator, "rekey", "sys/rekey", text);
        self.findings.push(finding.remedy(remedy));
        Ok(())
    }
}

const REKEY_UNDONE: &str = "A rekey was undone. The root key and the shares that it retired became \
    valid again, and its own shares do not unseal this cluster. Rekey again, unless you have done \
    so since the promotion.";
const SEAL_UNDONE: &str = "A change of the seal or its key was undone, so the previous one may \
    unseal this cluster again. Repeat the change.";
const UNREADABLE: &str = "The writes after that rekey were not repaired, because this node's seal \
    cannot decrypt them. If an automatic seal was unavailable, restart the node. Otherwise run \
    `conclaved export-backup DATA/set-aside-N old.snap`, restore that file into a separate cluster, \
    unseal it with that rekey's shares, and repeat its changes here.";
