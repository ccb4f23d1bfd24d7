//! Runs the `backup` blocks on the leader: write, verify, store, and only then delete old backups.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use conclave_core::Error;
use conclave_core::internal::BACKUP_STATUS_PREFIX;
use conclave_core::reserve::{self, Claim};
use conclave_network::Outbound;
use conclave_ports::Ports;
use conclave_store::state::StateError;
use prost::Message as _;
use serde_json::{Map, Value};

use super::Backups;
use super::plan::check_own;
use crate::backup::internal::advance_retention;
use crate::backup::{BackupStore, DirectoryStore, ScheduleStatus, Series, verify};
use crate::base::Base;
use crate::config::{Destination, NodeConfig, Schedule};
use crate::errors::with_detail;
use crate::failure_streak::FailureStreak;
use crate::phase::Phase;
use crate::plugins::{BucketStoreFactory, Plugins, S3StoreFactory};
use crate::running::Running;

/// Runs the configured schedules. Their status is stored in the cluster, for the next leader.
pub(crate) struct BackupScheduler {
    base: Arc<Base>,
    backups: Arc<Backups>,
    stores: Stores,
    /// Serializes the writing of archives, so that two cannot count on the same free space.
    writing: tokio::sync::Mutex<()>,
}

impl BackupScheduler {
    pub(crate) fn new(
        base: &Arc<Base>,
        backups: &Arc<Backups>,
        network: Arc<Outbound>,
        plugins: &Plugins,
    ) -> Arc<Self> {
        Arc::new(Self {
            base: base.clone(),
            backups: backups.clone(),
            stores: Stores::new(plugins, network, base.ports.clone()),
            writing: tokio::sync::Mutex::default(),
        })
    }

    /// Checks the destination of every schedule, without sending a request.
    pub(crate) fn check(
        config: &NodeConfig,
        plugins: &Plugins,
        ports: Ports,
    ) -> anyhow::Result<()> {
        let network = Outbound::new(ports.clone(), config.outbound_allow.clone());
        let stores = Stores::new(plugins, Arc::new(network), ports);
        config.backups.iter().try_for_each(|schedule| {
            let checked = stores.open(&schedule.destination).and_then(|store| store.check());
            checked.with_context(|| format!("backup {:?}", schedule.name))
        })
    }

    /// Spawns two tasks for each schedule: one for backups and one for metrics, so that the age
    /// metric keeps rising while a backup hangs.
    pub(crate) fn spawn(self: &Arc<Self>) {
        let base = &self.base;
        for schedule in &self.base.config.backups {
            let state = (schedule.clone(), FailureStreak::default());
            base.spawn_periodic("scheduled backup", self, POLL_INTERVAL, state, |this, state| {
                let (schedule, failures) = state;
                Box::pin(async move {
                    let outcome = this.back_up_if_due(schedule).await;
                    failures.report("storing a backup's status", &outcome);
                })
            });
            let state = (schedule.clone(), base.ports.clock.wall_ms());
            base.spawn_periodic("backup metrics", self, POLL_INTERVAL, state, |this, state| {
                let (schedule, since_ms) = state;
                Box::pin(async move { this.report_metrics(schedule, since_ms) })
            });
        }
    }

    /// Opens a schedule's destination.
    pub(crate) fn open(&self, schedule: &Schedule) -> anyhow::Result<Box<dyn BackupStore>> {
        self.stores.open(&schedule.destination)
    }

    /// The status of every schedule by name, as the API returns it.
    pub(crate) fn statuses(&self) -> Result<Map<String, Value>, Error> {
        let render = |schedule: &Schedule| {
            Ok((schedule.name.clone(), self.load_status(schedule)?.render(schedule.interval)))
        };
        self.base.config.backups.iter().map(render).collect()
    }

