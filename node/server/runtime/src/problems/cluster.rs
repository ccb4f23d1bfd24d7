//! Checks the members and the states of the whole cluster.

use conclave_routes::problems::{Finding, Kind, NodeRemedy as Do, Remedy};

use super::Services;

/// Reads autopilot's latest check of the members.
pub(super) fn members(node: &Services) -> Vec<Finding> {
    let (detail, remedy) = ("the member does not respond", Remedy::Node(Do::StartMember));
    let unreachable = |name| Finding::new(Kind::MemberUnreachable, name, detail, remedy.clone());
    let mut findings = Vec::from_iter(node.autopilot.silent_members().into_iter().map(unreachable));
    if node.autopilot.has_lost_failure_tolerance() {
        let (detail, remedy) = ("no further voter may fail", Remedy::Node(Do::RepairVoters));
        findings.push(Finding::new(Kind::NoFailureTolerance, "", detail, remedy));
    }
    findings
}

pub(super) fn pause(node: &Services) -> Vec<Finding> {
    let pause = node.base.pause().unwrap_or_default();
    let (detail, remedy) = if pause.is_drill() {
        ("the cluster is a drill or rehearsal", Do::EndDrill)
    } else if pause.is_copy() {
        ("the cluster is a copy of another one, and has not been resumed", Do::ResumeCopy)
    } else {
        ("an operator has paused the cluster", Do::Resume)
    };
    let finding =
        |ms| Finding::new(Kind::ClusterPaused, "", detail, Remedy::Node(remedy)).since(ms);
    Vec::from_iter(pause.paused_since_ms().map(finding))
}

pub(super) fn clock_hold(node: &Services) -> Vec<Finding> {
    let clock = node.base.clock_status();
    let is_ahead = clock.clock_skew_seconds.is_some_and(|seconds| seconds < 0);
    let remedy = if is_ahead { Do::SetClockBack } else { Do::ConfirmClock };
    Vec::from_iter(clock.clock_hold.map(|hold| {
        let detail = format!("the cluster time has jumped from {} to {}", hold.from, hold.to);
        Finding::new(Kind::ClockHold, "", detail, Remedy::Node(remedy))
    }))
}
