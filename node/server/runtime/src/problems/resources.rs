//! Checks what a node depends on: its seal, its clock, its audit devices and its certificates.

use std::time::Duration;

use conclave_audit::internal::stalled_since;
use conclave_core::internal::managed_key_findings;
use conclave_routes::problems::{Finding, Kind, NodeRemedy as Do, Remedy};

use super::Services;
use crate::seal_migration::SealFault;
use crate::tls::CertificateSource;

/// Whether the configured seals would unseal the node again.
pub(super) fn seal(node: &Services) -> Vec<Finding> {
    Vec::from_iter(node.migrator.fault().map(|fault| {
        let (detail, remedy) = match fault {
            SealFault::Unusable(error) => (error, Do::RepairSeal),
            SealFault::Differs => (SEAL_DIFFERS.to_owned(), Do::RevertOrMigrateSeal),
        };
        Finding::new(Kind::SealFailing, "", detail, Remedy::Node(remedy))
    }))
}

pub(super) fn managed_keys(node: &Services) -> Vec<Finding> {
    let phase = node.base.phase();
    phase.serving().map(|(_, core)| managed_key_findings(core)).unwrap_or_default()
}

pub(super) fn clock(node: &Services) -> Vec<Finding> {
    Vec::from_iter(node.base.clock_status().clock_skew_seconds.map(|seconds| {
        let side = if seconds < 0 { "behind" } else { "ahead of" };
        let detail = format!("the clock is {} s {side} the cluster time", seconds.unsigned_abs());
        Finding::new(Kind::ClockSkew, "", detail, Remedy::Node(Do::CorrectClock))
    }))
}

/// Finds each device that accepts no records, even if another one does.
pub(super) fn audit_devices(node: &Services) -> Vec<Finding> {
    let open = node.base.core().ok().and_then(|core| core.kernel().audit_devices.applied());
    let now = node.base.ports.clock.monotonic();
    let devices = open.iter().flat_map(|open| open.audit.devices());
    let failing = devices.filter(|it| stalled_since(it).is_some_and(|at| at + STALL_MAX <= now));
    Vec::from_iter(failing.map(|device| {
        let detail = format!("the {} device accepts no records", device.options().kind);
        let remedy = Remedy::Node(Do::RepairAuditDevice);
        Finding::new(Kind::AuditDeviceFailing, &device.options().path, detail, remedy)
    }))
}

pub(super) fn certificates(node: &Services) -> Vec<Finding> {
    let now_s = node.base.ports.clock.wall_ms() / 1000;
    let is_unsealed = node.base.phase().is_unsealed();
    // Only an unsealed node can replace a temporary certificate, and a tiebreaker never is.
    let listeners = node.certificates.listeners();
    let listeners =
        listeners.filter(|(_, tls)| is_unsealed || tls.source() != CertificateSource::Temporary);
    Vec::from_iter(listeners.filter_map(|(listener, tls)| {
        let warnings = Some(tls.warnings(now_s)).filter(|warnings| !warnings.is_empty())?;
        let is_valid = tls.problems(None, now_s).is_empty();
        let kind = if is_valid { Kind::TlsCertificateWarning } else { Kind::TlsCertificateInvalid };
        let remedy = Remedy::Node(Do::ReplaceCertificate);
        Some(Finding::new(kind, listener.address.to_string(), warnings.join("; "), remedy))
    }))
}

const SEAL_DIFFERS: &str = "the configured seal is not the one that protects the root key";
/// Longer than a slow write takes.
const STALL_MAX: Duration = Duration::from_secs(5);
