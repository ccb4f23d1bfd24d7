//! Merges a namespace's journal into a new base, and applies the retention and size limits.
//!
//! The new base is written beside the old one, and one log entry makes it current. A new leader
//! deletes whatever an interrupted compaction left behind.
//!
//! Credentials do not merge, so a journal row that is full of them is kept as it is until one of
//! them must go. A flood of logins or certificates is thus written once.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use conclave_barrier::{NamespaceId, Transaction};
use conclave_kernel::internal::clock::{SetBacks, is_future};
use conclave_kernel::mounts::disabled;
use conclave_kernel::transaction::{ROWS_MAX, update};
use conclave_kernel::{Error, ErrorCode, Kernel, errors};
use futures::lock::Mutex;
use prost::Message;

use crate::config::{Config, DAY_MS};
use crate::declared;
use crate::journal::{self, BASE, Evicted, Head, INBOX, JOURNAL, Segments, yield_now};
use crate::record::{
    Access, Action, Actor, Credential, Entry, KEPT_CREDENTIALS_MIN, LastUse, Object, Packer,
    SEGMENT_BYTES, Segment, Span,
};

/// The feature level from which every leader keeps last writes.
const LAST_WRITES_LEVEL: u32 = 5;
/// The feature level from which every leader reads the journal rows that a compaction kept.
const KEPT_ROWS_LEVEL: u32 = 6;
/// The journal size below which a namespace is compacted only once a day.
const JOURNAL_BYTES_MIN: u64 = 1 << 20;
/// The bytes that a record's tag and length take in its segment.
const FRAME_BYTES: usize = 4;
/// The number of records that are processed before yielding to other tasks.
const STEP_RECORDS: usize = 1024;

/// The compaction of one namespace, which runs on the leader.
pub(crate) struct Compaction<'a> {
    pub(crate) kernel: &'a Kernel,
    pub(crate) namespace: NamespaceId,
    /// Held for each commit, so that none conflicts with a batch.
    pub(crate) commits: &'a Mutex<()>,
}

