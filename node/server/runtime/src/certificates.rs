//! Renews and reloads the API listeners' certificates, and reports their expiry. The CA of
//! `tls_auto` is a cluster secret, so joins and backups carry it.

mod stored_cas;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use conclave_core::internal::{CaStep, api_ca, update};
use conclave_core::{Core, Error, ErrorCode};
use conclave_gateway::TlsStatus;
use conclave_mount::format_time;
use conclave_routes::problems::Finding;
use conclave_routes::tls_ca::{Replacement, Stage};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use self::stored_cas::StoredCas;
use crate::base::Base;
use crate::config::{ApiAddr, Listener};
use crate::errors::internal;
use crate::failure_streak::FailureStreak;
use crate::membership::Membership;
use crate::tls::internal::{ca_bundle, domains as domains_of, set_overlap};
use crate::tls::{
    ApiCa, AutoCertificate, AutoTls, CertificateSource, FileWatch, PublicTls, canonical_domain,
};

type NamedSecret = (String, Zeroizing<Vec<u8>>);

pub(crate) struct Certificates {
    base: Arc<Base>,
    membership: Arc<Membership>,
    auto: Option<Mutex<AutoCertificate>>,
    /// The fingerprints of erased CAs, as the last renewal read them.
    retired: Mutex<Vec<String>>,
    /// The revision of the state that the last renewal read.
    revision: AtomicU64,
    /// The certificate of each listener, in the order of the configuration.
    served: OnceLock<Vec<Option<Arc<PublicTls>>>>,
}

impl Certificates {
    pub(crate) fn new(base: &Arc<Base>, membership: &Arc<Membership>) -> anyhow::Result<Arc<Self>> {
        let auto = base.config.auto_tls.clone().map(|settings| {
            let directory = &base.config.storage.path;
            AutoCertificate::open(settings, directory, hosts(base), now_s(base)).map(Mutex::new)
        });
        let (base, membership) = (base.clone(), membership.clone());
        let (auto, retired, revision) = (auto.transpose()?, Mutex::default(), AtomicU64::new(0));
        let this = Self { base, membership, auto, retired, revision, served: OnceLock::new() };
        this.renew_now();
        Ok(Arc::new(this))
    }

    /// Adds the automatic certificate to the listeners' `loaded` ones, and starts to watch them all.
    pub(crate) fn watch(
        self: &Arc<Self>,
        mut loaded: Vec<Option<Arc<PublicTls>>>,
    ) -> &[Option<Arc<PublicTls>>] {
        for index in self.base.config.auto_tls.iter().flat_map(|auto| &auto.listeners) {
            loaded[*index] = self.auto().map(|auto| auto.tls());
        }
        let served = self.served.get_or_init(|| loaded);
        for (listener, tls) in self.listeners() {
            let host = self.base.config.api_addr.address().host().to_owned();
            let (ports, listener) = (self.base.ports.clone(), listener.address.to_string());
            let task = watch_listener(ports, listener, host, tls.clone());
            self.base.ports.spawn.spawn("certificate watch", Box::pin(task));
        }
        served
    }

    pub(crate) fn spawn(self: &Arc<Self>) {
        if self.auto.is_none() {
            return;
        }
        let streak = FailureStreak::default();
        self.base.spawn_periodic(
            "certificate renewal",
            self,
            RENEW_INTERVAL,
            streak,
            |this, streak| {
                Box::pin(async move {
                    let created = this.create_missing_ca().await;
                    streak.report("renewing the TLS certificate", &created.and(this.renew()));
                })
            },
        );
    }

    /// The cluster secret that gives a new cluster its CA.
    pub(crate) fn initial_secret(&self) -> Result<Option<NamedSecret>, Error> {
        let hosts = hosts(&self.base);
        let ca = self.auto().map(|auto| auto.propose_ca(&hosts)).transpose().map_err(internal)?;
        Ok(ca.map(|ca| (api_ca::CURRENT.to_owned(), ca.stored().clone())))
    }

    /// Renews the certificate if it is due. The periodic task repeats and logs a failure.
    fn renew_now(&self) {
        let _ = self.renew();
    }

    /// Like [`Self::renew_now`], with a core that is about to serve. A node that has joined is thus
    /// never ready with its temporary certificate.
    pub(crate) fn renew_for(&self, core: &Core) {
        let _ = self.renew_with(Some(core));
    }

