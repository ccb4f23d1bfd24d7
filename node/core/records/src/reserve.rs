//! Decides which log entries may use the reserve of a full disk.
//!
//! An encrypted entry does not show what it is for: a revocation adds a row, and a deletion rewrites
//! a table. So each request and background task has a [`Claim`], which covers every entry that it
//! commits, such as its idempotency key, token use and follow-up job. The leader's ledger passes the
//! [`current`] claim to [`Reserve::admits`].
//!
//! The first half of the reserve serves all claims. The second is rationed: each [`Pool`] has a fixed
//! part, of which one account gets an eighth. The pools total an eighth of the reserve,
//! because an entry takes space in the log and again in the state.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::pin::Pin;
use std::sync::{Mutex, PoisonError};

use conclave_barrier::ledger::{Batch, Condition, Ledger, LedgerView, SessionChange};

/// How much of the reserve a request or task may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Claim {
    /// None, except for entries that store nothing.
    Ordinary,
    /// The first half.
    FirstHalf,
    /// The first half, and an account's share of a pool.
    Share(Pool, u64),
    /// All of it.
    Unlimited,
}

impl Claim {
    /// The share of the account that `owner` identifies.
    pub fn share(pool: Pool, owner: impl Hash) -> Self {
        let mut hasher = DefaultHasher::new();
        owner.hash(&mut hasher);
        Self::Share(pool, hasher.finish())
    }
}

/// A part of the reserve's second half. Exhausting one does not affect the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Pool {
    /// The logins and renewals of operators.
    OperatorLogins,
    /// Operators' changes to access settings.
    OperatorControl,
    /// The steps of a login in the root namespace before the user is known.
    LoginSteps,
    /// All other logins and renewals.
    Logins,
    /// All other changes to access settings.
    Control,
    /// The removals of callers who are not operators.
    Removals,
    /// The records that operators' deletions copy into the trash.
    Trash,
}

impl Pool {
    fn bytes_max(self, reserve_bytes: u64) -> u64 {
        (reserve_bytes / if self == Self::Removals { 32 } else { 64 }).max(POOL_BYTES_MIN)
    }
}

thread_local! {
    /// The claim of the future that this thread is polling.
    static CURRENT: Cell<Option<Claim>> = const { Cell::new(None) };
}

/// Runs `work` with a claim. Tasks that it spawns do not inherit the claim.
pub fn scope<F: Future + Unpin>(mut claim: Claim, mut work: F) -> impl Future<Output = F::Output> {
    /// Restores the outer claim, also after a panic.
    struct Outer(Option<Claim>);
    impl Drop for Outer {
        fn drop(&mut self) {
            CURRENT.set(self.0);
        }
    }
    poll_fn(move |context| {
        let _outer = Outer(CURRENT.replace(Some(claim)));
        let poll = Pin::new(&mut work).poll(context);
        claim = current();
        poll
    })
}

/// The claim of the innermost [`scope`].
pub fn current() -> Claim {
    CURRENT.get().unwrap_or(Claim::Ordinary)
}

/// Replaces the claim of the innermost [`scope`], if there is one.
pub fn set(claim: Claim) {
    CURRENT.set(CURRENT.get().and(Some(claim)));
}

/// How much space a disk has left.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Level {
    /// It is not full.
    #[default]
    Free,
    /// It is full, and has at least half of its reserve.
    FirstHalf,
    /// It has less than half of its reserve.
    SecondHalf {
        /// The size of the whole reserve.
        reserve_bytes: u64,
    },
}

/// The bytes that each account has used since this node last had half of its reserve.
#[derive(Default)]
pub struct Reserve {
    used: Mutex<BTreeMap<Pool, BTreeMap<u64, u64>>>,
}

impl Reserve {
    /// Whether `ledger` may commit `batch`. If so, the claim's account is charged.
    pub fn admits(&self, level: Level, claim: Claim, batch: &Batch, ledger: &dyn Ledger) -> bool {
        let used = || self.used.lock().unwrap_or_else(PoisonError::into_inner);
        let is_eligible = level == Level::Free || claim != Claim::Ordinary || stores_nothing(batch);
        let Level::SecondHalf { reserve_bytes } = level else {
            used().clear();
            return is_eligible;
        };
        if claim == Claim::Unlimited || !is_eligible {
            return is_eligible;
        }
        let gain = gain_bytes(batch, &*ledger.view());
        if gain > 0 {
            // A revocation first records its attempt, and repays that when it deletes the lease.
            if let Claim::Share(Pool::Removals, account) = claim
                && let Some(own) = used().entry(Pool::Removals).or_default().get_mut(&account)
            {
                *own = own.saturating_sub(gain + entry_bytes(batch));
            }
            return true;
        }
        let Claim::Share(pool, account) = claim else { return false };
        let (bytes, bytes_max) = (entry_bytes(batch), pool.bytes_max(reserve_bytes));
        let mut used = used();
        let accounts = used.entry(pool).or_default();
        let own = accounts.get(&account).unwrap_or(&0) + bytes;
        let fits = own <= bytes_max / SHARES_PER_POOL
            && accounts.values().sum::<u64>() + bytes <= bytes_max;
        if fits {
            accounts.insert(account, own);
        }
        fits
    }
}

fn stores_nothing(batch: &Batch) -> bool {
    !matches!(batch.session, Some(SessionChange::Open { .. }))
        && batch.writes.iter().all(|write| write.value.is_none())
}

/// Positive if the batch shrinks its rows to less than half, which cannot be repeated without end.
fn gain_bytes(batch: &Batch, view: &dyn LedgerView) -> u64 {
    let replaced = batch.writes.iter().filter_map(|write| view.get(&write.key).ok().flatten());
    let replaced: usize = replaced.map(|row| row.value.len()).sum();
    replaced.saturating_sub(2 * stored_bytes(batch)) as u64
}

fn stored_bytes(batch: &Batch) -> usize {
    batch.writes.iter().flat_map(|write| &write.value).map(bytes::Bytes::len).sum()
}

/// The approximate size of the batch's log entry.
pub fn entry_bytes(batch: &Batch) -> u64 {
    let written = batch.writes.iter().flat_map(|write| write.key.segments.iter());
    let read = batch.conditions.iter().flat_map(|condition| match condition {
        Condition::Key { key, .. } => key.segments.iter(),
        Condition::Children { directory, .. } => directory.iter(),
    });
    let reply = batch.request_id.iter().map(|id| &id.reply);
    let parts = written.chain(read).chain(reply).chain(&batch.event);
    (ENTRY_BYTES + stored_bytes(batch) + parts.map(bytes::Bytes::len).sum::<usize>()) as u64
}

const SHARES_PER_POOL: u64 = 8;
/// Leaves room for a few logins in each share, however small the reserve is.
const POOL_BYTES_MIN: u64 = 128 << 10;
/// The size of an entry without its paths and values.
const ENTRY_BYTES: usize = 128;