impl Compaction<'_> {
    /// Moves the inbox rows, which requests write, into the journal in full batches, and compacts
    /// the journal if that is due. A `thorough` run also moves the last, partial batch, and deletes
    /// the rows that an interrupted compaction left.
    pub(crate) async fn run(&self, thorough: bool, now_ms: u64) -> Result<(), Error> {
        let inbox = self.begin()?.count(&journal::path(&[INBOX]), false);
        let (inbox, step) = (inbox.map_err(errors::from_barrier)?, ROWS_MAX as u64);
        for _ in 0..if thorough { inbox.div_ceil(step) } else { inbox / step } {
            self.commit(drain_inbox).await?;
        }
        let mut tx = self.begin()?;
        let (head, config) = (Head::load(&mut tx)?, Config::load(&mut tx)?);
        let is_due = is_due(&head, &config, now_ms);
        if is_due || thorough {
            self.sweep().await?;
        }
        if is_due {
            let segments = Segments::load(self.kernel, &mut tx, &head.rows(), |_| Ok(())).await?;
            drop(tx);
            self.compact(head, segments, config, now_ms).await?;
            self.sweep().await?;
        }
        Ok(())
    }

    async fn compact(
        &self,
        old: Head,
        segments: Segments,
        config: Config,
        now_ms: u64,
    ) -> Result<(), Error> {
        let mut table = Table { kv_mounts: self.kv_mounts()?, now_ms, ..Table::default() };
        let level = self.kernel.operator.feature_level();
        let numbers = old.numbers().map(|number| (level >= KEPT_ROWS_LEVEL).then_some(number));
        let mut numbers = (0..old.base_rows).map(|_| None).chain(numbers);
        let visit = segments.visit(|segment| {
            table.add(segment, numbers.next().flatten());
            Ok(())
        });
        visit.await?;
        drop(segments);
        let set_backs = SetBacks::load(&*self.kernel.barrier.ledger().view())?;
        let expired_ms = set_backs.event(old.expired_ms, now_ms);
        let mut new = Head {
            generation: u64::from_le_bytes(self.kernel.ports.random()),
            journal_start: old.journal_end,
            compacted_ms: now_ms,
            expired_ms: expired_ms.max(now_ms.saturating_sub(config.retention_ms)),
            base_bytes: 0,
            kept: Vec::new(),
            ..old
        };
        if level >= LAST_WRITES_LEVEL {
            new.evicted.last_writes_ms = Some(old.lost_writes_ms());
        }
        let base = table.pack(config.bytes_max, &mut new).await;
        new.base_rows = base.len() as u64;
        new.base_bytes += base.iter().map(|segment| segment.len() as u64).sum::<u64>();
        for (row, segment) in new.base().into_iter().zip(base) {
            self.commit(|tx| tx.put(&row, segment.clone()).map_err(errors::from_barrier)).await?;
        }
        self.commit(|tx| {
            let current = unchanged(tx, &old)?;
            for row in new.base() {
                // Another leader may have swept it meanwhile.
                if tx.revision_of(&row).map_err(errors::from_barrier)? == 0 {
                    return Err(interrupted());
                }
            }
            let journal_bytes = current.journal_bytes.saturating_sub(old.journal_bytes);
            Head { journal_end: current.journal_end, journal_bytes, ..new.clone() }.store(tx)
        })
        .await
    }

    /// Maps the accessor of each KV mount, even one in the trash, to whether the mount is KV
    /// version 1.
    fn kv_mounts(&self) -> Result<BTreeMap<String, bool>, Error> {
        let tx = &mut self.begin()?;
        let mut mounts = Vec::from_iter(self.kernel.mounts.at(tx)?.listed().cloned());
        for id in disabled::ids(tx)? {
            mounts.extend(disabled::load(tx, &id)?);
        }
        let kernel = self.kernel;
        let kv = mounts.iter().filter(|it| declared::stores_secrets(kernel, it));
        Ok(kv.map(|it| (it.accessor.clone(), declared::is_unversioned(kernel, it))).collect())
    }

    /// Deletes the base and journal rows that the head does not list, which a finished or
    /// interrupted compaction leaves behind.
    async fn sweep(&self) -> Result<(), Error> {
        let mut tx = self.begin()?;
        let head = Head::load(&mut tx)?;
        // Counting takes constant time, whereas a scan decrypts the name of every row.
        let mut count =
            |directory| tx.count(&journal::path(&[directory]), false).map_err(errors::from_barrier);
        if count(BASE)? + count(JOURNAL)? == head.row_count() {
            return Ok(());
        }
        let current = BTreeSet::from_iter(head.rows());
        let mut rows = journal::scan(&tx, BASE, usize::MAX)?;
        rows.extend(journal::scan(&tx, JOURNAL, usize::MAX)?);
        rows.retain(|row| !current.contains(row));
        drop(tx);
        for rows in rows.chunks(ROWS_MAX) {
            self.commit(|tx| {
                unchanged(tx, &head)?;
                rows.iter().try_for_each(|row| tx.delete(row)).map_err(errors::from_barrier)
            })
            .await?;
        }
        Ok(())
    }

    fn begin(&self) -> Result<Transaction, Error> {
        let mut tx = self.kernel.transaction();
        self.kernel.enter(&mut tx, self.namespace).map(|()| tx)
    }

    async fn commit(
        &self,
        change: impl Fn(&mut Transaction) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let _guard = self.commits.lock().await;
        update(&self.kernel.barrier, |tx, _| {
            self.kernel.enter(tx, self.namespace)?;
            change(tx)
        })
        .await
    }
}

/// Returns whether a namespace needs a compaction because of its size or age. The journal may grow
/// in proportion to the base, which bounds how often a record is rewritten.
pub(crate) fn is_due(head: &Head, config: &Config, now_ms: u64) -> bool {
    let is_old =
        now_ms.saturating_sub(head.compacted_ms) >= DAY_MS || is_future(head.compacted_ms, now_ms);
    head.journal_bytes >= (head.base_bytes / 2).max(JOURNAL_BYTES_MIN.min(config.bytes_max))
        || head.base_bytes > 2 * config.bytes_max
        || (is_old && head.base_bytes + head.journal_bytes > 0)
}

/// Loads the current head. Fails with `Busy` if a compaction or a restore has replaced `old`.
fn unchanged(tx: &mut Transaction, old: &Head) -> Result<Head, Error> {
    let head = Head::load(tx)?;
    let is_same = head.generation == old.generation && head.journal_end >= old.journal_end;
    is_same.then_some(head).ok_or_else(interrupted)
}

fn interrupted() -> Error {
    Error::new(ErrorCode::Busy, "a leader change or a restore interrupted the compaction")
}

