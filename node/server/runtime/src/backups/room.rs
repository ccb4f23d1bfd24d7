//! Deletes old backups to make room for a new one, or for the data on a full disk.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};

use conclave_core::internal::clock::JUMP_MS_MIN;
use conclave_core::internal::safeguards;
use conclave_routes::problems::{Finding, Kind, Remedy};
use tokio::task::block_in_place;

use super::{SPARE_BYTES, stored_status};
use crate::backup::internal::{Volume, expendable, plan_thinning};
use crate::backup::{BackupStore as _, DirectoryStore, Series};
use crate::base::Base;
use crate::config::{Destination, Schedule};
use crate::running::Running;

/// Thins out the directories of this node's schedules.
pub(super) struct Room {
    base: Arc<Base>,
    /// By schedule. It is not replicated, because each node has its own disks.
    thinned: Mutex<BTreeMap<String, Thinned>>,
}

/// The deletions since a schedule's volume last had room for all its backups.
#[derive(Clone, Copy, Default)]
struct Thinned {
    first_ms: u64,
    last_ms: u64,
    count: u64,
    /// How much more space the volume needs; 0 until that is measured.
    missing_bytes: u64,
}

/// The backups of one schedule in its directory.
struct Listing<'a> {
    schedule: &'a Schedule,
    store: DirectoryStore,
    series: Series,
    files: BTreeMap<String, u64>,
}

impl Room {
    pub(super) fn new(base: &Arc<Base>) -> Self {
        Self { base: base.clone(), thinned: Mutex::default() }
    }

    /// Whether a schedule gives up backups for room, and keeps out of the reserve.
    pub(super) fn thins_out(&self, schedule: &Schedule) -> bool {
        schedule.thin_out.unwrap_or_else(|| {
            let core = self.base.core();
            core.is_ok_and(|it| safeguards::is_on(&mut it.kernel().transaction()).unwrap_or(false))
        })
    }

    /// Whether a schedule's directory is on the data directory's volume.
    pub(super) fn shares_data_volume(&self, schedule: &Schedule) -> bool {
        let Destination::Directory(path) = &schedule.destination else { return false };
        let device = |path| volume(path).ok().map(|it| it.device);
        device(path).is_some_and(|it| Some(it) == device(&self.base.config.storage.path))
    }

    /// Frees space until the data directory has `needed_bytes`. It deletes nothing if the limit is
    /// `data_bytes_max`, to which backups do not count.
    pub(super) async fn make_for_data(
        &self,
        running: &Running,
        needed_bytes: u64,
        free_bytes: u64,
    ) {
        let path = &self.base.config.storage.path;
        let available = volume(path).ok().and_then(|it| it.available_bytes);
        if available.is_some_and(|bytes| bytes <= free_bytes.saturating_add(DRIFT_BYTES_MAX)) {
            self.make(running, path, needed_bytes).await;
        }
    }

    /// Deletes backups on the volume of `path` until it has `needed_bytes` available. It deletes
    /// nothing if that cannot be reached, during a pause, or during a clock hold.
    pub(super) async fn make(&self, running: &Running, path: &Path, needed_bytes: u64) {
        if let Err(error) = self.thin_out(running, path, needed_bytes).await {
            tracing::warn!(error = format!("{error:#}"), "old backups could not be thinned out");
        }
    }

    async fn thin_out(&self, running: &Running, path: &Path, needed: u64) -> anyhow::Result<()> {
        let volume = volume(path)?;
        let missing_bytes = needed.saturating_sub(volume.available_bytes.unwrap_or(u64::MAX));
        if missing_bytes == 0 {
            return Ok(());
        }
        let (listings, mut candidates) = (self.list(running, volume).await, Vec::new());
        for Listing { schedule, series, files, .. } in &listings {
            let status = stored_status::load(&self.base, schedule)?;
            candidates.push(expendable(&status, series, files.clone()));
        }
        let counts = plan_thinning(&candidates, missing_bytes).unwrap_or_default();
        for ((listing, files), count) in listings.iter().zip(&candidates).zip(counts) {
            for (file, size_bytes) in &files[..count] {
                if !self.may_delete() {
                    return Ok(());
                }
                listing.store.delete(file).await?;
                let name = &listing.schedule.name;
                tracing::warn!(name, file, size_bytes, "deleted an old backup to make room");
                self.note_deletion(name);
            }
        }
        Ok(())
    }

