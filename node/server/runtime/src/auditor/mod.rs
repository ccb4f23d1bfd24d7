//! Auditing outside the request pipeline: logs init, unseal and join requests, and commits
//! *anchors*, the latest hash of each audit log, to the replicated state.

mod anchors;

use std::sync::Arc;

use conclave_core::{CeremonyTrail, Error, WantedDevice};
use serde_json::Value;

use crate::audit::{AuditDevices, ceremony};
use crate::base::Base;
use crate::peer::TonicTransport;
use crate::phase::Phase;

/// Owns the audit devices, which keep running while the node is sealed.
pub(crate) struct Auditor {
    base: Arc<Base>,
    devices: Arc<AuditDevices>,
    transport: Arc<TonicTransport>,
}

impl Auditor {
    pub(crate) fn new(base: &Arc<Base>, transport: &Arc<TonicTransport>) -> Arc<Self> {
        let (config, name) = (base.config.audit.clone(), base.node_name().to_owned());
        let devices = AuditDevices::new(config, name, base.ports.clone());
        let devices = Arc::new(devices.protecting(base.config.plugins.clone()));
        Arc::new(Self { base: base.clone(), devices, transport: transport.clone() })
    }

    pub(crate) fn devices(&self) -> &Arc<AuditDevices> {
        &self.devices
    }

    /// Logs a client's request. The request must not run unless this succeeds.
    pub(crate) async fn begin(
        &self,
        path: &'static str,
        request: Value,
    ) -> Result<CeremonyTrail, Error> {
        self.begin_for_member("", path, request).await
    }

    /// [`Self::begin`] for the request of a member or a joining node.
    pub(crate) async fn begin_for_member(
        &self,
        member: &str,
        path: &'static str,
        request: Value,
    ) -> Result<CeremonyTrail, Error> {
        let ceremony = ceremony(member, path, request);
        let phase = self.base.phase();
        if let Phase::Unsealed(_, core) = &phase {
            return CeremonyTrail::begin(core, ceremony).await;
        }
        // A node that is not unsealed knows only the devices in its configuration. An uninitialized
        // node starts their hash chains. Later, only a file device can read back its last hash to
        // continue the chain.
        let is_new = matches!(phase, Phase::Uninitialized);
        let is_usable = |device: &WantedDevice| is_new || device.kind == "file";
        CeremonyTrail::begin_without_key(&*self.devices, is_usable, &self.base.ports, ceremony)
            .await
    }

    /// Closes the devices, and commits the hashes of their last records.
    pub(crate) async fn close(&self) {
        self.devices.close().await;
        self.anchor_closed_logs().await;
    }
}
