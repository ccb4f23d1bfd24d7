//! Runs the `backup` blocks on the leader: make room, write, open, store, read back, and only then
//! delete expired backups.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use conclave_core::Error;
use conclave_network::Outbound;
use conclave_ports::Ports;
use conclave_routes::backups::Ran;
use conclave_routes::problems::Finding;
use conclave_store::state::StateError;
use serde_json::{Map, Value};
use tokio::sync::oneshot;
use tokio::task::block_in_place;

use super::plan::{check_own, read_seal};
use super::room::{Room, working_bytes};
use super::{Backups, SPARE_BYTES, stored_status};
use crate::backup::internal::{Checks, advance_retention, checks, checks_mut, checksum, failure};
use crate::backup::{BackupStore, DirectoryStore, ScheduleStatus, Series, verify};
use crate::base::Base;
use crate::config::{Destination, NodeConfig, Schedule};
use crate::errors::{no_leader, with_detail};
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
    room: Room,
    /// The callers who wait for a backup that is not due, by schedule.
    requests: Mutex<BTreeMap<String, Vec<Waiter>>>,
    /// The monotonic time from which this node has been unsealed and unpaused.
    serving_since: Mutex<Option<Duration>>,
}

type Waiter = oneshot::Sender<Result<Ran, Error>>;

/// What a schedule's task keeps between its rounds.
struct Task {
    schedule: Schedule,
    failures: FailureStreak,
    /// Whether a multipart upload has worked since this process started.
    has_put_in_parts: bool,
}

