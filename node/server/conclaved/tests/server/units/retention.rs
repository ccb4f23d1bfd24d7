//! The retention and timing of scheduled backups when the clock jumps.

use std::collections::BTreeSet;
use std::time::Duration;

use conclave_server::backup::internal::{advance_retention, checks_mut, expendable, plan_thinning};
use conclave_server::backup::{ScheduleStatus, Series};
use prost::Message as _;

const HOUR: Duration = Duration::from_secs(3600);
const HOUR_MS: u64 = 3_600_000;
const YEAR: u64 = 365 * 24;

/// An hourly schedule that retains three backups. Times are in hours.
#[derive(Default)]
struct Schedule {
    status: ScheduleStatus,
    files: BTreeSet<String>,
}

fn series() -> Series {
    Series::new("hourly", &[1; 16])
}

fn names(hours: &[u64]) -> BTreeSet<String> {
    hours.iter().map(|hour| series().name(hour * HOUR_MS)).collect()
}

impl Schedule {
    fn back_up(&mut self, hours: impl IntoIterator<Item = u64>) {
        for now_ms in hours.into_iter().map(|hour| hour * HOUR_MS) {
            assert!(self.status.is_due(HOUR, now_ms));
            self.status.start(now_ms);
            let latest = series().name(now_ms);
            self.files.insert(latest.clone());
            let files = self.files.clone();
            let names = Vec::from_iter(files.iter().map(String::as_str));
            for name in advance_retention(&mut self.status, &series(), &names, &latest, (HOUR, 3)) {
                self.files.remove(name);
            }
            self.status.record_backup(String::new(), 0);
            self.status.end(None, now_ms);
            self.status = ScheduleStatus::decode(&self.status.encode_to_vec()[..]).unwrap();
        }
    }
}

#[test]
fn backups_from_a_wrong_clock_expire_first_and_the_last_one_before_them_stays_for_30_days() {
    let mut schedule = Schedule::default();
    schedule.back_up((1..=5).chain(YEAR..=YEAR + 4));
    assert_eq!(schedule.files, names(&[5, YEAR + 2, YEAR + 3, YEAR + 4]));
    schedule.back_up(11..=12);
    assert_eq!(schedule.files, names(&[5, YEAR + 4, 11, 12]));
    schedule.back_up(13..=725);
    assert_eq!(schedule.files, names(&[5, 723, 724, 725]));
    schedule.back_up([726]);
    assert_eq!(schedule.files, names(&[724, 725, 726]));
}

#[test]
fn backups_after_a_jump_back_replace_the_earlier_ones() {
    let mut schedule = Schedule::default();
    schedule.back_up((YEAR..=YEAR + 2).chain(1..=2));
    assert_eq!(schedule.files, names(&[YEAR + 2, 1, 2]));
}

#[test]
fn files_of_an_earlier_release_expire_by_name_and_foreign_files_stay() {
    let mut schedule = Schedule { files: names(&[1, 2, YEAR]), ..Schedule::default() };
    let foreign = format!("{}.keep", series().name(0));
    schedule.files.extend([foreign.clone(), format!("{}.x.part", series().name(0))]);
    schedule.back_up([100]);
    assert!(schedule.files.remove(&foreign));
    assert_eq!(schedule.files, names(&[2, YEAR, 100]));
    schedule.back_up(101..=102);
    assert_eq!(schedule.files, names(&[100, 101, 102]));
}

#[test]
fn times_in_the_future_silence_neither_the_schedule_nor_its_age() {
    let mut status = ScheduleStatus::default();
    status.start(HOUR_MS);
    status.end(Some("the clock jumped meanwhile".into()), YEAR * HOUR_MS);
    assert!(status.is_due(HOUR, 2 * HOUR_MS));

    status.start(YEAR * HOUR_MS);
    status.record_backup(String::new(), 0);
    assert!(status.is_due(Duration::from_secs(3), YEAR * HOUR_MS - 60_000));
    status.start(3 * HOUR_MS);
    status.end(Some("no space".into()), 3 * HOUR_MS);
    assert!(status.aging_since_ms() < Some(3 * HOUR_MS));
    assert!(status.is_due(HOUR, 3 * HOUR_MS + 60_000), "the failure is retried");
}

#[test]
fn the_stored_format_is_stable() {
    let mut schedule = Schedule::default();
    schedule.back_up([1, YEAR, 2]);
    let golden = "0880dddb011080bab7031880bab7032080bab703522b0a188091f695b3a4ff2280\
                  a4de84b8c7812380bed89ab3a4ff22120f088091f695b3a4ff221080b39fd209";
    assert_eq!(hex::encode(schedule.status.encode_to_vec()), golden);
}

#[test]
fn thinning_spares_the_newest_the_verified_and_the_one_before_a_jump() {
    let mut schedule = Schedule::default();
    schedule.back_up([1, YEAR, YEAR + 1, 2]);
    let foreign = [Series::new("hourly", &[2; 16]).name(0), format!("{}.x.part", series().name(0))];
    schedule.files.extend(foreign);
    let deletable = |schedule: &Schedule| {
        let files = schedule.files.iter().map(|name| (name.clone(), 1)).collect();
        let found = expendable(&schedule.status, &series(), files);
        BTreeSet::from_iter(found.into_iter().map(|(name, _)| name))
    };
    assert_eq!(deletable(&schedule), names(&[YEAR, YEAR + 1]));
    checks_mut(&mut schedule.status).verified_name = series().name(YEAR * HOUR_MS);
    assert_eq!(deletable(&schedule), names(&[YEAR + 1]));
}

#[test]
fn thinning_takes_from_the_longest_schedule_and_never_in_vain() {
    let schedules = [2, 5].map(|count| vec![(String::new(), 10); count]);
    let plans = [0, 21, 41, 70, 71].map(|missing| plan_thinning(&schedules, missing));
    let expected = [Some([0, 0]), Some([0, 3]), Some([1, 4]), Some([2, 5]), None];
    assert_eq!(plans, expected.map(|counts| counts.map(Vec::from)));
}
