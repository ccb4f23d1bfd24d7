//! Whether the cluster may change external systems.
//!
//! | State | Background revocations and jobs | Those that a request waits for |
//! |---|---|---|
//! | running | run | run |
//! | paused by an operator | wait | run |
//! | restored copy | wait | refused, except for leases that the copy issued |
//! | drill or rehearsal | never run | refused, like every outbound connection |
//! | trial after an import | run, except rotations of root credentials and keys | the same |
//!
//! The state describes the cluster, not its data, so a restore replaces the backup's record with a
//! new one. The restoring node may lack the backup's keys. The record is therefore not encrypted,
//! and a sealed node can report it. Its row also stores the cluster's [`Ancestry`].

use std::sync::Arc;

use bytes::Bytes;
use conclave_barrier::ledger::{Batch, Committed, Condition, Key, Ledger, LedgerView, Write};
use conclave_barrier::{MountId, NamespaceId, Transaction};
use conclave_mount::{Engine, ErrorCode};
use prost::Message;

use crate::internal::ancestry::Ancestry;
use crate::{Error, errors};

/// The feature level from which every member honors a pause.
pub const FEATURE_LEVEL: u32 = 3;

/// The pause state, as it is stored. Tags are never reused, and [`Ancestry`] has those from 16.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Pause {
    /// When the pause began, in wall time.
    #[prost(uint64, optional, tag = "1")]
    since_ms: Option<u64>,
    /// On a restored copy, the cluster time of the backup.
    #[prost(uint64, optional, tag = "2")]
    backup_ms: Option<u64>,
    /// The wall time of the latest restore.
    #[prost(uint64, tag = "3")]
    restored_ms: u64,
    /// Whether root credentials and keys stay as Vault has them. Only an import sets it, so it
    /// exists from feature level 6.
    #[prost(bool, tag = "4")]
    keeps_keys: bool,
    /// Whether the cluster is a drill or rehearsal. Nothing clears it. From feature level 7.
    #[prost(bool, tag = "5")]
    is_drill: bool,
}

/// What starts a change to an external system.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Trigger {
    /// The leader's background work.
    Background,
    /// A request that names the lease or job, and waits for the result.
    Request,
}

impl Pause {
    /// The pause state in the transaction's view. Check it in the transaction that reads the lease
    /// or job, because a restore replaces both atomically.
    pub fn at(tx: &Transaction) -> Result<Self, Error> {
        Self::load(tx.view().as_ref())
    }

    /// Reads the pause state from a storage snapshot.
    pub fn load(view: &dyn LedgerView) -> Result<Self, Error> {
        let row = view.get(&Self::key()).map_err(errors::from_ledger)?;
        Self::decode(row.map(|row| row.value).unwrap_or_default())
            .map_err(|error| Error::internal(format!("cannot decode the pause state: {error}")))
    }

    /// Stores this state in place of the one in `view`. Runs on the leader.
    ///
    /// # Errors
    /// `Busy` if a restore or another request has changed the state since that view.
    pub async fn store(self, ledger: &dyn Ledger, view: &dyn LedgerView) -> Result<(), Error> {
        let row = view.get(&Self::key()).map_err(errors::from_ledger)?;
        let revision = row.map_or(0, |row| row.revision);
        let value = Some(Ancestry::load(view)?.row_with(self));
        let batch = Batch {
            conditions: vec![Condition::Key { key: Self::key(), revision }],
            writes: vec![Write { key: Self::key(), value }],
            ..Batch::default()
        };
        match ledger.commit(batch).await.map_err(errors::from_ledger)? {
            Committed::Applied { .. } => Ok(()),
            _ => Err(errors::lost_too_many_races()),
        }
    }

    /// The storage key. It is flat (not counted in its directory), so a restore can add it without
    /// changing the directory. No encrypted name begins with a zero byte, so it cannot collide.
    pub fn key() -> Key {
        let segments: [&[u8]; 4] = [&NamespaceId::ROOT.0, &MountId::CORE.0, b"\0cluster", b"pause"];
        Key { segments: Arc::new(segments.map(Bytes::copy_from_slice)), flat: true }
    }

