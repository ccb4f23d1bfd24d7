//! The last step of every unseal: starts the request core on the unsealed barrier.

use std::sync::{Arc, Weak};

use conclave_barrier::Barrier;
use conclave_core::{Core, CoreParts, Error, Operator};

use crate::audit::AuditDevices;
use crate::autopilot::Autopilot;
use crate::base::{Base, Transition};
use crate::certificates::Certificates;
use crate::engines::Engines;
use crate::phase::Phase;
use crate::readiness::ReadinessReporter;
use crate::replica::Replica;
use crate::running::Running;

/// Holds what a core needs apart from its keys.
pub(crate) struct CoreLauncher {
    base: Arc<Base>,
    engines: Engines,
    /// The node, which the core calls for `sys/` routes. This is the only reference from a service
    /// back to the node, and it is weak because the node owns the services.
    operator: Weak<dyn Operator>,
    audit: Arc<AuditDevices>,
    replica: Arc<Replica>,
    autopilot: Arc<Autopilot>,
    readiness: Arc<ReadinessReporter>,
    certificates: Arc<Certificates>,
}

impl CoreLauncher {
    #[expect(clippy::too_many_arguments, reason = "one for each service that it uses")]
    pub(crate) fn new(
        base: &Arc<Base>,
        engines: Engines,
        operator: Weak<dyn Operator>,
        audit: &Arc<AuditDevices>,
        replica: &Arc<Replica>,
        autopilot: &Arc<Autopilot>,
        readiness: &Arc<ReadinessReporter>,
        certificates: &Arc<Certificates>,
    ) -> Self {
        Self {
            base: base.clone(),
            engines,
            operator,
            audit: audit.clone(),
            replica: replica.clone(),
            autopilot: autopilot.clone(),
            readiness: readiness.clone(),
            certificates: certificates.clone(),
        }
    }

    /// Opens a core and enters [`Phase::Unsealed`], which owns it.
    pub(crate) fn launch(
        &self,
        transition: &Transition<'_>,
        running: &Arc<Running>,
        barrier: Arc<Barrier>,
    ) -> Result<(), Error> {
        self.base.check_may_hold_keys()?;
        self.audit.set_cluster_id(running.cluster_id);
        let parts = CoreParts {
            barrier,
            engines: self.engines.registry(&self.base.ports),
            operator: self
                .operator
                .upgrade()
                .ok_or_else(|| Error::internal("the node was dropped"))?,
            audit_places: self.audit.clone(),
            ports: self.base.ports.clone(),
            workers: self.engines.workers(),
        };
        let core = Core::new(parts, self.base.config.settings.clone().into())?;
        self.engines.connect_key_devices(&core, &self.base.config);
        core.history().start();
        self.engines.serve_plugins(&core);
        self.replica.reissue_certificate_if_ca_changed(running, &core);
        self.certificates.renew_for(&core);
        self.autopilot.delay_promotions(running);
        self.base.set_phase(Phase::Unsealed(running.clone(), Arc::new(core)));
        self.readiness.report(transition, running);
        Ok(())
    }
}