/// Moves up to `ROWS_MAX` inbox rows into one journal row, as far as its size limit allows.
/// Concatenating protobuf messages merges them.
fn drain_inbox(tx: &mut Transaction) -> Result<(), Error> {
    let mut segment = Vec::new();
    for row in journal::scan(tx, INBOX, ROWS_MAX)? {
        if segment.len() < 4 * SEGMENT_BYTES {
            segment.extend_from_slice(&journal::value(tx, &row)?);
            tx.delete(&row).map_err(errors::from_barrier)?;
        }
    }
    Head::load(tx)?.append(tx, segment.into())
}

/// The merged records of several segments.
#[derive(Default)]
struct Table {
    /// The number of each actor. Entries use the number, because it is cheaper to compare.
    actors: BTreeMap<Actor, usize>,
    entries: BTreeMap<(usize, Access), Span>,
    /// The credentials of each segment, with the number of its journal row if that may be kept.
    credentials: Vec<(Vec<Credential>, Option<u64>)>,
    /// The last uses, and the last writes.
    last: [BTreeMap<Object, u64>; 2],
    /// Whether a KV mount has version 1, by accessor.
    kv_mounts: BTreeMap<String, bool>,
    now_ms: u64,
}

/// The records that share one part of the size limit.
#[derive(Clone, Copy)]
enum Class {
    Uses,
    Changes,
    Credentials,
    Copies,
    /// Credentials with a fixed expiry that is still to come.
    Unexpired,
}

impl Class {
    const COUNT: usize = 5;

    fn of_access(access: &Access) -> Self {
        match access.action().is_change() {
            _ if access.is_copy() => Self::Copies,
            true => Self::Changes,
            false => Self::Uses,
        }
    }

    fn of_credential(credential: &Credential, now_ms: u64) -> Self {
        if credential.expires_ms > now_ms { Self::Unexpired } else { Self::Credentials }
    }
}

impl Table {
    /// Merges a segment's records into the table. `number` is the number of the segment's journal
    /// row, if the compaction may keep rows unchanged.
    fn add(&mut self, mut segment: Segment, number: Option<u64>) {
        let credentials = std::mem::take(&mut segment.credentials);
        let is_full = credentials.len() >= KEPT_CREDENTIALS_MIN && segment == Segment::default();
        self.credentials.push((credentials, number.filter(|_| is_full)));
        for activity in segment.activities {
            let next = self.actors.len();
            let actor = *self.actors.entry(activity.actor).or_insert(next);
            for Entry { mut access, span } in activity.entries {
                // Older versions do not set it.
                access.is_unversioned_write |= access.action() == Action::Write
                    && self.kv_mounts.get(&access.object.mount) == Some(&true);
                self.entries.entry((actor, access)).or_default().merge(span);
            }
        }
        for (times, list) in self.last.iter_mut().zip([segment.last_uses, segment.last_writes]) {
            times.extend(list.into_iter().map(|it| (it.object, it.last_ms)));
        }
    }

    /// Returns the encoded segments of the new base: the newest records that fit in `bytes_max`,
    /// without those that the retention has expired. A quarter of the space is for last uses and
    /// writes. Notes in `head` what was evicted, and which rows are kept instead of being encoded
    /// again.
    async fn pack(mut self, bytes_max: u64, head: &mut Head) -> Vec<Bytes> {
        let (expired_ms, evicted) = (head.expired_ms, &mut head.evicted);
        let mut actors = vec![Actor::default(); self.actors.len()];
        for (actor, number) in std::mem::take(&mut self.actors) {
            actors[number] = actor;
        }
        let cutoffs = cutoffs(self.sizes(&actors).await, bytes_max / 4 * 3);
        let [uses_ms, changes_ms, credentials_ms, copies_ms, unexpired_ms] = cutoffs;
        let is_kept = |ms: u64, class: Class| {
            let outlasts = matches!(class, Class::Copies | Class::Unexpired);
            (outlasts || ms >= expired_ms) && ms > cutoffs[class as usize]
        };
        let mut packer = Packer::default();
        for (index, ((actor, access), span)) in self.entries.into_iter().enumerate() {
            let is_change = access.action().is_change();
            if is_kept(span.last_ms, Class::of_access(&access)) {
                packer.entry(&actors[actor], Entry { access, span });
            } else if !is_change || access.is_unversioned_write {
                let last_ms = self.last[usize::from(is_change)].entry(access.object).or_default();
                *last_ms = span.last_ms.max(*last_ms);
            }
            step(index).await;
        }
        let stays =
            |it: &Credential| is_kept(it.latest_ms(), Class::of_credential(it, self.now_ms));
        for (credentials, number) in self.credentials {
            if let Some(number) = number.filter(|_| credentials.iter().all(stays)) {
                head.kept.push(number);
                head.base_bytes += credentials.iter().map(size).sum::<u64>();
            } else {
                credentials.into_iter().filter(stays).for_each(|it| packer.credential(it));
            }
            yield_now().await;
        }
        let keeps_writes = evicted.last_writes_ms.is_some();
        self.last[1].retain(|object, _| keeps_writes && self.kv_mounts.contains_key(&object.mount));
        let [last_uses_ms, last_writes_ms] = pack_last(self.last, bytes_max / 4, &mut packer);
        *evicted = Evicted {
            uses_ms: evicted.uses_ms.max(uses_ms),
            changes_ms: evicted.changes_ms.max(changes_ms).max(copies_ms),
            credentials_ms: evicted.credentials_ms.max(credentials_ms).max(unexpired_ms),
            copies_ms: evicted.copies_ms.max(copies_ms),
            last_uses_ms: evicted.last_uses_ms.max(last_uses_ms),
            last_writes_ms: evicted.last_writes_ms.map(|ms| ms.max(last_writes_ms)),
        };
        packer.finish()
    }