    /// Whether background changes to external systems are stopped.
    pub fn is_paused(self) -> bool {
        self.since_ms.is_some()
    }

    /// Whether the cluster was restored from another cluster's backup and has not been resumed.
    pub fn is_copy(self) -> bool {
        self.backup_ms.is_some()
    }

    /// Whether the cluster is marked for good as a drill or rehearsal: a copy that is never resumed,
    /// and calls no external system.
    #[doc(hidden)]
    pub fn is_drill(self) -> bool {
        self.is_drill
    }

    /// Whether the cluster was imported from Vault and has not been resumed.
    pub fn is_import(self) -> bool {
        self.keeps_keys && self.is_copy()
    }

    /// Whether the cluster is in its trial period after an import.
    pub fn is_trial(self) -> bool {
        self.keeps_keys && !self.is_copy()
    }

    /// When the pause began, in wall time.
    pub fn paused_since_ms(self) -> Option<u64> {
        self.since_ms
    }

    /// Why the cluster is paused: `operator`, `restore` or `drill`.
    pub fn cause(self) -> Option<&'static str> {
        let unmarked = if self.is_copy() { "restore" } else { "operator" };
        self.since_ms.map(|_| if self.is_drill { "drill" } else { unmarked })
    }

    /// The wall time of the latest restore; 0 if none is recorded.
    pub fn restored_ms(self) -> u64 {
        self.restored_ms
    }

    /// Whether `engine` must not be called to revoke or renew a lease that was issued at `issued_ms`.
    pub fn holds_lease(self, engine: &dyn Engine, issued_ms: u64, trigger: Trigger) -> bool {
        let is_restored = self.backup_ms.is_some_and(|backup_ms| issued_ms <= backup_ms);
        self.holds(is_restored || self.is_drill, trigger) && engine.lends_outside()
    }

    /// Whether `engine` must not run this job.
    pub fn holds_job(self, engine: &dyn Engine, job: &str, trigger: Trigger) -> bool {
        self.holds(self.is_copy(), trigger) && !engine.is_local_job(job)
            || self.keeps_keys && engine.is_held_in_trial(job)
    }

    fn holds(self, is_restored: bool, trigger: Trigger) -> bool {
        match trigger {
            Trigger::Background => self.is_paused(),
            Trigger::Request => is_restored,
        }
    }

    /// The error for a request that would change an external system from a restored copy.
    pub fn refusal() -> Error {
        Error::invalid(
            "this cluster is a paused copy of another cluster, and does not change that cluster's \
             external accounts; if the original is gone and this is no drill, run `conclave \
             operator resume`",
        )
    }

    /// [`Self::refusal`] for a renewal. Clients give up a lease after a 400, but retry a 503.
    pub fn renewal_refusal() -> Error {
        Error { code: ErrorCode::Unavailable, ..Self::refusal() }
    }

    /// Refuses a call to an external system on a drill or rehearsal.
    #[doc(hidden)]
    pub fn refuse_on_drill(self) -> Result<(), Error> {
        if !self.is_drill {
            return Ok(());
        }
        Err(Error::invalid(
            "this cluster is a drill or rehearsal, so it calls no external system and cannot be \
             resumed; to replace the original, restore or import into a new cluster",
        ))
    }

    /// Refuses the rotation of a root credential or key during the trial period.
    pub fn refuse_in_trial(self) -> Result<(), Error> {
        if !self.is_trial() {
            return Ok(());
        }
        Err(Error::invalid(
            "root credentials and transit keys do not rotate during the trial period, so that you \
             can go back to Vault; end it with `conclave operator resume -end-trial`",
        ))
    }

    /// Sets whether root credentials and keys stay as Vault has them.
    #[must_use]
    pub fn keeping_keys(self, keeps_keys: bool) -> Self {
        Self { keeps_keys, ..self }
    }

    /// The state after `operator pause`. An earlier pause keeps its time and cause.
    #[must_use]
    pub fn paused(self, wall_ms: u64) -> Self {
        Self { since_ms: self.since_ms.or(Some(wall_ms)), ..self }
    }

    /// The state after `operator resume`. A trial period continues, and a drill stays paused.
    #[must_use]
    pub fn resumed(self) -> Self {
        if self.is_drill {
            return self;
        }
        Self { since_ms: None, backup_ms: None, keeps_keys: self.is_trial(), ..self }
    }

    /// The state after a restore. The time of the restore rises even if the clock went back.
    #[must_use]
    pub fn restored(self, wall_ms: u64) -> Self {
        Self { restored_ms: wall_ms.max(self.restored_ms + 1000), ..self }
    }

    /// The state of a copy of another cluster, whose backup has the cluster time `backup_ms`.
    #[must_use]
    pub fn copied(self, backup_ms: u64, wall_ms: u64) -> Self {
        Self { since_ms: Some(wall_ms), backup_ms: Some(backup_ms), keeps_keys: false, ..self }
    }

    /// The state of a drill or rehearsal.
    #[doc(hidden)]
    #[must_use]
    pub fn marked_as_drill(self, wall_ms: u64) -> Self {
        let copy = if self.is_copy() { self } else { self.copied(wall_ms, wall_ms) };
        Self { is_drill: true, ..copy }
    }
}

