//! The core of an unsealed node.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use conclave_barrier::{Barrier, NamespaceId};
use conclave_mount::{RowCache, Services, Workers};
use conclave_ports::Ports;

use crate::audited::{AuditPlaces, Audits, Enabled};
use crate::ceremony_budget::CeremonyBudget;
use crate::identity::oidc;
use crate::jobs::Jobs;
use crate::leases::Rounds;
use crate::mounts::{MountCache, Target};
use crate::namespaces::{Namespaces, Place};
use crate::policies::PolicyCache;
use crate::quotas::Quotas;
use crate::sweep::Round;
use crate::turns::Turns;
use crate::{
    Access, EngineRegistry, Error, ErrorCode, Operation, Operator, Request, Settings, errors, help,
    identity, namespaces, respelling, routes, sweep, sys, token,
};

/// What a core is built of.
pub struct CoreParts {
    /// Open.
    pub barrier: Arc<Barrier>,
    /// Every engine that a mount may name.
    pub engines: EngineRegistry,
    /// The node and its cluster.
    pub operator: Arc<dyn Operator>,
    /// Where audit devices write.
    pub audit_places: Arc<dyn AuditPlaces>,
    /// Time, randomness and tasks.
    pub ports: Ports,
    /// Threads for what computes long.
    pub workers: Arc<dyn Workers>,
}

/// Serves requests. It exists only while its node is unsealed; sealing drops it.
pub struct Core {
    pub(crate) barrier: Arc<Barrier>,
    pub(crate) engines: EngineRegistry,
    pub(crate) operator: Arc<dyn Operator>,
    pub(crate) ports: Ports,
    pub(crate) settings: Settings,
    pub(crate) audits: Audits,
    pub(crate) mounts: MountCache,
    pub(crate) namespaces: Namespaces,
    pub(crate) policies: PolicyCache,
    pub(crate) tokens: token::KnownTokens,
    pub(crate) quotas: Quotas,
    pub(crate) turns: Turns,
    pub(crate) ceremony_budget: CeremonyBudget,
    pub(crate) recipients: crate::sys::Recipients,
    pub(crate) cors: sys::CorsCache,
    pub(crate) token_sweep: token::TokenSweep,
    pub(crate) workers: Arc<dyn Workers>,
    pub(crate) key_upkeep: oidc::KeyUpkeep,
    pub(crate) spent_codes: oidc::SpentCodes,
    pub(crate) lease_rounds: Rounds,
    pub(crate) services: Services,
    pub(crate) jobs: Jobs,
    pub(crate) watchers: Arc<crate::watch::Hub>,
}

impl Core {
    /// Reads the mount table of an initialised ledger and serves from then on.
    ///
    /// # Errors
    /// `NotInitialized` where the ledger has no mount table, `Internal` where it is damaged.
    pub fn open(parts: CoreParts) -> Result<Self, Error> {
        Self::open_with(parts, Settings::default())
    }

    /// [`Core::open`] with the settings of the node's configuration.
    ///
    /// # Errors
    /// As [`Core::open`].
    pub fn open_with(parts: CoreParts, settings: Settings) -> Result<Self, Error> {
        let CoreParts { barrier, engines, operator, audit_places, ports, workers } = parts;
        let audits = Audits::new(barrier.clone(), ports.clone(), audit_places);
        let mounts = MountCache::open(&barrier, settings.clone())?;
        let services = Services {
            ports: ports.clone(),
            network: engines.network.clone(),
            workers: engines.key_workers.clone().unwrap_or_else(|| workers.clone()),
            cache: RowCache::default(),
        };
        Ok(Self {
            barrier,
            engines,
            operator,
            ports,
            settings,
            audits,
            mounts,
            namespaces: Namespaces::default(),
            policies: PolicyCache::default(),
            tokens: token::KnownTokens::default(),
            quotas: Quotas::default(),
            turns: Turns::default(),
            ceremony_budget: CeremonyBudget::default(),
            recipients: crate::sys::Recipients::default(),
            cors: sys::CorsCache::default(),
            token_sweep: token::TokenSweep::default(),
            workers,
            key_upkeep: oidc::KeyUpkeep::default(),
            spent_codes: oidc::SpentCodes::default(),
            lease_rounds: Rounds::default(),
            services,
            jobs: Jobs::default(),
            watchers: Arc::default(),
        })
    }

    /// The open barrier, for what the node does with keys beyond requests.
    pub fn barrier(&self) -> &Arc<Barrier> {
        &self.barrier
    }

