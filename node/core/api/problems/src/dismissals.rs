//! The stored dismissals of a namespace: one row, `problem-dismissals`.
//!
//! A dismissal changes only the list of the namespace that stores it, which includes the problems of
//! the namespaces below. So a tenant cannot hide a problem from the operators, nor they from it.

use conclave_barrier::{MountId, Owner, Path, Transaction};
use conclave_kernel::wall_time::WallTime;
use conclave_kernel::{Error, rows};
use conclave_routes::problems::{self as api, Problem, Problems};
use prost::Message;

/// The dismissals of one namespace. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Dismissals {
    /// The oldest first.
    #[prost(message, repeated, tag = "1")]
    pub entries: Vec<Dismissal>,
}

/// Hides the problems with an ID. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Dismissal {
    /// The ID of the problems.
    #[prost(string, tag = "1")]
    pub id: String,
    /// Their subject; any if it is `None`.
    #[prost(string, optional, tag = "2")]
    pub subject: Option<String>,
    /// Their node; any if it is `None`.
    #[prost(string, optional, tag = "3")]
    pub node: Option<String>,
    /// When it begins, in cluster time.
    #[prost(uint64, tag = "4")]
    pub from_ms: u64,
    /// When it ends, in cluster time.
    #[prost(uint64, tag = "5")]
    pub until_ms: u64,
    /// The operator's reason.
    #[prost(string, tag = "6")]
    pub reason: String,
    /// The operator's display name.
    #[prost(string, tag = "7")]
    pub by: String,
    /// Their namespace, relative to the one that stores the dismissal; any if it is `None`.
    #[prost(string, optional, tag = "8")]
    pub namespace: Option<String>,
}

impl Dismissals {
    /// The dismissals of the transaction's namespace that apply at this cluster time. One from the
    /// future does not, because it would last too long after the time has been set back.
    pub(crate) fn load(tx: &mut Transaction, now_ms: u64) -> Result<Self, Error> {
        let mut stored: Self = rows::read(tx, &row())?.unwrap_or_default();
        stored.entries.retain(|it| {
            (it.from_ms.saturating_sub(CLOCK_SLACK_MS)..it.until_ms).contains(&now_ms)
        });
        Ok(stored)
    }

    pub(crate) fn store(&self, tx: &mut Transaction) -> Result<(), Error> {
        rows::write(tx, &row(), self)
    }

    /// Moves the problems that are dismissed to their own part of the list.
    pub(crate) fn apply(&self, list: &mut Problems, time: WallTime) {
        for problem in std::mem::take(&mut list.problems) {
            match self.of(&problem) {
                Some(dismissal) => list.dismissed.push(dismissal.mark(problem, time)),
                None => list.problems.push(problem),
            }
        }
    }

    /// The dismissal that hides a problem for the longest time. The problem's namespace is relative.
    pub(crate) fn of(&self, problem: &Problem) -> Option<&Dismissal> {
        self.entries.iter().filter(|it| it.hides(problem)).max_by_key(|it| it.until_ms)
    }
}

impl Dismissal {
    pub(crate) fn hides(&self, problem: &Problem) -> bool {
        self.id == problem.id
            && self.subject.as_ref().is_none_or(|subject| *subject == problem.subject)
            && self.node.as_ref().is_none_or(|node| *node == problem.node)
            && self.namespace.as_ref().is_none_or(|path| *path == problem.namespace)
    }

    /// Whether this one hides all that `other` hides.
    pub(crate) fn includes(&self, other: &Self) -> bool {
        self.id == other.id
            && (self.subject.is_none() || self.subject == other.subject)
            && (self.node.is_none() || self.node == other.node)
            && (self.namespace.is_none() || self.namespace == other.namespace)
    }

    fn mark(&self, problem: Problem, time: WallTime) -> Problem {
        let (until, reason, by) =
            (time.format(self.until_ms), self.reason.clone(), self.by.clone());
        Problem { dismissal: Some(api::Dismissal { until, reason, by }), ..problem }
    }
}

fn row() -> Path {
    let segments = vec!["problem-dismissals".to_owned()];
    Path { owner: Owner::Namespace, mount: MountId::CORE, segments, flat: false }
}

/// The members' estimates of the cluster time differ by less than this.
const CLOCK_SLACK_MS: u64 = 60_000;