    async fn back_up_if_due(&self, schedule: &Schedule) -> Result<(), Error> {
        let Phase::Unsealed(running, _) = self.base.phase() else { return Ok(()) };
        if !running.raft.leads() || self.base.check_not_initializing().is_err() {
            return Ok(());
        }
        let (mut status, now_ms) = (self.load_status(schedule)?, self.base.ports.clock.wall_ms());
        if status.is_in_progress() {
            return self.abandon_attempt(schedule).await;
        }
        if !self.is_unpaused() || !status.is_due(schedule.interval, now_ms) {
            return Ok(());
        }
        // Committing the status also proves that this node is the leader and has every acknowledged
        // write.
        status.start(now_ms);
        self.store_status(schedule, &status).await?;
        let outcome = self.back_up(running, schedule, &mut status).await;
        if outcome.as_ref().is_err_and(met_restore) {
            tracing::info!(name = schedule.name, "a scheduled backup is postponed by a restore");
            return self.abandon_attempt(schedule).await;
        }
        let error = outcome.err().map(|error| format!("{error:#}"));
        if let Some(error) = &error {
            metrics::counter!(FAILURES, "name" => schedule.name.clone()).increment(1);
            tracing::error!(name = schedule.name, error, "a scheduled backup failed");
        }
        status.end(error, self.base.ports.clock.wall_ms());
        self.store_status(schedule, &status).await
    }

    /// Closes an attempt that this leader is not running. Its node died or was sealed, or the status
    /// was restored from a scheduled backup, which always contains its own start.
    async fn abandon_attempt(&self, schedule: &Schedule) -> Result<(), Error> {
        let (core, name) = (self.base.core()?, record_name(schedule));
        // A new leader may not have applied the attempt's end yet, and must not overwrite it.
        let update = core.update_cluster_secret(&name, |stored| {
            let mut status = decode_status(stored)?;
            status.abandon();
            Ok(status.encode_to_vec())
        });
        reserve::scope(Claim::Unlimited, Box::pin(update)).await
    }

    async fn back_up(
        &self,
        running: Arc<Running>,
        schedule: &Schedule,
        status: &mut ScheduleStatus,
    ) -> anyhow::Result<()> {
        let store = self.stores.open(&schedule.destination)?;
        let series = Series::new(&schedule.name, &running.cluster_id);
        let name = series.name(self.base.ports.clock.wall_ms());
        // An empty replacement cluster must not store a backup that is newer than the lost
        // cluster's: an operator would restore the wrong one.
        if self.base.core()?.is_empty()? {
            let stored = store.list(series.schedule_prefix()).await.unwrap_or_default();
            ensure!(!series.has_only_others(stored.keys().map(String::as_str)), EMPTY);
        }
        let spool = self.backups.spool.make_dir()?;
        let file = spool.path().join(&name);
        let size_bytes = self.write_verified(running, &file).await?;
        ensure!(self.is_unpaused(), PAUSED);
        let url = store.put(&name, &file).await.context("storing the backup")?;
        let stored = store.list(&series.prefix).await.context("listing the backups")?;
        ensure!(stored.get(&name) == Some(&size_bytes), "{url} is missing or incomplete");
        tracing::info!(url, size_bytes, "stored a scheduled backup");
        let names: Vec<_> = stored.keys().map(String::as_str).collect();
        let policy = (schedule.interval, schedule.retain);
        let mut expired = advance_retention(status, &series, &names, &name, policy);
        if self.base.clock_status().clock_hold.is_some() {
            expired.clear();
        }
        status.record_backup(url, size_bytes);
        for expired in expired {
            ensure!(self.is_unpaused(), PAUSED);
            store.delete(expired).await.context("deleting an expired backup")?;
        }
        Ok(())
    }

    fn is_unpaused(&self) -> bool {
        self.base.pause().is_some_and(|pause| !pause.is_paused())
    }

    /// Writes a backup to `path`, verifies it as a restore would, and returns its size.
    async fn write_verified(&self, running: Arc<Running>, path: &Path) -> anyhow::Result<u64> {
        let _writing = self.writing.lock().await;
        // Require room for the archive, for one unpacked copy and for the next Raft snapshot.
        self.backups.require_free_bytes(running.state.live_bytes().saturating_mul(3))?;
        self.backups.flush_history(self.base.core()?.as_ref()).await;
        let export = self.backups.prepare_export(&running, self.base.core()?.as_ref(), Some(0));
        let mut writer = super::blocking(export.map_err(with_detail)?).await?;
        tokio::task::block_in_place(|| {
            let mut file = File::create_new(path)?;
            while let Some(piece) = writer.next_piece()? {
                file.write_all(&piece)?;
            }
            drop(writer);
            let verified = verify(File::open(path)?, self.backups.spool.make_dir()?);
            let backup = verified.context("verifying the backup")?;
            check_own(&backup, &running, self.base.core()?.as_ref())?;
            Ok(file.metadata()?.len())
        })
    }

