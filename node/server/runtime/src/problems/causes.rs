//! Turns the causes of the node's health report into findings.

use std::time::Duration;

use conclave_routes::problems::{Finding, Kind, NodeRemedy as Do, Remedy, Scope, meaning};
use conclave_topology::Cause;

use super::Services;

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
        Kind::ManagedKeyUnreachable => MANAGED_KEY_GRACE,
        _ => Duration::ZERO,
    }
}

fn findings(node: &Services, scope: Scope) -> Vec<Finding> {
    let finding = |problem: conclave_topology::Problem| {
        let (_, kind, remedy) = meaning(&problem.cause).filter(|(of, ..)| *of == scope)?;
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

const ELECTION_GRACE_MIN: Duration = Duration::from_secs(10);
/// A key whose call has failed is probed again within ten seconds.
const MANAGED_KEY_GRACE: Duration = Duration::from_secs(15);
const RENEWAL_GRACE: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_cause_but_the_role_of_tiebreaker_is_a_problem() {
        let ignored = Cause::ALL.iter().copied().filter(|cause| meaning(cause.name).is_none());
        assert_eq!(Vec::from_iter(ignored), [Cause::TIEBREAKER]);
    }
}
