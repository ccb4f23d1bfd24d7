//! Auditing outside the request pipeline: records of init, unseal and join, and *anchors*, the
//! heads of the audit logs that a node commits to the cluster.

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
        let devices = Arc::new(AuditDevices::new(config, name, base.ports.clone()));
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
        // Without a key, only the configured devices are known. An uninitialized node starts their
        // hash chains. Later, only a file device can find the head of its chain by itself.
        let is_new = matches!(phase, Phase::Uninitialized);
        let is_usable = |device: &WantedDevice| is_new || device.kind == "file";
        CeremonyTrail::begin_without_key(&*self.devices, is_usable, &self.base.ports, ceremony)
            .await
    }

    /// Closes the devices, and anchors their last records.
    pub(crate) async fn close(&self) {
        self.devices.close().await;
        self.anchor_closed_logs().await;
    }
}
