//! Repairs what a forced promotion lost.
//!
//! The histories of the *old cluster* and this one are equal up to the *fork*. When an old node
//! returns, the owner of each row that it changed afterwards gets a [`LostRow`]. The owner repairs
//! what is always safe, and reports a [`Finding`]. A repair never grants access, overwrites a newer
//! value, or brings back what this cluster destroyed.

mod remedy;
pub(crate) mod three_way;

use bytes::Bytes;
use prost::Message;

use crate::storage::decode;
use crate::{EngineError, Storage};
pub use remedy::{Leaked, Remedy, VersionChange, Which};

/// A row that the old cluster wrote or deleted after the fork. If no hook claims it with
/// [`report`](Self::report) or [`ignore`](Self::ignore), it gets a generic finding.
pub struct LostRow<'a> {
    /// The row's path in its mount.
    pub path: &'a str,
    /// The old cluster's value; `None` if it deleted the row.
    pub value: Option<Bytes>,
    /// The revision of that value, or 0.
    pub revision: u64,
    /// See [`OldState::base`].
    pub base: Option<Bytes>,
    /// What this cluster has done to the row.
    pub fate: Fate,
    /// Where the histories part.
    pub fork: Fork,
    /// Whether a restore is replacing the old cluster, which has been in use until now.
    pub is_restore: bool,
    /// The argument of the last [`again_from`](Self::again_from); empty at first.
    pub cursor: String,
    /// The mount's rows in the old cluster.
    pub old: &'a mut dyn OldState,
    findings: Vec<Finding>,
    is_claimed: bool,
    is_unfinished: bool,
}

/// What this cluster has done to a row since the fork.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// The row did not exist at the fork.
    Absent,
    /// It has not been written.
    Unchanged,
    /// It has been written, but never deleted.
    Rewritten,
    /// It has been deleted. A row that is at its path now belongs to a new object.
    Deleted,
}

/// The point at which two histories part.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct Fork {
    /// The last revision that both have.
    #[prost(uint64, tag = "1")]
    pub revision: u64,
    /// The cluster time of that revision.
    #[prost(uint64, tag = "2")]
    pub fork_ms: u64,
    /// The cluster time of the old cluster's last write.
    #[prost(uint64, tag = "3")]
    pub old_ms: u64,
}

/// A mount's rows in the old cluster, read-only.
///
/// Only lost rows are uploaded, and the rest comes from this cluster. So a row that only this cluster
/// deleted is missing, and one that only it rewrote has the new value unless its base is known.
pub trait OldState: Storage {
    /// Whether the old cluster wrote or deleted the row after the fork.
    ///
    /// # Errors
    /// As a read.
    fn is_lost(&mut self, path: &str) -> Result<bool, EngineError>;

    /// What this cluster has done to the row.
    ///
    /// # Errors
    /// As a read.
    fn fate(&mut self, path: &str) -> Result<Fate, EngineError>;

    /// The base of a three-way merge: the value at the fork, or the one that was repaired from a
    /// shorter log. Replaced values are kept only for access settings, never for secrets engines.
    ///
    /// # Errors
    /// As a read.
    fn base(&mut self, path: &str) -> Result<Option<Bytes>, EngineError>;

    /// The row at the fork, for comparing settings. Unlike the [base](Self::base), it is also known
    /// for the rows whose settings an engine declares, but then lacks their secrets.
    ///
    /// # Errors
    /// As a read.
    #[doc(hidden)]
    fn fork_settings(&mut self, path: &str) -> Result<Option<Bytes>, EngineError> {
        self.base(path)
    }
}

impl dyn OldState + '_ {
    /// The rows, for code that takes any storage.
    pub fn rows(&mut self) -> &mut dyn Storage {
        self
    }
}

impl<'a> LostRow<'a> {
    /// A row without a value or a history. The caller sets the public fields.
    pub fn new(path: &'a str, old: &'a mut dyn OldState) -> Self {
        Self {
            path,
            value: None,
            revision: 0,
            base: None,
            fate: Fate::Absent,
            fork: Fork::default(),
            is_restore: false,
            cursor: String::new(),
            old,
            findings: Vec::new(),
            is_claimed: false,
            is_unfinished: false,
        }
    }

    /// Decodes the old cluster's value.
    ///
    /// # Errors
    /// It is malformed.
    pub fn decode<M: Message + Default>(&self) -> Result<Option<M>, EngineError> {
        self.value.clone().map(decode).transpose()
    }

    /// Decodes the base.
    ///
    /// # Errors
    /// It is malformed.
    pub fn decode_base<M: Message + Default>(&self) -> Result<Option<M>, EngineError> {
        self.base.clone().map(decode).transpose()
    }

    /// Decodes the row's [settings at the fork](OldState::fork_settings).
    ///
    /// # Errors
    /// They are malformed.
    #[doc(hidden)]
    pub fn decode_fork<M: Message + Default>(&mut self) -> Result<Option<M>, EngineError> {
        self.old.fork_settings(self.path)?.map(decode).transpose()
    }

