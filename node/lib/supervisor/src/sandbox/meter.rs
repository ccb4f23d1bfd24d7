//! Charges each sandbox's processes to the node's memory budget.
//!
//! A monitor leads a session that its program and the program's helpers cannot leave. One thread
//! adds up the processes of all these sessions, and runs only while there are any.

use std::collections::BTreeMap;
use std::os::unix::fs::DirEntryExt as _;
use std::sync::Mutex;
use std::time::Duration;
use std::{fs, io};

use conclave_budget::{Account, Budget};

use crate::{lock, resident};

/// Measures one session until it is dropped.
pub(super) struct Meter {
    session: u32,
}

struct Session {
    account: Account,
    program_bytes: u64,
}

/// The session of each process, by its ID and its inode in `/proc`, which changes if the ID is reused.
type Processes = BTreeMap<(u32, u64), u32>;

impl Meter {
    pub(super) fn start(session: u32, account: Account, program_bytes: u64) -> io::Result<Self> {
        let mut sessions = lock(&SESSIONS);
        if sessions.is_none() {
            std::thread::Builder::new().name("sandbox-meter".into()).spawn(run)?;
        }
        sessions.get_or_insert_default().insert(session, Session { account, program_bytes });
        Ok(Self { session })
    }

    /// See [`Account::eviction`].
    pub(super) fn eviction(&self) -> Option<u64> {
        lock(&SESSIONS).as_ref()?.get(&self.session)?.account.eviction()
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        if let Some(sessions) = &mut *lock(&SESSIONS) {
            sessions.remove(&self.session);
        }
    }
}

fn run() {
    let mut processes = Processes::new();
    while let Some(programs) = program_sizes() {
        let sizes = measure(&mut processes, &programs);
        for (id, session) in lock(&SESSIONS).iter().flatten() {
            session.account.set(sizes.get(id).copied().unwrap_or(0));
        }
        // The next sample is due before the budget can be exceeded by a quarter.
        let budget = Budget::global();
        let room = budget.free_bytes().saturating_add(budget.bytes_max() / 4);
        let interval_ms = (room / GROWTH_BYTES_PER_MS).clamp(INTERVAL_MS_MIN, INTERVAL_MS_MAX);
        std::thread::sleep(Duration::from_millis(interval_ms));
    }
}

/// By session. After `None`, the thread must end.
fn program_sizes() -> Option<BTreeMap<u32, u64>> {
    let mut sessions = lock(&SESSIONS);
    sessions.take_if(|sessions| sessions.is_empty());
    Some(sessions.as_ref()?.iter().map(|(id, session)| (*id, session.program_bytes)).collect())
}

/// The memory of each session in `programs`.
fn measure(processes: &mut Processes, programs: &BTreeMap<u32, u64>) -> BTreeMap<u32, u64> {
    let (known, mut sizes) = (std::mem::take(processes), BTreeMap::new());
    for entry in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let Ok(pid) = entry.file_name().to_string_lossy().parse() else { continue };
        let key = (pid, entry.ino());
        let found = known.get(&key).map(|session| (*session, false)).or_else(|| identify(pid));
        let Some((session, is_new_fork)) = found else { continue };
        processes.insert(key, session);
        // A monitor may have been seen before it created its session.
        let session = if programs.contains_key(&pid) { pid } else { session };
        // Until a fork executes its program, it shows its parent's memory as its own.
        if let Some(program_bytes) = programs.get(&session).filter(|_| !is_new_fork) {
            *sizes.entry(session).or_default() += resident::bytes(pid, *program_bytes);
        }
    }
    sizes
}

/// A process's session, and whether it has executed no program since its fork.
fn identify(pid: u32) -> Option<(u32, bool)> {
    let stat = fs::read(format!("/proc/{pid}/stat")).ok()?;
    let stat = String::from_utf8_lossy(&stat);
    // The name is field 2, the session field 6, and the flags are field 9.
    let mut fields = stat.rsplit_once(") ")?.1.split(' ').map(str::parse::<u32>);
    Some((fields.nth(3)?.ok()?, fields.nth(2)?.ok()? & PF_FORKNOEXEC != 0))
}

/// `Some` while the thread runs.
static SESSIONS: Mutex<Option<BTreeMap<u32, Session>>> = Mutex::new(None);

const PF_FORKNOEXEC: u32 = 0x40;
/// About what four cores can fill.
const GROWTH_BYTES_PER_MS: u64 = 8 << 20;
const INTERVAL_MS_MIN: u64 = 10;
const INTERVAL_MS_MAX: u64 = 250;
