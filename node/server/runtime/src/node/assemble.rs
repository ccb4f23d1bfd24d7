//! Builds a node's services from the bottom up, and gives each the handles that it needs.

use std::sync::{Arc, Weak};

use anyhow::Context;
use conclave_network::Outbound;

use super::Node;
use crate::announce::Announcer;
use crate::auditor::Auditor;
use crate::autopilot::Autopilot;
use crate::backup::Spool;
use crate::backups::{BackupScheduler, Backups, Proofs};
use crate::base::Base;
use crate::certificates::Certificates;
use crate::contacts::Contacts;
use crate::core_launcher::CoreLauncher;
use crate::data_dir::DataDir;
use crate::engines::Engines;
use crate::forwarding::Forwarder;
use crate::health::HealthCheck;
use crate::history::HistoryWriter;
use crate::housekeeping::Housekeeper;
use crate::init::Initializer;
use crate::join::Joiner;
use crate::kept_rekey::KeptRekey;
use crate::key_ceremonies::Ceremonies;
use crate::kubernetes::ClusterRecord;
use crate::local_reads::LocalReads;
use crate::member_settings::MemberSettings;
use crate::membership::Membership;
use crate::metrics::Metrics;
use crate::peer::{TonicTransport, read_join_secret};
use crate::peer_unseal::PeerUnsealer;
use crate::plugins::Plugins;
use crate::problems::{ProblemReporter, Services};
use crate::promotion::{Promoter, Rejoiner};
use crate::readiness::ReadinessReporter;
use crate::replica::Replica;
use crate::scaling::{Scaler, StatefulSets};
use crate::seal_migration::SealMigrator;
use crate::status::StatusReporter;
use crate::tickets::Tickets;
use crate::topology::Topology;
use crate::unseal::Unsealer;
use crate::workers::Scheduler;

impl Node {
    #[expect(clippy::too_many_lines, reason = "one statement for each service")]
    pub(super) fn assemble(
        base: Arc<Base>,
        boot_id: [u8; 16],
        metrics: Metrics,
        plugins: &Plugins,
    ) -> anyhow::Result<Arc<Self>> {
        let (config, ports) = (&base.config, &base.ports);
        let directory = DataDir::open(&config.storage, boot_id)?;
        let DataDir { disk, space, identities, tls, .. } = &directory;
        let transport = TonicTransport::new(tls.clone(), ports.clone());
        let seals = Arc::new(config.seal.open(plugins.key_services, ports)?);
        let secret = config.join_secret_file.as_deref().map(read_join_secret).transpose()?;
        let spool = Spool::open(&config.storage.path).context("preparing the backup spool")?;
        let network = Arc::new(Outbound::new(ports.clone(), config.outbound_allow.clone()));
        let engines = Engines::start(plugins, &base.config, network.clone())?;
        let scheduler = Scheduler::start(&ports.clock).context("starting the worker threads")?;

        let (topology, migrator) = (Topology::new(&base), SealMigrator::new(&base, &seals));
        let settings = MemberSettings::new(&base, &topology, &transport);
        let contacts = Contacts::new(&config.storage.path, &transport);
        let replica = Replica::new(&base, &directory, &transport, &contacts);
        let readiness = ReadinessReporter::new(&base, space);
        let local_reads = LocalReads::new(&base, &transport);
        let (auditor, reads) = (Auditor::new(&base, &transport), local_reads.clone());
        let health = HealthCheck::new(&base, &topology, space, &transport, &contacts, reads);
        let forwarder = Forwarder::new(&base, scheduler, &transport, &health, local_reads.clone());
        let peers = PeerUnsealer::new(&base, &topology, &transport, &auditor);
        let membership =
            Membership::new(&base, &topology, identities, &transport, &auditor, secret.clone());
        let certificates = Certificates::new(&base, &membership)?;
        let ceremonies =
            Ceremonies::new(&base, &seals, &migrator, KeptRekey::new(&base, &transport));
        let backups = Backups::new(&base, disk, &transport, &seals, &migrator, spool);
        let schedules = BackupScheduler::new(&base, &backups, network, plugins);
        let autopilot = Autopilot::new(&base, &topology, space, &membership, &health);
        let announcer = Announcer::new(&base, &topology, &transport, &contacts, &migrator);
        let record = ClusterRecord::from_environment(ports)?;
        let sets = StatefulSets::from_environment(ports)?;
        let scaler = sets.map(|sets| Scaler::new(&base, &membership, &health, sets));

        Ok(Arc::new_cyclic(|node: &Weak<Self>| {
            let (node, audit) = (node.clone(), auditor.devices());
            let launcher = CoreLauncher::new(
                &base,
                engines,
                node,
                audit,
                &replica,
                &autopilot,
                &readiness,
                &certificates,
            );
            let unsealer =
                Unsealer::new(&base, &seals, identities, launcher, &migrator, &ceremonies, &peers);
            let joiner = Joiner::new(&base, &replica, &unsealer, &auditor, secret);
            let initializer = Initializer::new(
                &base,
                &seals,
                &replica,
                &unsealer,
                &joiner,
                &auditor,
                &forwarder,
                &certificates,
                &schedules,
                record,
            );
            let status = StatusReporter::new(
                &base,
                &topology,
                &health,
                &unsealer,
                &joiner,
                &migrator,
                &initializer,
            );
            let housekeeper =
                Housekeeper::new(&base, &metrics, &replica, &unsealer, &readiness, &status);
            let problems = ProblemReporter::new(Services {
                auditor: auditor.clone(),
                replica: replica.clone(),
                base: base.clone(),
                autopilot: autopilot.clone(),
                certificates: certificates.clone(),
                health: health.clone(),
                migrator: migrator.clone(),
                schedules: schedules.clone(),
                settings: settings.clone(),
                unsealer: unsealer.clone(),
            });
            Self {
                proofs: Proofs::host(&base, &schedules, &ceremonies),
                tickets: Tickets::new(&base, &topology, &auditor, &settings),
                history: HistoryWriter::new(&base, &transport),
                promoter: Promoter::new(
                    &base,
                    &replica,
                    &topology,
                    &unsealer,
                    &housekeeper,
                    &auditor,
                    &health,
                ),
                rejoiner: Rejoiner::new(&base, &replica, &joiner, &unsealer, &contacts, &transport),
                base,
                metrics,
                console: plugins.console,
                housekeeper,
                scaler,
                status,
                problem_host: problems.clone(),
                problems,
                initializer,
                joiner,
                unsealer,
                announcer,
                autopilot,
                schedules,
                backups,
                certificates,
                health,
                ceremonies,
                membership,
                settings,
                peer_unsealer: peers,
                auditor,
                forwarder,
                local_reads,
                replica,
                migrator,
                topology,
            }
        }))
    }
}