    /// Replaces the CA at once. Runs on the leader.
    pub(crate) async fn rotate_ca(&self, domains: Vec<String>) -> Result<Value, Error> {
        let settings = self.settings_for(&domains)?;
        if self.membership.feature_level() < FEATURE_LEVEL {
            return Err(Error::new(ErrorCode::Unavailable, "upgrade every member first"));
        }
        let domains = if domains.is_empty() { &settings.domains } else { &domains };
        let hosts = [settings.names.clone(), hosts(&self.base)].concat();
        let ca = update(self.base.core()?.barrier(), |tx, _| {
            let new = ApiCa::make(&hosts, domains).map_err(internal)?;
            let ca = new.certificate().clone();
            match StoredCas::load(tx)? {
                Some(mut stored) => {
                    stored.replace_now(new);
                    stored.store(tx)?;
                }
                None => StoredCas::new(new).store(tx)?,
            }
            Ok(ca)
        })
        .await?;
        self.publish().await;
        Ok(json!({"ca_fingerprint": ca.fingerprint, "ca_certificate": ca.pem}))
    }

    /// Takes one step of a staged replacement of the CA. Runs on the leader.
    pub(crate) async fn replace_ca(&self, step: CaStep) -> Result<Replacement, Error> {
        let given = if let CaStep::Stage { domains } = &step { &domains[..] } else { &[] };
        let hosts = [self.settings_for(given)?.names.clone(), hosts(&self.base)].concat();
        let absent = match step {
            CaStep::Finish { force: false } | CaStep::Undo { force: false } => {
                self.membership.sealed_or_unreachable().await?
            }
            _ => Vec::new(),
        };
        let state = update(self.base.core()?.barrier(), |tx, _| {
            let mut stored = StoredCas::load(tx)?.ok_or_else(|| {
                Error::new(ErrorCode::Unavailable, "the cluster is still creating its first CA")
            })?;
            match step {
                CaStep::Stage { .. } => {
                    let domains =
                        if given.is_empty() { domains_of(&stored.current) } else { given };
                    stored.add(ApiCa::make(&hosts, domains).map_err(internal)?)?;
                }
                CaStep::Switch => stored.switch(&hosts)?,
                CaStep::Finish { .. } => stored.finish()?,
                CaStep::Undo { .. } => stored.undo()?,
            }
            if stored.stage() == Stage::None && !absent.is_empty() {
                return Err(Error::invalid(format!(
                    "these members are sealed or unreachable, and may have a certificate from the \
                     CA that would be erased: {}; bring them back first, or use -force",
                    absent.join(", ")
                )));
            }
            stored.store(tx)?;
            Ok(stored.describe())
        })
        .await?;
        self.publish().await;
        Ok(state)
    }

    /// Waits until each member that responds has applied a change of the CAs, so that the caller can
    /// fetch them from any node at once.
    async fn publish(&self) {
        self.renew_now();
        let applied = self.membership.wait_until_applied(self.state_revision());
        let _ = self.base.ports.within(PUBLISH_TIME_MAX, applied).await;
    }

    /// Reports a replacement of the CA that is in progress.
    pub(crate) fn replacement_finding(&self) -> Option<Finding> {
        self.stored_cas().ok()??.finding()
    }

    /// The settings with which this node makes a CA, after checking the requested `domains`.
    fn settings_for(&self, domains: &[String]) -> Result<&AutoTls, Error> {
        let Some(settings) = &self.base.config.auto_tls else {
            return Err(Error::invalid("the leader has no listener with `tls_auto`"));
        };
        let is_invalid = |domain: &String| canonical_domain(domain).is_none();
        if domains.len() > DOMAINS_MAX || domains.iter().any(is_invalid) {
            let message = format!("'domains' must be at most {DOMAINS_MAX} names like example.com");
            return Err(Error::invalid(message));
        }
        Ok(settings)
    }

    /// Describes the certificate on the port of `api_addr`, or else the first, with the warnings of
    /// all listeners.
    pub(crate) fn status(&self) -> TlsStatus {
        // The lock waits for a renewal that is in progress.
        if self
            .auto()
            .is_some_and(|_held| self.revision.load(Ordering::Relaxed) != self.state_revision())
        {
            self.renew_now();
        }
        let (mut status, port) = (TlsStatus::default(), self.base.config.api_addr.address().port());
        if let Some((_, tls)) = self.listeners().min_by_key(|(it, _)| it.address.port() != port) {
            status.source = tls.source().name();
            status.expire_time = Some(format_time(tls.leaf().not_after.saturating_mul(1000)));
            (status.ca_fingerprint, status.ca_certificate) =
                tls.ca().map(|ca| (ca.fingerprint, ca.pem)).unzip();
            if tls.source() == CertificateSource::Auto {
                let bundle = self.auto().map(|auto| ca_bundle(&auto));
                status.ca_bundle = bundle.filter(|it| status.ca_certificate.as_ref() != Some(it));
                status.retired_ca_fingerprints.clone_from(&self.retired());
            }
        }
        status
            .warnings
            .extend(self.listeners().flat_map(|(_, tls)| tls.warnings(now_s(&self.base))));
        status
    }

