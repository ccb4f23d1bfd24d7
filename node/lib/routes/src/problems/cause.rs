//! Maps the causes in `sys/health` to problems, for the node and for a client that gets no list.

use super::{Kind, NodeRemedy as Do};

/// Whose problem a cause is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    Node,
    Cluster,
}

/// The problem that a cause stands for; `None` for a tiebreaker's role and for a cause of a later
/// release. A test of the runtime checks that every other cause has one.
pub fn meaning(cause: &str) -> Option<(Scope, Kind, Do)> {
    use Scope::{Cluster, Node};
    Some(match cause {
        "sealed" => (Node, Kind::NodeSealed, Do::RepairSealAndWait),
        "quarantined" | "removed" => (Node, Kind::NodeQuarantined, Do::Rejoin),
        "uninitialized" => (Node, Kind::NodeNotReady, Do::JoinOrInitialize),
        "starting" | "receiving_snapshot" | "catching_up" | "learner" | "connecting" => {
            (Node, Kind::NodeNotReady, Do::ReadLog)
        }
        "no_quorum" | "no_leader" | "cut_off" => (Node, Kind::NoLeader, Do::RestoreQuorum),
        "leader_unreachable" => (Node, Kind::NoLeader, Do::OpenClusterPort),
        "no_cluster_time" => (Node, Kind::NoLeader, Do::CorrectClock),
        "relayed" => (Node, Kind::LinkBroken, Do::OpenClusterPort),
        "halted" | "disk_full" => (Node, Kind::DiskFull, Do::FreeDiskSpace),
        "disk_slow" => (Node, Kind::DiskSlow, Do::UseFasterDisk),
        "reads_refused" | "audit_failing" => (Node, Kind::AuditBlocked, Do::RepairAuditDevice),
        "no_child_processes" => (Node, Kind::NoChildProcesses, Do::AllowChildProcesses),
        "missing_plugins" => (Node, Kind::MissingPlugins, Do::InstallPlugins),
        "tiebreaker_exposed" => (Node, Kind::TiebreakerExposed, Do::RemoveJoinSecret),
        "writes_refused" => (Cluster, Kind::WritesRefused, Do::RepairLeader),
        "lost_writes" => (Cluster, Kind::LostWrites, Do::ReviewLostWrites),
        "not_fenced" => (Cluster, Kind::NotFenced, Do::FenceLostMembers),
        "rival_cluster" => (Cluster, Kind::RivalCluster, Do::EndRival),
        _ => return None,
    })
}