    /// Returns the times and sizes of the records in each class. An actor gets the time of
    /// its newest entry, because it is stored for as long as that entry is.
    async fn sizes(&self, actors: &[Actor]) -> [Sizes; Class::COUNT] {
        let mut sizes: [Sizes; Class::COUNT] = Default::default();
        let mut previous: [Option<(&usize, usize)>; Class::COUNT] = [None; Class::COUNT];
        for (index, ((actor, access), span)) in self.entries.iter().enumerate() {
            let class = Class::of_access(access) as usize;
            let sizes = &mut sizes[class];
            match previous[class].filter(|(last, _)| *last == actor) {
                Some((_, at)) => sizes[at].0 = sizes[at].0.max(span.last_ms),
                None => {
                    previous[class] = Some((actor, sizes.len()));
                    sizes.push((span.last_ms, size(&actors[*actor])));
                }
            }
            sizes.push((span.last_ms, size(access) + size(span)));
            step(index).await;
        }
        for it in self.credentials.iter().flat_map(|(credentials, _)| credentials) {
            sizes[Class::of_credential(it, self.now_ms) as usize].push((it.latest_ms(), size(it)));
        }
        sizes
    }
}

/// Packs the newest last uses and last writes that fit in `bytes_max`. Returns, for each of the
/// two, the time up to which records were removed.
fn pack_last(last: [BTreeMap<Object, u64>; 2], bytes_max: u64, packer: &mut Packer) -> [u64; 2] {
    let record = |(object, last_ms)| LastUse { object, last_ms };
    let last = last.map(|times| Vec::from_iter(times.into_iter().map(record)));
    let sizes = last.each_ref().map(|list| list.iter().map(|it| (it.last_ms, size(it))).collect());
    let cutoffs = cutoffs(sizes, bytes_max);
    for (class, list) in last.into_iter().enumerate() {
        for record in list.into_iter().filter(|it| it.last_ms > cutoffs[class]) {
            packer.last_use(record, class == 1);
        }
    }
    cutoffs
}

/// The time and size of each record of a class.
type Sizes = Vec<(u64, u64)>;

fn size(record: &impl Message) -> u64 {
    (record.encoded_len() + FRAME_BYTES) as u64
}

/// Returns, for each class, the time up to which records must be removed to fit `bytes_max`, or 0.
/// Records are always removed from the largest class, so that a flood of reads cannot evict the
/// record of a new token.
fn cutoffs<const N: usize>(mut classes: [Sizes; N], bytes_max: u64) -> [u64; N] {
    let mut totals = classes.each_ref().map(|class| class.iter().map(|it| it.1).sum::<u64>());
    for class in &mut classes {
        class.sort_unstable_by(|one, other| other.cmp(one));
    }
    let mut cutoffs = [0; N];
    while totals.iter().sum::<u64>() > bytes_max
        && let Some(largest) = (0..N).max_by_key(|&class| totals[class])
        && let Some((ms, bytes)) = classes[largest].pop()
    {
        totals[largest] -= bytes;
        cutoffs[largest] = ms;
    }
    cutoffs
}

async fn step(index: usize) {
    if index % STEP_RECORDS == STEP_RECORDS - 1 {
        yield_now().await;
    }
}
