use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};

use super::*;
use crate::v1::entry::Payload;
use crate::v1::{Blank, Entry, LogId};

const CACHE_BYTES: u64 = 16 << 20;
const CONFIG: StateConfig =
    StateConfig { overlay_bytes_max: 1 << 20, undo_bytes_max: 1 << 20, checkpoint_entries: 1_024 };

struct Fixture {
    _root: tempfile::TempDir,
    directory: PathBuf,
}

impl Fixture {
    fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        Self { directory: root.path().join("state"), _root: root }
    }

    fn open(&self) -> (State, Option<Rebuilt>) {
        self.open_with(EngineKind::Redb)
    }

    fn open_with(&self, kind: EngineKind) -> (State, Option<Rebuilt>) {
        open_directory(&self.directory, kind, CACHE_BYTES, CONFIG, [1; 16]).unwrap()
    }

    /// A cleanly closed state with one applied entry.
    fn filled() -> Self {
        let fixture = Self::new();
        let (state, rebuilt) = fixture.open();
        assert_eq!(rebuilt, None);
        let id = Some(LogId { term: 1, leader_id: 1, index: 1 });
        state.apply(&Entry { id, payload: Some(Payload::Blank(Blank {})) }).unwrap();
        state.close().unwrap();
        fixture
    }

    fn is_marked(&self) -> bool {
        self.directory.join(MARKER).exists()
    }
}

fn applied(state: &State) -> Option<u64> {
    state.applied_id().map(|id| id.index)
}

#[test]
fn a_state_that_opens_is_kept() {
    let fixture = Fixture::filled();
    for _ in 0..2 {
        let (state, rebuilt) = fixture.open();
        assert_eq!((applied(&state), rebuilt), (Some(1), None));
        assert!(!fixture.is_marked());
    }
}

#[test]
fn a_corrupt_state_is_replaced_by_an_empty_one() {
    let fixture = Fixture::filled();
    {
        let engine = EngineKind::Redb.open(&fixture.directory, CACHE_BYTES).unwrap();
        engine.write(vec![(b"\0meta".to_vec(), Some(b"garbage".to_vec()))]).unwrap();
        engine.flush().unwrap();
    }
    let (state, rebuilt) = fixture.open();
    let rebuilt = rebuilt.expect("it was damaged");
    assert!(rebuilt.because.starts_with("the state is damaged"), "{}", rebuilt.because);
    assert_eq!(applied(&state), None);
    assert!(rebuilt.set_aside.join(EngineKind::Redb.file()).exists() && !fixture.is_marked());
}

#[test]
fn a_state_of_another_engine_is_set_aside() {
    let fixture = Fixture::filled();
    for kind in [EngineKind::Sled, EngineKind::Redb] {
        let (state, rebuilt) = fixture.open_with(kind);
        assert!(rebuilt.is_some_and(|rebuilt| rebuilt.because.contains("another storage engine")));
        assert_eq!(applied(&state), None);
    }
}

#[test]
fn files_that_an_engine_refuses_are_set_aside_too() {
    let fixture = Fixture::filled();
    let file = fixture.directory.join(EngineKind::Redb.file());
    fs::remove_file(&file).unwrap();
    fs::create_dir(&file).unwrap();
    let (state, rebuilt) = fixture.open();
    assert!(rebuilt.is_some());
    assert_eq!(applied(&state), None);
}

#[test]
fn a_crash_while_opening_causes_a_rebuild() {
    let fixture = Fixture::filled();
    let panics = || -> Result<(), StateError> {
        assert!(fixture.is_marked(), "the marker comes first");
        panic!("as an engine may")
    };
    catch_unwind(AssertUnwindSafe(|| open_or_set_aside(&fixture.directory, panics))).unwrap_err();
    let (state, rebuilt) = fixture.open();
    assert!(rebuilt.expect("it was marked").because.contains("the process exited"));
    assert_eq!(applied(&state), None);
    drop(state);
    assert_eq!(fixture.open().1, None, "the new one is good");
}

#[test]
fn an_older_state_that_was_set_aside_is_replaced() {
    let fixture = Fixture::filled();
    for round in [b"first", b"later"] {
        fs::write(fixture.directory.join(MARKER), b"").unwrap();
        fs::write(fixture.directory.join("round"), round).unwrap();
        let set_aside = fixture.open().1.expect("it was marked").set_aside;
        assert_eq!(fs::read(set_aside.join("round")).unwrap(), round);
    }
}

#[test]
fn the_old_state_is_kept_if_an_empty_one_cannot_be_created() {
    let fixture = Fixture::filled();
    let tries = Cell::new(0);
    let full = || -> Result<(), StateError> {
        tries.set(tries.get() + 1);
        Err(io::Error::from(io::ErrorKind::StorageFull).into())
    };
    assert!(open_or_set_aside(&fixture.directory, full).is_err());
    assert_eq!(tries.get(), 2);
    let (state, rebuilt) = fixture.open();
    assert_eq!((applied(&state), rebuilt), (Some(1), None));
}

#[test]
fn the_watchdog_fires_on_timeout_unless_it_is_dropped() {
    let (sender, receiver) = mpsc::channel();
    let signal = move || sender.send(()).unwrap();
    let watchdog = watch(Duration::from_millis(1), signal.clone()).unwrap();
    receiver.recv().expect("the watchdog fired");
    drop(watchdog);
    drop(watch(Duration::from_secs(3_600), signal).unwrap());
    receiver.recv().expect_err("the watchdog stopped without firing");
}

#[test]
fn the_open_timeout_grows_with_the_state() {
    let fixture = Fixture::filled();
    let before = opening_time_max(&fixture.directory);
    let file = File::create(fixture.directory.join("db2")).unwrap();
    file.set_len(100 * SCANNED_BYTES_PER_S_MIN).unwrap();
    assert_eq!(opening_time_max(&fixture.directory), before + Duration::from_secs(100));
    assert_eq!(opening_time_max(Path::new("/nowhere/at/all")), OPENING_TIME_MIN);
}