    /// Updates the schedule's metrics. A sealed node cannot read the status, so it computes the age
    /// from the last known `since_ms`.
    fn report_metrics(&self, schedule: &Schedule, since_ms: &mut u64) {
        let gauge = |metric: &'static str| metrics::gauge!(metric, "name" => schedule.name.clone());
        if let Ok(status) = self.load_status(schedule) {
            *since_ms = status.aging_since_ms().unwrap_or(*since_ms);
            gauge("conclave_backup_size_bytes").set(status.size_bytes as f64);
        }
        let age = Duration::from_millis(self.base.ports.clock.wall_ms().saturating_sub(*since_ms));
        gauge("conclave_backup_age_seconds").set(age);
        gauge("conclave_backup_interval_seconds").set(schedule.interval);
        metrics::counter!(FAILURES, "name" => schedule.name.clone()).increment(0);
    }

    fn load_status(&self, schedule: &Schedule) -> Result<ScheduleStatus, Error> {
        let stored = self.base.core()?.cluster_secret(&record_name(schedule))?;
        decode_status(stored.unwrap_or_default().as_slice())
    }

    async fn store_status(
        &self,
        schedule: &Schedule,
        status: &ScheduleStatus,
    ) -> Result<(), Error> {
        let (core, name) = (self.base.core()?, record_name(schedule));
        let value = status.encode_to_vec().into();
        // On a full disk, the status must still report that backups fail.
        reserve::scope(Claim::Unlimited, Box::pin(core.put_cluster_secret(&name, &value))).await
    }
}

/// Opens destinations with the clients that this program has.
struct Stores {
    s3: Option<S3StoreFactory>,
    bucket: Option<BucketStoreFactory>,
    network: Arc<Outbound>,
    ports: Ports,
}

impl Stores {
    fn new(plugins: &Plugins, network: Arc<Outbound>, ports: Ports) -> Self {
        Self { s3: plugins.s3_store, bucket: plugins.bucket_store, network, ports }
    }

    fn open(&self, destination: &Destination) -> anyhow::Result<Box<dyn BackupStore>> {
        match destination {
            Destination::Directory(path) => Ok(Box::new(DirectoryStore(path.clone()))),
            Destination::Bucket(bucket) => {
                let open = self.bucket.context("this program lacks the storage type")?;
                Ok(open(bucket, self.network.clone(), self.ports.clone()))
            }
            Destination::S3(location) => {
                let open = self.s3.context("this program was built without an S3 client")?;
                Ok(open(location, self.network.clone(), self.ports.clone()))
            }
            _ => anyhow::bail!("this program lacks the storage type"),
        }
    }
}

/// Whether a backup could not start because a restore is in progress.
fn met_restore(error: &anyhow::Error) -> bool {
    let cause = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
    matches!(cause.and_then(|it| it.downcast_ref::<StateError>()), Some(StateError::Restoring))
}

fn decode_status(stored: &[u8]) -> Result<ScheduleStatus, Error> {
    ScheduleStatus::decode(stored)
        .map_err(|error| Error::internal(format!("corrupt backup status: {error}")))
}

fn record_name(schedule: &Schedule) -> String {
    format!("{BACKUP_STATUS_PREFIX}{}", schedule.name)
}

const FAILURES: &str = "conclave_backup_failures_total";
const PAUSED: &str = "the cluster was paused during the backup";
const EMPTY: &str = "this cluster is empty, and the destination has another cluster's backups; \
                     backups start after a restore or the first secret";
const POLL_INTERVAL: Duration = Duration::from_secs(1);
