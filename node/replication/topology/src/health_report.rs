//! What a member reports about itself: whether it serves, and why not.

use prost::Message;

/// A member's own verdict, as it is sent to peers. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct HealthReport {
    /// What is wrong; empty if nothing is.
    #[prost(message, repeated, tag = "1")]
    pub problems: Vec<Problem>,
    /// The other members that it can call.
    #[prost(uint64, repeated, tag = "2")]
    pub reached: Vec<u64>,
    /// Those of them that it can call only through another member.
    #[prost(uint64, repeated, tag = "3")]
    pub relayed: Vec<u64>,
    /// Its leader, if a quorum has confirmed its state just now.
    #[prost(uint64, optional, tag = "4")]
    pub leader: Option<u64>,
    /// The age of its state in milliseconds, while it is out of sync with a leader.
    #[prost(uint64, optional, tag = "5")]
    pub stale_ms: Option<u64>,
}

/// One finding. It carries its effects, so a peer need not know the causes of a later version.
#[derive(Clone, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct Problem {
    /// The name of its [`Cause`].
    #[prost(string, tag = "1")]
    pub cause: String,
    /// The description for an operator.
    #[prost(string, tag = "2")]
    pub message: String,
    /// Whether clients should use another node.
    #[prost(bool, tag = "3")]
    pub unready: bool,
    /// Whether writes to this node are refused.
    #[prost(bool, tag = "4")]
    pub refuses_writes: bool,
    /// Whether autopilot must not rely on this node.
    #[prost(bool, tag = "5")]
    pub unhealthy: bool,
}

/// A kind of [`Problem`], with its usual message and effects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cause {
    /// Its stable name in responses and metrics.
    pub name: &'static str,
    /// Its description, without details.
    pub message: &'static str,
    effects: u8,
}

impl HealthReport {
    /// Creates a report.
    pub fn new(problems: Vec<Problem>, reached: Vec<u64>) -> Self {
        Self { problems, reached, ..Self::default() }
    }

    /// Decodes a peer's report.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        Self::decode(bytes).ok()
    }

    /// Encodes the report for a peer. It travels in a header, so long messages are cut short.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut report = self.clone();
        for Problem { message, .. } in &mut report.problems {
            message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
        }
        report.encode_to_vec()
    }

    /// Whether clients should use this node.
    pub fn is_ready(&self) -> bool {
        !self.problems.iter().any(|problem| problem.unready)
    }

    /// Whether writes to this node are refused.
    pub fn refuses_writes(&self) -> bool {
        self.problems.iter().any(|problem| problem.refuses_writes)
    }

    /// Whether autopilot may rely on this node.
    pub fn is_healthy(&self) -> bool {
        !self.problems.iter().any(|problem| problem.unhealthy)
    }

    /// Whether a problem has this cause.
    pub fn has(&self, cause: Cause) -> bool {
        self.problems.iter().any(|problem| problem.is(cause))
    }

    /// The names of the causes.
    pub fn causes(&self) -> Vec<String> {
        self.problems.iter().map(|problem| problem.cause.clone()).collect()
    }

    /// All messages in one line.
    pub fn reason(&self) -> String {
        Vec::from_iter(self.problems.iter().map(|problem| problem.message.as_str())).join("; ")
    }
}

impl Problem {
    /// Whether it has this cause.
    pub fn is(&self, cause: Cause) -> bool {
        self.cause == cause.name
    }
}

impl From<Cause> for Problem {
    fn from(cause: Cause) -> Self {
        cause.with_message(cause.message.to_owned())
    }
}

impl Cause {
    /// A problem with a more specific message.
    pub fn with_message(self, message: String) -> Problem {
        Problem {
            cause: self.name.to_owned(),
            message,
            unready: self.effects & UNREADY != 0,
            refuses_writes: self.effects & NO_WRITES != 0,
            unhealthy: self.effects & UNHEALTHY != 0,
        }
    }
}

macro_rules! causes {
    ($($constant:ident, $name:literal, $effects:expr, $message:literal;)*) => {
        impl Cause {
            /// Every cause.
            pub const ALL: &[Self] = &[$(Self::$constant),*];
            $(
                #[doc = concat!("`", $name, "`: ", $message, ".")]
                pub const $constant: Self =
                    Self { name: $name, message: $message, effects: $effects };
            )*
        }
    };
}