    /// Whether a request must run on the leader, from operation, path and whether its answer is to be
    /// wrapped. A path that is not canonical or leads nowhere may be refused anywhere.
    pub fn access(&self, request: &Request) -> Access {
        let Request { namespace, path, operation, .. } = request;
        match self.known_target(namespace, path, *operation) {
            Ok(_) if self.wraps(request) => Access::Write,
            Ok((place, target)) => access_to(&place, &target, *operation),
            Err(_) => Access::Read,
        }
    }

    /// Whether the answer becomes a row.
    fn wraps(&self, request: &Request) -> bool {
        request.wrap.is_some() && !help::is_asked(request) && !self.is_for_this_node(request)
    }

    /// Whether the request only reads, and reads the same on every node: one that cannot serve it
    /// may hand it to the leader, and no outcome of that is unknown.
    pub fn reads_anywhere(&self, request: &Request) -> bool {
        let Request { namespace, path, operation, .. } = request;
        let Ok((place, target)) = self.known_target(namespace, path, *operation) else {
            return false;
        };
        request.wrap.is_none()
            && operation.reads()
            && access_to(&place, &target, *operation) == Access::Read
            && target.map_or(true, |target| target.reads_anywhere())
    }

    /// Whether the request is about the very node that was asked, so that no other may serve it.
    pub fn is_for_this_node(&self, request: &Request) -> bool {
        let Request { namespace, path, operation, .. } = request;
        let Ok((_, target)) = self.known_target(namespace, path, *operation) else { return true };
        target.is_ok_and(|target| target.is_for_this_node())
    }

    /// The headers that the audit log may hold, as far as this node has heard: the doors collect no
    /// others.
    pub fn audited_headers(&self) -> Vec<String> {
        let enabled = self.audits.applied();
        let names = |enabled: Arc<Enabled>| {
            enabled.headers.iter().map(|(name, _)| name.to_owned()).collect()
        };
        enabled.map(names).unwrap_or_default()
    }

    /// For how long requests have been refused, or would have been, because no audit device takes
    /// their records. `None` while one does.
    pub fn audit_blocked_for(&self) -> Option<Duration> {
        self.audits.newest().and_then(|enabled| enabled.audit.blocked_for())
    }

    /// What the leader does from time to time: keys near their limit are rotated, rows of disabled
    /// mounts, of ended tokens and of whatever else has ended are taken away, keys of identity tokens take
    /// turns. Harmless and refused elsewhere.
    ///
    /// # Errors
    /// As a write. A step that fails for reasons of its own is told after the others have had their turn.
    pub async fn maintain(&self) -> Result<(), Error> {
        self.barrier.maintain().await.map_err(errors::from_barrier)?;
        let mut round = Round::default();
        round.after(sys::rotate_where_due(self).await)?;
        round.after(sys::note_version(self).await)?;
        round.after(token::sweep_step(self).await)?;
        round.after(oidc::sweep_codes(self).await)?;
        round.after(respelling::step(self).await)?;
        round.after(namespaces::sweep_step(self).await)?;
        self.maintain_namespace(NamespaceId::ROOT, &mut round).await?;
        for namespace in self.namespaces.next_round(&self.barrier)? {
            match self.maintain_namespace(namespace, &mut round).await {
                // It was deleted meanwhile, or nobody may look into it now.
                Err(Error { code: ErrorCode::NotFound | ErrorCode::Sealed, .. }) => {}
                done => done?,
            }
        }
        round.end()
    }

    async fn maintain_namespace(&self, id: NamespaceId, round: &mut Round) -> Result<(), Error> {
        round.after(sweep::step(self, id).await)?;
        round.after(identity::sweep_step(self, id).await)?;
        round.after(sweep::step_of_engines(self, id).await)?;
        round.after(oidc::upkeep(self, id).await)
    }

    /// What kind of request this is, without any name: a label for metrics.
    pub fn route_template(&self, operation: Operation, path: &str) -> Cow<'static, str> {
        match self.known_target("", path, operation) {
            Err(_) => "invalid".into(),
            Ok((_, Ok(target))) => target.template(),
            Ok((_, Err(_))) => "unknown".into(),
        }
    }
}

fn access_to(place: &Place<'_>, target: &Result<Target, Error>, operation: Operation) -> Access {
    match target {
        Ok(target) => target.access(operation),
        Err(_) if routes::is_own(place.path.as_str()) => Access::Read,
        // The leader knows mounts that this node has not heard of yet.
        Err(_) => match operation {
            Operation::Read | Operation::List | Operation::Scan => Access::Read,
            Operation::Write | Operation::Delete | Operation::Patch => Access::Write,
        },
    }
}