    /// Gives a CA to a cluster that was initialized without `tls_auto`.
    async fn create_missing_ca(&self) -> Result<(), Error> {
        let leads = self.base.phase().running().is_some_and(|it| it.raft.status().is_leader);
        if leads
            && self.membership.feature_level() >= FEATURE_LEVEL
            && self.stored_cas()?.is_none()
            && let Some((name, new)) = self.initial_secret()?
        {
            let keep_any =
                |old: &[u8]| Ok(if old.is_empty() { new.to_vec() } else { old.to_vec() });
            self.base.core()?.update_cluster_secret(&name, keep_any).await?;
        }
        Ok(())
    }

    fn renew(&self) -> Result<(), Error> {
        self.renew_with(self.base.core().ok().as_deref())
    }

    fn renew_with(&self, core: Option<&Core>) -> Result<(), Error> {
        let Some(mut auto) = self.auto() else { return Ok(()) };
        let mut tx = core.map(|core| core.kernel().transaction());
        self.revision.store(tx.as_ref().map_or(0, |tx| tx.view().revision()), Ordering::Relaxed);
        let stored = tx.as_mut().map_or(Ok(None), StoredCas::load)?;
        if let Some(stored) = &stored {
            set_overlap(&mut auto, stored.overlap());
            *self.retired() = stored.retired().to_vec();
        }
        let refreshed = auto.refresh(stored.as_ref().map(|it| &it.current), now_s(&self.base));
        refreshed.map_err(|error| Error::new(ErrorCode::Unavailable, error.to_string()))
    }

    /// Reads this node's own state, which needs no quorum.
    fn stored_cas(&self) -> Result<Option<StoredCas>, Error> {
        let Ok(core) = self.base.core() else { return Ok(None) };
        StoredCas::load(&mut core.kernel().transaction())
    }

    fn state_revision(&self) -> u64 {
        self.base.core().map_or(0, |core| core.kernel().transaction().view().revision())
    }

    fn retired(&self) -> MutexGuard<'_, Vec<String>> {
        self.retired.lock().expect("no code panics while it holds this")
    }

    fn auto(&self) -> Option<MutexGuard<'_, AutoCertificate>> {
        Some(self.auto.as_ref()?.lock().expect("no code panics while it holds this"))
    }

    /// Each listener that has TLS, and its certificate.
    pub(crate) fn listeners(&self) -> impl Iterator<Item = (&Listener, &Arc<PublicTls>)> {
        let all = self.base.config.listeners.iter().zip(self.served.get().into_iter().flatten());
        all.filter_map(|(listener, tls)| Some((listener, tls.as_ref()?)))
    }
}

/// Reloads changed files, sets the metrics and logs new warnings. That of a coming expiry counts
/// the days, so it is logged daily.
async fn watch_listener(
    ports: conclave_ports::Ports,
    listener: String,
    host: String,
    tls: Arc<PublicTls>,
) {
    let watch = || FileWatch::new(tls.clone()).for_host(&host);
    let (mut files, mut logged) = (watch(), Vec::new());
    loop {
        let now_s = ports.clock.wall_ms() / 1000;
        let (warnings, labels) = (tls.warnings(now_s), [("listener", listener.clone())]);
        let left = Duration::from_secs(tls.leaf().not_after.saturating_sub(now_s));
        metrics::gauge!("conclave_tls_certificate_remaining_seconds", &labels).set(left);
        metrics::gauge!("conclave_tls_certificate_warning", &labels)
            .set(u8::from(!warnings.is_empty()));
        for warning in warnings.iter().filter(|warning| !logged.contains(*warning)) {
            let ca_fingerprint = tls.ca().map(|ca| tracing::field::display(ca.fingerprint));
            tracing::warn!(%listener, ca_fingerprint, "{warning}");
        }
        logged = warnings;
        ports.clock.sleep(WATCH_INTERVAL).await;
        let now_s = ports.clock.wall_ms() / 1000;
        // The files may be on a network file system.
        let poll = tokio::task::spawn_blocking(move || {
            files.poll(now_s);
            files
        });
        files = poll.await.unwrap_or_else(|_| watch());
    }
}

/// The hosts of the members and of `retry_join`, for which a new CA must be able to issue.
fn hosts(base: &Base) -> Vec<String> {
    let members = base.phase().running().map(|it| it.raft.status().members).unwrap_or_default();
    let members = members.iter().filter_map(|view| ApiAddr::parse(&view.member.api_addr));
    let peers = base.config.storage.retry_join.iter().map(|peer| peer.leader_cluster_addr.host());
    members.map(|url| url.address().host().to_owned()).chain(peers.map(str::to_owned)).collect()
}

fn now_s(base: &Base) -> u64 {
    base.ports.clock.wall_ms() / 1000
}

const FEATURE_LEVEL: u32 = 6;
const DOMAINS_MAX: usize = 64;
const RENEW_INTERVAL: Duration = Duration::from_secs(1);
const PUBLISH_TIME_MAX: Duration = Duration::from_secs(5);
const WATCH_INTERVAL: Duration = Duration::from_secs(3);