// `LEARNER` and `CONNECTING` follow from the role that autopilot assigns. If they were unhealthy, it
// would never promote a learner, and would undo the promotion of a standby.
causes! {
    UNINITIALIZED, "uninitialized", DOWN, "this node belongs to no cluster";
    STARTING, "starting", DOWN, "this node is starting";
    QUARANTINED, "quarantined", DOWN, "this node is quarantined; run `conclaved rejoin`";
    REMOVED, "removed", DOWN, "this node is no longer a member; run `conclaved rejoin`";
    HALTED, "halted", DOWN, "this node is out of disk space";
    SEALED, "sealed", DOWN, "this node is sealed";
    TIEBREAKER, "tiebreaker", UNREADY | NO_WRITES, "this node is a tiebreaker";
    NO_QUORUM, "no_quorum", DOWN, "this node is the leader, but no quorum responds to it";
    NO_LEADER, "no_leader", DOWN,
        "no leader replicates to this node; check that a majority of the voters is running and can \
         connect to this node's cluster port";
    LEADER_UNREACHABLE, "leader_unreachable", DOWN,
        "the leader is running, but this node cannot connect to its cluster port; check firewalls \
         and the leader's `cluster_addr`";
    CUT_OFF, "cut_off", NO_WRITES | UNHEALTHY,
        "this node is cut off from the leader, and serves only local reads";
    NO_CLUSTER_TIME, "no_cluster_time", DOWN,
        "the cluster time is unknown until the clocks of a majority agree; correct the clocks";
    RECEIVING_SNAPSHOT, "receiving_snapshot", UNREADY | UNHEALTHY,
        "this node is receiving a snapshot";
    CATCHING_UP, "catching_up", UNREADY | UNHEALTHY,
        "this node has not caught up with a leader that has a quorum";
    LEARNER, "learner", UNREADY, "this node has not been promoted to voter yet";
    CONNECTING, "connecting", UNREADY,
        "this node and another voter have not connected yet; see their logs for the cause";
    READS_REFUSED, "reads_refused", UNREADY | UNHEALTHY, "reads are refused: they cannot be audited";
    AUDIT_FAILING, "audit_failing", UNHEALTHY,
        "this node's audit devices accept no records; see its log";
    WRITES_REFUSED, "writes_refused", NO_WRITES, "writes are refused";
    DISK_FULL, "disk_full", UNHEALTHY,
        "this node's disk is full; purge the trash, free space or raise `data_bytes_max`";
    DISK_SLOW, "disk_slow", UNHEALTHY, "this node's disk is too slow for a leader";
    RELAYED, "relayed", WARNING, "this node reaches a member only through another one";
    NO_CHILD_PROCESSES, "no_child_processes", WARNING,
        "this node cannot run child processes, which database drivers and plugins need";
    LOST_WRITES, "lost_writes", WARNING,
        "a restore or a forced promotion lost writes; review and acknowledge `conclave operator region lost-writes`";
    NOT_FENCED, "not_fenced", WARNING,
        "members that a promotion lost are not yet fenced, and may still serve clients; see \
         `conclave operator region status`";
    RIVAL_CLUSTER, "rival_cluster", WARNING,
        "the cluster is split into rivals that each accept writes; stop a rehearsal's copy, or end \
         one with `conclave operator region yield`";
    TIEBREAKER_EXPOSED, "tiebreaker_exposed", WARNING,
        "a tiebreaker's site has the join secret, with which this node's `peer_unseal` gives out the \
         root key; remove `join_secret_file` there, and replace the secret";
    MISSING_PLUGINS, "missing_plugins", WARNING, "this node cannot run some registered plugins";
}

const WARNING: u8 = 0;
const UNREADY: u8 = 1;
const NO_WRITES: u8 = 2;
const UNHEALTHY: u8 = 4;
const DOWN: u8 = UNREADY | NO_WRITES | UNHEALTHY;

const MESSAGE_BYTES_MAX: usize = 512;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_cause_keeps_its_effects_and_a_bounded_message() {
        let cause = Cause { name: "later", ..Cause::CUT_OFF };
        let sent = HealthReport::new(vec![cause.with_message("€".repeat(9000))], vec![2]);
        let report = HealthReport::from_bytes(&sent.to_bytes()).expect("it decodes");
        assert!(report.is_ready() && report.refuses_writes() && !report.is_healthy());
        assert_eq!(report.reason(), "€".repeat(MESSAGE_BYTES_MAX / 3));
    }

    #[test]
    fn the_manual_lists_every_cause_with_its_effects() {
        let manual = include_str!("../../../../docs/operate/monitoring.md");
        for cause in Cause::ALL {
            let Problem { cause, unready, unhealthy, .. } = (*cause).into();
            let [ready, healthy] = [unready, unhealthy].map(|not| if not { "no" } else { "yes" });
            assert!(manual.contains(&format!("| `{cause}` | {ready} | {healthy} |")), "{cause}");
        }
    }
}
