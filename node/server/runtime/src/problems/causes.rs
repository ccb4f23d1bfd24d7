//! Turns the causes of the node's health report into findings.

use std::time::Duration;

use conclave_routes::problems::{Finding, Kind, NodeRemedy as Do, Remedy};
use conclave_topology::Cause;

use super::Services;

/// Whose problem a cause is.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    Node,
    Cluster,
}

pub(super) fn of_node(node: &Services) -> Vec<Finding> {
    findings(node, Scope::Node)
}

pub(super) fn of_cluster(node: &Services) -> Vec<Finding> {
    findings(node, Scope::Cluster)
}

/// How long a problem must last before it is listed. Restarts, failovers and joins pass through
/// these states.
pub(super) fn grace(node: &Services, kind: Kind) -> Duration {
    // An election with a split vote takes three timeouts.
    let election = ELECTION_GRACE_MIN.max(node.base.config.raft.election_timeout_max * 3);
    match kind {
        Kind::NodeSealed if node.unsealer.expects_to_unseal() => election,
        Kind::NoLeader
        | Kind::MemberUnreachable
        | Kind::NoFailureTolerance
        | Kind::LinkBroken
        | Kind::WritesRefused
        | Kind::DiskSlow => election,
        Kind::NodeNotReady => election * 3,
        // A joining node has a temporary certificate until it is unsealed.
        Kind::TlsCertificateWarning => RENEWAL_GRACE,
        _ => Duration::ZERO,
    }
}

fn findings(node: &Services, scope: Scope) -> Vec<Finding> {
    let finding = |problem: conclave_topology::Problem| {
        let cause = *Cause::ALL.iter().find(|cause| problem.is(**cause))?;
        let (_, kind, remedy) = meaning(cause).filter(|(of, ..)| *of == scope)?;
        Some(match kind {
            Kind::NodeSealed => sealed(node),
            _ => Finding::new(kind, "", problem.message, Remedy::Node(remedy)),
        })
    };
    node.health.report().problems.into_iter().filter_map(finding).collect()
}

fn sealed(node: &Services) -> Finding {
    let failure = node.unsealer.auto_unseal_failure();
    if failure.is_empty() {
        let remedy = Remedy::Unseal { address: node.base.config.api_addr.to_string() };
        return Finding::new(Kind::NodeSealed, "", Cause::SEALED.message, remedy);
    }
    Finding::new(Kind::NodeSealed, "", failure, Remedy::Node(Do::RepairSealAndWait))
}

/// A cause is a struct, so a test stands in for the compiler's check that the match is exhaustive.
fn meaning(cause: Cause) -> Option<(Scope, Kind, Do)> {
    use Scope::{Cluster, Node};
    Some(match cause {
        Cause::SEALED => (Node, Kind::NodeSealed, Do::RepairSealAndWait),
        Cause::QUARANTINED | Cause::REMOVED => (Node, Kind::NodeQuarantined, Do::Rejoin),
        Cause::UNINITIALIZED
        | Cause::STARTING
        | Cause::RECEIVING_SNAPSHOT
        | Cause::CATCHING_UP
        | Cause::LEARNER
        | Cause::CONNECTING => (Node, Kind::NodeNotReady, Do::ReadLog),
        Cause::NO_QUORUM | Cause::NO_LEADER | Cause::CUT_OFF => {
            (Node, Kind::NoLeader, Do::RestoreQuorum)
        }
        Cause::LEADER_UNREACHABLE => (Node, Kind::NoLeader, Do::OpenClusterPort),
        Cause::NO_CLUSTER_TIME => (Node, Kind::NoLeader, Do::CorrectClock),
        Cause::RELAYED => (Node, Kind::LinkBroken, Do::OpenClusterPort),
        Cause::HALTED | Cause::DISK_FULL => (Node, Kind::DiskFull, Do::FreeDiskSpace),
        Cause::DISK_SLOW => (Node, Kind::DiskSlow, Do::UseFasterDisk),
        Cause::READS_REFUSED | Cause::AUDIT_FAILING => {
            (Node, Kind::AuditBlocked, Do::RepairAuditDevice)
        }
        Cause::NO_CHILD_PROCESSES => (Node, Kind::NoChildProcesses, Do::AllowChildProcesses),
        Cause::MISSING_PLUGINS => (Node, Kind::MissingPlugins, Do::InstallPlugins),
        Cause::TIEBREAKER_EXPOSED => (Node, Kind::TiebreakerExposed, Do::RemoveJoinSecret),
        Cause::WRITES_REFUSED => (Cluster, Kind::WritesRefused, Do::RepairLeader),
        Cause::LOST_WRITES => (Cluster, Kind::LostWrites, Do::ReviewLostWrites),
        Cause::NOT_FENCED => (Cluster, Kind::NotFenced, Do::FenceLostMembers),
        Cause::RIVAL_CLUSTER => (Cluster, Kind::RivalCluster, Do::EndRival),
        _ => return None,
    })
}

const ELECTION_GRACE_MIN: Duration = Duration::from_secs(10);
const RENEWAL_GRACE: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_cause_but_the_role_of_tiebreaker_is_a_problem() {
        let ignored = Cause::ALL.iter().copied().filter(|cause| meaning(*cause).is_none());
        assert_eq!(Vec::from_iter(ignored), [Cause::TIEBREAKER]);
    }
}