/// A backup in the spool that has been checked whole.
struct Archive<'a> {
    name: &'a str,
    path: &'a Path,
    size_bytes: u64,
    sha256: [u8; 32],
    /// Whether the cluster's keys decrypt its keyring.
    opens: bool,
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
            room: Room::new(base),
            requests: Mutex::default(),
            serving_since: Mutex::default(),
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
    /// metric keeps rising while a backup hangs. Another one watches the disks.
    pub(crate) fn spawn(self: &Arc<Self>) {
        let base = &self.base;
        for schedule in &self.base.config.backups {
            let failures = FailureStreak::default();
            let task = Task { schedule: schedule.clone(), failures, has_put_in_parts: false };
            base.spawn_periodic("scheduled backup", self, POLL_INTERVAL, task, |this, task| {
                Box::pin(async move {
                    let outcome = this.back_up_if_due(task).await;
                    task.failures.report("storing a backup's status", &outcome);
                })
            });
            let state = (schedule.clone(), base.ports.clock.wall_ms());
            base.spawn_periodic("backup metrics", self, POLL_INTERVAL, state, |this, state| {
                let (schedule, since_ms) = state;
                Box::pin(async move { this.report_metrics(schedule, since_ms) })
            });
        }
        if !base.config.backups.is_empty() {
            base.spawn_periodic("backup room", self, ROOM_INTERVAL, (), |this, ()| {
                Box::pin(this.tend_disks())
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

    /// The problems of this node's backup directories.
    pub(crate) fn node_findings(&self) -> Vec<Finding> {
        self.room.findings()
    }

    /// How long this node has been unsealed and unpaused.
    pub(super) fn serving_for(&self) -> Duration {
        let now = self.base.ports.clock.monotonic();
        now.saturating_sub(lock(&self.serving_since).unwrap_or(now))
    }

    /// Makes a schedule due, and waits for its next attempt.
    pub(super) async fn run_now(&self, name: &str) -> Result<Ran, Error> {
        if self.base.config.backups.iter().all(|schedule| schedule.name != name) {
            return Err(Error::invalid("the leader's configuration has no schedule of that name"));
        }
        if !self.is_unpaused() {
            return Err(Error::invalid("the cluster is paused; run `conclave operator resume`"));
        }
        let (waiter, outcome) = oneshot::channel();
        {
            let mut requests = lock(&self.requests);
            let waiters = requests.entry(name.to_owned()).or_default();
            waiters.retain(|waiter| !waiter.is_closed());
            waiters.push(waiter);
        }
        outcome.await.unwrap_or_else(|_| Err(no_leader()))
    }

    async fn back_up_if_due(&self, task: &mut Task) -> Result<(), Error> {
        let (base, schedule) = (&self.base, &task.schedule);
        // If no attempt ends, the waiters are dropped, and their callers try again.
        let waiters = lock(&self.requests).remove(&schedule.name).unwrap_or_default();
        let Phase::Unsealed(running, _) = base.phase() else { return Ok(()) };
        if !running.raft.leads() || base.check_not_initializing().is_err() {
            return Ok(());
        }
        let (mut status, now_ms) = (self.load_status(schedule)?, base.ports.clock.wall_ms());
        if status.is_in_progress() {
            return stored_status::abandon_attempt(base, schedule).await;
        }
        if !self.is_unpaused() || (waiters.is_empty() && !status.is_due(schedule.interval, now_ms))
        {
            return Ok(());
        }
        // Committing the status also proves that this node is the leader and has every acknowledged
        // write.
        status.start(now_ms);
        stored_status::store(base, schedule, &status).await?;
        let attempt = self.back_up(&running, schedule, &mut status, &mut task.has_put_in_parts);
        let outcome = Box::pin(attempt).await;
        if outcome.as_ref().is_err_and(met_restore) {
            tracing::info!(name = schedule.name, "a scheduled backup is postponed by a restore");
            return stored_status::abandon_attempt(base, schedule).await;
        }
        let (error, was_failing) =
            (outcome.err().map(|error| format!("{error:#}")), failure(&status).is_some());
        let noted = checks_mut(&mut status);
        noted.thinned_ms = noted.thinned_ms.max(self.room.thinned_ms(schedule));
        if let Some(error) = &error {
            metrics::counter!(FAILURES, "name" => schedule.name.clone()).increment(1);
            tracing::error!(name = schedule.name, error, "a scheduled backup failed");
            if !was_failing {
                noted.failing_since_ms = now_ms;
            }
        }
        status.end(error, base.ports.clock.wall_ms());
        stored_status::store(base, schedule, &status).await?;
        for waiter in waiters {
            drop(waiter.send(outcome_of(&status)));
        }
        Ok(())
    }

    async fn back_up(
        &self,
        running: &Running,
        schedule: &Schedule,
        status: &mut ScheduleStatus,
        has_put_in_parts: &mut bool,
    ) -> anyhow::Result<()> {
        let store = self.stores.open(&schedule.destination)?;
        let series = Series::new(&schedule.name, &running.cluster_id);
        let taken_ms = self.base.ports.clock.wall_ms();
        let name = series.name(taken_ms);
        // An empty replacement cluster must not store a backup that is newer than the lost
        // cluster's: an operator would restore the wrong one.
        if self.base.core()?.is_empty()? {
            let stored = store.list(series.schedule_prefix()).await.unwrap_or_default();
            ensure!(!series.has_only_others(stored.keys().map(String::as_str)), EMPTY);
        }
        let is_beside_data = self.room.shares_data_volume(schedule);
        let writing = self.writing.lock().await;
        self.require_room(running, schedule).await?;
        let spool = self.backups.spool.make_dir()?;
        let path = spool.path().join(&name);
        let archive = self.write_archive(running, &name, &path).await?;
        // A copy beside the data takes the space that the next archive would count on. Any other
        // destination may hang, and must not hold up the other schedules.
        let writing = is_beside_data.then_some(writing);
        if let Destination::Directory(directory) = &schedule.destination {
            self.room.make(running, directory, archive.size_bytes + COPY_SPARE_BYTES).await;
        }
        ensure!(self.is_unpaused(), PAUSED);
        let url = put(&*store, &archive, checks_mut(status), has_put_in_parts).await;
        let (url, size_bytes) = (url.context("storing the backup")?, archive.size_bytes);
        drop((spool, writing));
        let stored = store.list(&series.prefix).await.context("listing the backups")?;
        ensure!(stored.get(&name) == Some(&size_bytes), "{url} is missing or incomplete");
        let noted = checks_mut(status);
        noted.verify_error = read_back(&*store, &archive, &url).await?.unwrap_or_default();
        if archive.opens {
            noted.record_opened(&archive.sha256, taken_ms);
        }
        let verified = noted.verify_error.is_empty();
        if verified {
            (noted.verified_ms, noted.verified_name) =
                (self.base.ports.clock.wall_ms(), name.clone());
            noted.is_off_machine = !is_beside_data && block_in_place(|| store.is_off_machine());
        }
        tracing::info!(url, size_bytes, verified, "stored a scheduled backup");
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

    /// Makes room in the data directory for the archive, for one unpacked copy and for the next Raft
    /// snapshot, and fails without it.
    async fn require_room(&self, running: &Running, schedule: &Schedule) -> anyhow::Result<()> {
        let bytes = match self.room.thins_out(schedule) {
            true => working_bytes(running) - SPARE_BYTES,
            false => running.state.live_bytes().saturating_mul(3),
        };
        if self.is_disk_use_lasting(running) {
            let needed_bytes = bytes.saturating_add(SPARE_BYTES + COPY_SPARE_BYTES);
            self.room.make_for_data(running, needed_bytes, self.backups.disk.free_bytes()?).await;
        }
        Ok(self.backups.require_free_bytes(bytes)?)
    }

    /// Gives the space of old backups to the data if the disk is full. It runs on every node, because
    /// a full one does not stay the leader.
    async fn tend_disks(&self) {
        let Phase::Unsealed(running, _) = self.base.phase() else { return };
        let space = &running.store.space;
        if let Ok(_writing) = self.writing.try_lock()
            && space.is_full()
            && self.is_disk_use_lasting(&running)
        {
            let free_bytes = space.free_bytes();
            self.room.make_for_data(&running, free_bytes + space.missing_bytes(), free_bytes).await;
        }
        self.room.review(&running).await;
    }

    /// Whether no download or restore takes space for the moment. No backup is deleted for those.
    fn is_disk_use_lasting(&self, running: &Running) -> bool {
        self.backups.permits.are_unused() && !running.state.is_restoring()
    }

    pub(super) fn is_unpaused(&self) -> bool {
        self.base.pause().is_some_and(|pause| !pause.is_paused())
    }

    /// Writes a backup to `path`, and opens it as a restore would.
    async fn write_archive<'a>(
        &self,
        running: &Running,
        name: &'a str,
        path: &'a Path,
    ) -> anyhow::Result<Archive<'a>> {
        self.backups.flush_history(self.base.core()?.as_ref()).await;
        let export = self.backups.prepare_export(running, self.base.core()?.as_ref(), Some(0));
        let mut writer = super::blocking(export.map_err(with_detail)?).await?;
        block_in_place(|| {
            let mut file = File::create_new(path)?;
            while let Some(piece) = writer.next_piece()? {
                file.write_all(&piece)?;
            }
            drop(writer);
            let verified = verify(File::open(path)?, self.backups.spool.make_dir()?);
            let (backup, core) = (verified.context("verifying the backup")?, self.base.core()?);
            check_own(&backup, running, &core)?;
            let opens = read_seal(&core, &backup.state).is_ok_and(|seal| seal.root_key_known);
            let (size_bytes, sha256) = (file.metadata()?.len(), checksum(path)?);
            Ok(Archive { name, path, size_bytes, sha256, opens })
        })
    }

    /// Updates the schedule's metrics, and notes whether the node serves. A sealed node cannot read
    /// the status, so it computes the age from the last known `since_ms`.
    fn report_metrics(&self, schedule: &Schedule, since_ms: &mut u64) {
        let gauge = |metric: &'static str| metrics::gauge!(metric, "name" => schedule.name.clone());
        let (status, now) = (self.load_status(schedule), self.base.ports.clock.monotonic());
        {
            let mut since = lock(&self.serving_since);
            *since = (status.is_ok() && self.is_unpaused()).then(|| since.unwrap_or(now));
        }
        if let Ok(status) = status {
            *since_ms = status.aging_since_ms().unwrap_or(*since_ms);
            gauge("conclave_backup_size_bytes").set(status.size_bytes as f64);
        }
        let age = Duration::from_millis(self.base.ports.clock.wall_ms().saturating_sub(*since_ms));
        gauge("conclave_backup_age_seconds").set(age);
        gauge("conclave_backup_interval_seconds").set(schedule.interval);
        metrics::counter!(FAILURES, "name" => schedule.name.clone()).increment(0);
    }

    fn load_status(&self, schedule: &Schedule) -> Result<ScheduleStatus, Error> {
        stored_status::load(&self.base, schedule)
    }
}

/// Stores an archive. Until a multipart upload has worked, it tries one first: with a KMS key, that
/// needs a permission whose lack would otherwise show only once the backups have grown.
async fn put(
    store: &dyn BackupStore,
    archive: &Archive<'_>,
    noted: &mut Checks,
    has_put_in_parts: &mut bool,
) -> anyhow::Result<String> {
    let mut error = String::new();
    if let Some(upload) =
        store.put_in_parts(archive.name, archive.path).filter(|_| !*has_put_in_parts)
    {
        match upload.await {
            Ok(url) => {
                (*has_put_in_parts, noted.multipart_error) = (true, String::new());
                return Ok(url);
            }
            Err(failed) => error = format!("{failed:#}"),
        }
    }
    let url = store.put(archive.name, archive.path).await?;
    noted.multipart_error = error;
    Ok(url)
}

/// Reads the stored copy back, and compares it with the archive that was opened. Returns why it is
/// not verified, if it is not: a destination may allow only writing.
///
/// # Errors
/// The copy differs. It is deleted, so that nobody takes it for the newest backup.
async fn read_back(
    store: &dyn BackupStore,
    archive: &Archive<'_>,
    url: &str,
) -> anyhow::Result<Option<String>> {
    match store.read_checksum(archive.name, archive.size_bytes).await {
        Err(error) => Ok(Some(format!("the backup cannot be read back: {error:#}"))),
        Ok(sha256) if sha256 != archive.sha256 => {
            let deleted = store.delete(archive.name).await;
            let fate = if deleted.is_ok() { "was deleted" } else { "could not be deleted" };
            bail!("{url} differs from what was stored, and {fate}")
        }
        Ok(_) => Ok((!archive.opens).then(|| "the backup's keyring cannot be decrypted".into())),
    }
}

/// The response for a caller who has waited for the latest attempt.
fn outcome_of(status: &ScheduleStatus) -> Result<Ran, Error> {
    match failure(status) {
        Some(error) => Err(Error::invalid(format!("the backup failed: {error}"))),
        None => Ok(Ran { finished: true, verified: checks(status).verify_error.is_empty() }),
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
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

const FAILURES: &str = "conclave_backup_failures_total";
const PAUSED: &str = "the cluster was paused during the backup";
const EMPTY: &str = "this cluster is empty, and the destination has another cluster's backups; \
                     backups start after a restore or the first secret";
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A file system may need this long to show the space of deleted files.
const ROOM_INTERVAL: Duration = Duration::from_secs(5);
/// Extra space for a file system's own records, and for concurrent writes.
const COPY_SPARE_BYTES: u64 = 1 << 20;