    /// Whether the old cluster deleted an object that this cluster has had since the fork.
    pub fn is_removal(&self) -> bool {
        self.value.is_none() && matches!(self.fate, Fate::Unchanged | Fate::Rewritten)
    }

    /// Claims the row, and adds a finding. It replaces an earlier one of that kind and object.
    pub fn report(&mut self, finding: Finding) {
        self.findings.push(finding);
        self.is_claimed = true;
    }

    /// Claims a row that needs no finding, such as an index entry.
    pub fn ignore(&mut self) {
        self.is_claimed = true;
    }

    /// Keeps the findings but gives up the claim, so that the lost value is offered for a restore.
    pub fn decline(&mut self) {
        self.is_claimed = false;
    }

    /// Requests another call after this one's writes are committed, for work that exceeds one entry.
    pub fn again(&mut self) {
        (self.is_claimed, self.is_unfinished) = (true, true);
    }

    /// [`Self::again`] with a position to continue from.
    pub fn again_from(&mut self, cursor: impl Into<String>) {
        self.cursor = cursor.into();
        self.again();
    }

    /// Whether a hook has claimed the row.
    pub fn is_claimed(&self) -> bool {
        self.is_claimed
    }

    /// Whether a hook has requested another call.
    pub fn is_unfinished(&self) -> bool {
        self.is_unfinished
    }

    /// The findings so far.
    pub fn findings(&self) -> &[Finding] {
        &self.findings
    }
}

/// The kind of the findings about removed access.
pub const ACCESS: &str = "access";

/// One line of the report. It **contains no secret**.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
#[must_use]
pub struct Finding {
    /// How much harm the loss does if it is not repaired.
    pub severity: Severity,
    /// What is left to do.
    pub status: Status,
    /// The type of the object, such as `token`.
    pub kind: String,
    /// The object's API path, relative to its mount.
    pub object: String,
    /// What the loss or its repair means for users.
    pub consequence: String,
    /// What an operator should run, or empty.
    pub command: String,
    /// What that command does, unless it was given as text.
    pub remedy: Option<Remedy>,
    /// See [`Self::until_deleted`].
    pub awaits_deletion: bool,
    /// The object's namespace, if it is not the row's.
    pub namespace: Option<[u8; 16]>,
    /// See [`Self::until_job`].
    pub awaited_job: String,
    /// See [`Self::until_gone`].
    pub awaited_row: String,
    /// Whether this cluster has deleted the object, so that the core must say who did.
    #[doc(hidden)]
    pub is_deleted_here: bool,
}

/// How much harm a loss does, worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Revoked access works, or data or an external system is unusable.
    Critical,
    /// A value or setting is missing or outdated.
    Warning,
    /// Clients recover by themselves.
    Info,
}

/// What is left to do about a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Status {
    /// An operator must decide or act.
    NeedsOperator,
    /// The lost value can be shown and restored.
    Restorable,
    /// Nothing.
    Repaired,
}

impl Finding {
    /// A finding without a command.
    pub fn new(
        severity: Severity,
        status: Status,
        kind: impl Into<String>,
        object: impl Into<String>,
        consequence: impl Into<String>,
    ) -> Self {
        Self {
            severity,
            status,
            kind: kind.into(),
            object: object.into(),
            consequence: consequence.into(),
            command: String::new(),
            remedy: None,
            awaits_deletion: false,
            namespace: None,
            awaited_job: String::new(),
            awaited_row: String::new(),
            is_deleted_here: false,
        }
    }

    /// A removal of access that has been applied.
    pub fn access_removed(object: &str, consequence: impl Into<String>) -> Self {
        Self::new(Severity::Critical, Status::Repaired, ACCESS, object, consequence)
    }

    /// Sets what an operator should do, and the command that does it.
    pub fn remedy(self, remedy: Remedy) -> Self {
        Self { command: remedy.command(), remedy: Some(remedy), ..self }
    }

    /// Sets a command for which there is no [`Remedy`]. The core adds the namespace, and replaces
    /// `{mount}` with the mount's path, which ends in a slash.
    pub fn command(self, command: impl Into<String>) -> Self {
        Self { command: command.into(), remedy: None, ..self }
    }

    /// Closes the finding when its object is gone. Its remedy may be only the first step, such as
    /// allowing the deletion.
    pub fn until_deleted(self) -> Self {
        Self { awaits_deletion: true, ..self }
    }

    /// Sets the namespace of an object whose row is cluster-wide, such as a token.
    pub fn in_namespace(self, id: [u8; 16]) -> Self {
        Self { namespace: Some(id), ..self }
    }

    /// Shows the finding as `repairing` while this job of the mount is scheduled.
    pub fn until_job(self, job: impl Into<String>) -> Self {
        Self { awaited_job: job.into(), ..self }
    }

    /// Shows the finding as `repairing` while this cluster-wide row of the core exists.
    pub fn until_gone(self, row: impl Into<String>) -> Self {
        Self { awaited_row: row.into(), ..self }
    }
}