#[cfg(test)]
mod tests {
    use conclave_mount::{Context, EngineError, Lease, Router};

    use super::Trigger::{Background, Request};
    use super::*;

    async fn job(_: Context<'_>) -> Result<(), EngineError> {
        Ok(())
    }

    async fn revoke(_: Context<'_>, _: &Lease) -> Result<(), EngineError> {
        Ok(())
    }

    #[test]
    fn golden_layout() {
        let pause = Pause::default().restored(1003).copied(2, 1);
        assert_eq!(hex::encode(pause.encode_to_vec()), "0801100218eb07");
        assert_eq!(hex::encode(pause.keeping_keys(true).encode_to_vec()), "0801100218eb072001");
        assert_eq!(hex::encode(pause.marked_as_drill(9).encode_to_vec()), "0801100218eb072801");
        assert_eq!(Pause::key().segments[2..], [&b"\0cluster"[..], b"pause"]);
    }

    #[test]
    fn a_trial_holds_only_key_rotations_until_it_is_ended() {
        let engine =
            Router::secrets("e").job("role", job).local_job("key", job).held_in_trial("key");
        let held =
            |pause: Pause| ["role", "key"].map(|it| pause.holds_job(&engine, it, Background));
        let import = Pause::default().copied(10, 1).keeping_keys(true);
        let trial = import.resumed().keeping_keys(true);
        assert_eq!([import, import.resumed()].map(held), [[true; 2], [false; 2]]);
        assert_eq!([trial, trial.paused(2).resumed()].map(held), [[false, true]; 2]);
        assert!(!trial.copied(20, 2).is_import());
    }

    #[test]
    fn only_a_copy_holds_what_a_request_waits_for() {
        let engine = Router::secrets("e").job("rotate", job).local_job("tidy", job);
        let engine = engine.on_revoke(revoke);
        let (paused, copy) = (Pause::default().paused(1), Pause::default().copied(10, 1));
        let cases = [
            (Pause::default(), false, false),
            (paused, true, false),
            (copy, true, true),
            (copy.paused(2), true, true),
            (copy.restored(2), true, true),
            (copy.resumed(), false, false),
        ];
        for (pause, background, request) in cases {
            for (trigger, is_held) in [(Background, background), (Request, request)] {
                assert_eq!(pause.holds_job(&engine, "rotate", trigger), is_held);
                assert_eq!(pause.holds_lease(&engine, 10, trigger), is_held);
                assert!(!pause.holds_job(&engine, "tidy", trigger));
                assert!(!pause.holds_lease(&Router::secrets("local"), 10, trigger));
            }
            assert!(!pause.holds_lease(&engine, 11, Request), "the copy issued it");
        }
    }
}