    /// A hold begins only once the cluster time has followed a clock's jump, but the jump makes a
    /// backup due at once. So a clock that is far ahead counts as a hold.
    fn may_delete(&self) -> bool {
        let clock = self.base.clock_status();
        let ahead_ms = clock.clock_skew_seconds.unwrap_or(0).saturating_mul(1000);
        self.base.pause().is_some_and(|pause| !pause.is_paused())
            && clock.clock_hold.is_none()
            && ahead_ms < JUMP_MS_MIN.cast_signed()
    }

    /// Lists the schedules that may be thinned out on a volume. An unreadable directory is left out.
    async fn list(&self, running: &Running, on: Volume) -> Vec<Listing<'_>> {
        let mut listings = Vec::new();
        for schedule in &self.base.config.backups {
            let Destination::Directory(path) = &schedule.destination else { continue };
            if !self.thins_out(schedule) || !volume(path).is_ok_and(|it| it.device == on.device) {
                continue;
            }
            let series = Series::new(&schedule.name, &running.cluster_id);
            let store = DirectoryStore(path.clone());
            let listed = store.list(&series.prefix).await;
            listings.extend(listed.ok().map(|files| Listing { schedule, store, series, files }));
        }
        listings
    }

    fn note_deletion(&self, schedule: &str) {
        let (mut thinned, now_ms) = (self.thinned(), self.base.ports.clock.wall_ms());
        let first = Thinned { first_ms: now_ms, ..Thinned::default() };
        let noted = thinned.entry(schedule.to_owned()).or_insert(first);
        (noted.last_ms, noted.count) = (now_ms, noted.count + 1);
    }

    /// Measures what the volumes of thinned schedules lack for all the backups that `retain` allows,
    /// and forgets those that lack nothing.
    pub(super) async fn review(&self, running: &Running) {
        for schedule in &self.base.config.backups {
            let Destination::Directory(path) = &schedule.destination else { continue };
            if !self.thinned().contains_key(&schedule.name) {
                continue;
            }
            let Ok(volume) = volume(path) else { continue };
            let listings = self.list(running, volume).await;
            let next_bytes = match self.shares_data_volume(schedule) {
                true => working_bytes(running),
                false => running.state.live_bytes(),
            };
            let needed =
                listings.iter().map(Listing::growth_bytes).fold(next_bytes, u64::saturating_add);
            let missing_bytes = needed.saturating_sub(volume.available_bytes.unwrap_or(u64::MAX));
            let mut thinned = self.thinned();
            if missing_bytes == 0 {
                thinned.remove(&schedule.name);
            } else if let Some(noted) = thinned.get_mut(&schedule.name) {
                noted.missing_bytes = missing_bytes;
            }
        }
    }

    /// When this node last deleted one of a schedule's backups for room, or 0.
    pub(super) fn thinned_ms(&self, schedule: &Schedule) -> u64 {
        self.thinned().get(&schedule.name).map_or(0, |noted| noted.last_ms)
    }

    pub(super) fn findings(&self) -> Vec<Finding> {
        let finding = |(name, noted): (&String, &Thinned)| {
            let detail = format!("backups that were deleted to make room: {}", noted.count);
            let remedy =
                Remedy::AddBackupSpace { mebibytes: noted.missing_bytes.div_ceil(1 << 20) };
            Finding::new(Kind::BackupsThinned, name, detail, remedy).since(noted.first_ms)
        };
        self.thinned().iter().filter(|(_, noted)| noted.missing_bytes > 0).map(finding).collect()
    }

    fn thinned(&self) -> MutexGuard<'_, BTreeMap<String, Thinned>> {
        self.thinned.lock().expect("no code panics while it holds this")
    }
}

impl Listing<'_> {
    /// The space that the schedule still takes until it has `retain` backups like its latest.
    fn growth_bytes(&self) -> u64 {
        let lacking = self.schedule.retain.saturating_sub(self.files.len()) as u64;
        self.files.values().next_back().map_or(0, |size| size.saturating_mul(lacking))
    }
}

/// The free space with which a backup stays out of the data directory's reserve. It has room for the
/// archive, for its unpacked or stored copy, and for the next Raft snapshot.
pub(super) fn working_bytes(running: &Running) -> u64 {
    let spare_bytes = SPARE_BYTES.max(running.store.space.reserve_bytes() / 2 * 3);
    running.state.live_bytes().saturating_mul(3).saturating_add(spare_bytes)
}

fn volume(path: &Path) -> std::io::Result<Volume> {
    block_in_place(|| Volume::of(path))
}

/// How far two consecutive measurements of one volume may differ.
const DRIFT_BYTES_MAX: u64 = 8 << 20;
