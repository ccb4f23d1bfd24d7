//! User lockout after repeated failed logins.
//!
//! ```text
//! hash   = HMAC(lock-out key, len ‖ mount accessor ‖ len ‖ folded name)
//! bucket = hash[0..2] mod 1024        one row of the log, with at most 8 names
//! key    = hash[16..32]               what a name is compared by
//! ```
//!
//! Lengths are 64-bit big-endian. The table has a fixed size, so failures cannot grow it. Unknown
//! names are counted too, so a count does not reveal whether a user exists. Counts are replicated
//! and survive a leader change. A node that is cut off, or whose disk is full, counts in its memory.
//!
//! **Folding.** Names are trimmed and case-folded. Two users of a case-sensitive method may share a
//! count, but no user has two counts, which would double an attacker's guesses.
//!
//! **Collisions.** Names in one bucket have separate counts. A full bucket evicts the name with the
//! fewest failures, oldest first. An attacker does not know the bucket, so evicting a count takes
//! about 8192 names with as many failures each, and every failure costs a password hash.
//!
//! **Cost.** A failure writes one small log entry, or none once the name is locked out. The
//! password hash before it costs a few hundred times as much.
//!
//! **Timing.** Only a counted failure waits for a commit. Response time thus reveals that a name is
//! locked out, which counting attempts also does, but not whether the user exists or the password
//! is right.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError};

use conclave_barrier::{Barrier, HashPurpose, Transaction};
use conclave_policy::fold::fold_name;
use conclave_records::internal::clock::is_future;
use prost::Message;

use crate::mounts::{LockoutSettings, MountRecord};
use crate::transaction::update;
use crate::{Error, ErrorCode, Kernel, Settings, errors, rows};

/// The number of hash buckets, a power of two. It decides a name's row, so it must never change.
const BUCKETS: u16 = 1024;

const NAMES_PER_BUCKET_MAX: usize = 8;

/// Longer names are truncated for display.
const NAME_BYTES_MAX: usize = 256;

/// The highest configurable lockout threshold.
pub const THRESHOLD_MAX: u64 = 10_000;

/// The longest configurable lockout duration or counter reset time: 30 days.
pub const DURATION_MS_MAX: u64 = 30 * 24 * 3600 * 1000;

#[derive(Clone, PartialEq, Eq, Message)]
struct BucketRecord {
    #[prost(message, repeated, tag = "1")]
    names: Vec<NameRecord>,
}

/// A name with recent failed logins. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
struct NameRecord {
    /// The last 16 bytes of the keyed hash of the mount accessor and the name.
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(string, tag = "2")]
    accessor: String,
    /// The normalized and truncated name, for the list of locked-out users.
    #[prost(string, tag = "3")]
    name: String,
    #[prost(uint64, tag = "4")]
    failures: u64,
    #[prost(uint64, tag = "5")]
    failed_ms: u64,
    /// When the count or the lockout expires.
    #[prost(uint64, tag = "6")]
    until_ms: u64,
}

/// A user name at a mount with lockout enabled.
pub struct LoginName {
    bucket: u16,
    key: [u8; 16],
    accessor: String,
    name: String,
    settings: LockoutSettings,
}

impl LoginName {
    /// Returns `None` if lockout is disabled for the mount.
    pub fn new(kernel: &Kernel, mount: &MountRecord, name: &str) -> Option<Self> {
        let (barrier, settings) = (&kernel.barrier, LockoutSettings::of(mount, &kernel.settings));
        if settings.disabled {
            return None;
        }
        let name = fold_name(name);
        let hash = barrier.keyed_hash(HashPurpose::LockOut, &frame(&[&mount.accessor, &name]));
        let bucket = u16::from_be_bytes([hash[0], hash[1]]) % BUCKETS;
        let key = hash[16..].try_into().expect("the second half of a hash has 16 bytes");
        Some(Self { bucket, key, accessor: mount.accessor.clone(), name: cut(name), settings })
    }

    /// Identifies the name and its mount.
    pub(crate) fn id(&self) -> u128 {
        u128::from_be_bytes(self.key)
    }

    /// Whether the name is locked out. Its failure count becomes a condition of the commit.
    pub fn is_locked_out(&self, tx: &mut Transaction, now_ms: u64) -> Result<bool, Error> {
        Ok(load(tx, self.bucket)?.is_locked_out(self, now_ms))
    }

    /// Counts a failed login in a separate log entry, because the login itself commits nothing.
    /// Writes nothing if the name is already locked out.
    pub async fn count(&self, barrier: &Arc<Barrier>) -> Result<(), Error> {
        update(barrier, |tx, now_ms| {
            let mut bucket = load(tx, self.bucket)?;
            if bucket.count(self, now_ms) { store(tx, self.bucket, &bucket) } else { Ok(()) }
        })
        .await
    }

    /// Counts a failed login in this node's memory, or resets that count after a successful one.
    /// Returns whether the name was locked out. One lock covers the check and the count, so
    /// concurrent guesses cannot bypass the threshold.
    pub(crate) fn record_locally(
        &self,
        kernel: &Kernel,
        verdict: Result<(), ErrorCode>,
        now_ms: u64,
    ) -> bool {
        let mut buckets = kernel.local_lockouts.lock().unwrap_or_else(PoisonError::into_inner);
        let encoded = buckets.entry(self.bucket).or_default();
        let mut bucket = BucketRecord::decode(encoded.as_slice()).unwrap_or_default();
        if bucket.is_locked_out(self, now_ms) {
            return true;
        }
        let has_changed = match verdict {
            Ok(()) => bucket.forget(self, now_ms),
            Err(code) => code == ErrorCode::PermissionDenied && bucket.count(self, now_ms),
        };
        if has_changed {
            *encoded = bucket.encode_to_vec();
        }
        false
    }

    /// Resets the failure count in this node's memory.
    pub fn forget_locally(&self, kernel: &Kernel, now_ms: u64) {
        let mut buckets = kernel.local_lockouts.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(encoded) = buckets.get_mut(&self.bucket) else { return };
        let mut bucket = BucketRecord::decode(encoded.as_slice()).unwrap_or_default();
        bucket.forget(self, now_ms);
        *encoded = bucket.encode_to_vec();
    }

    /// Locks the name out as if its last failed login was at `failed_ms`. It is for imports.
    pub fn lock_out(&self, tx: &mut Transaction, failed_ms: u64) -> Result<(), Error> {
        let mut bucket = load(tx, self.bucket)?;
        bucket.set(self, self.settings.threshold(), failed_ms);
        store(tx, self.bucket, &bucket)
    }

    /// Resets the failure count after a successful login or an unlock.
    pub fn forget(&self, tx: &mut Transaction, now_ms: u64) -> Result<(), Error> {
        let mut bucket = load(tx, self.bucket)?;
        if bucket.forget(self, now_ms) { store(tx, self.bucket, &bucket) } else { Ok(()) }
    }
}

impl NameRecord {
    /// Whether its failures still count. Those from before the time was set back do not.
    fn counts(&self, now_ms: u64) -> bool {
        now_ms < self.until_ms && !is_future(self.failed_ms, now_ms)
    }
}

impl BucketRecord {
    fn find(&self, login_name: &LoginName, now_ms: u64) -> Option<usize> {
        let is = |name: &NameRecord| name.key == login_name.key && name.counts(now_ms);
        self.names.iter().position(is)
    }

    fn is_locked_out(&self, login_name: &LoginName, now_ms: u64) -> bool {
        let found = self.find(login_name, now_ms);
        found.is_some_and(|at| self.names[at].failures >= login_name.settings.threshold())
    }

    /// Counts one failure, unless the name is locked out. Returns whether the bucket changed.
    fn count(&mut self, login_name: &LoginName, now_ms: u64) -> bool {
        if self.is_locked_out(login_name, now_ms) {
            return false;
        }
        let before = self.find(login_name, now_ms).map_or(0, |at| self.names[at].failures);
        self.set(login_name, before + 1, now_ms);
        true
    }

    /// Replaces a name's failure count.
    fn set(&mut self, login_name: &LoginName, failures: u64, now_ms: u64) {
        self.remove(login_name, now_ms);
        if self.names.len() >= NAMES_PER_BUCKET_MAX {
            self.evict();
        }
        let settings = &login_name.settings;
        let locks = failures >= settings.threshold();
        let lasts_ms = if locks { settings.duration_ms() } else { settings.counter_reset_ms() };
        self.names.push(NameRecord {
            key: login_name.key.to_vec(),
            accessor: login_name.accessor.clone(),
            name: login_name.name.clone(),
            failures,
            failed_ms: now_ms,
            until_ms: now_ms.saturating_add(lasts_ms),
        });
    }

    /// Resets a name's failure count. Returns whether the bucket changed.
    fn forget(&mut self, login_name: &LoginName, now_ms: u64) -> bool {
        let known = self.find(login_name, now_ms).is_some();
        if known {
            self.remove(login_name, now_ms);
        }
        known
    }

    /// Removes this name and all expired ones.
    fn remove(&mut self, login_name: &LoginName, now_ms: u64) {
        self.names.retain(|name| name.key != login_name.key && name.counts(now_ms));
    }

    /// Evicts the name with the fewest failures, oldest first.
    fn evict(&mut self) {
        self.names.sort_by_key(|name| Reverse((name.failures, name.failed_ms)));
        self.names.pop();
    }
}

/// The locked-out names, by mount accessor.
pub fn locked_out<'a>(
    tx: &mut Transaction,
    mounts: impl Iterator<Item = &'a MountRecord>,
    system: &Settings,
    now_ms: u64,
) -> Result<BTreeMap<String, Vec<String>>, Error> {
    let settings: BTreeMap<&str, LockoutSettings> = mounts
        .map(|mount| (mount.accessor.as_str(), LockoutSettings::of(mount, system)))
        .filter(|(_, settings)| !settings.disabled)
        .collect();
    let locks = |name: &NameRecord| {
        let settings = settings.get(name.accessor.as_str());
        name.counts(now_ms) && settings.is_some_and(|own| name.failures >= own.threshold())
    };
    let mut all: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for bucket in known_buckets(tx)? {
        for name in load(tx, bucket)?.names.into_iter().filter(locks) {
            all.entry(name.accessor).or_default().push(name.name);
        }
    }
    all.values_mut().for_each(|names| names.sort_unstable());
    Ok(all)
}

/// The buckets that exist in storage.
fn known_buckets(tx: &Transaction) -> Result<Vec<u16>, Error> {
    let names = tx.scan(&rows::lock_outs(), usize::from(BUCKETS)).map_err(errors::from_barrier)?;
    let number = |name: &String| {
        u16::from_str_radix(name, 16).map_err(|_| Error::internal("invalid lockout bucket name"))
    };
    names.names.iter().map(number).collect()
}

fn load(tx: &mut Transaction, bucket: u16) -> Result<BucketRecord, Error> {
    Ok(rows::read(tx, &rows::lock_out(bucket))?.unwrap_or_default())
}

fn store(tx: &mut Transaction, bucket: u16, record: &BucketRecord) -> Result<(), Error> {
    let value = record.encode_to_vec().into();
    tx.put(&rows::lock_out(bucket), value).map_err(errors::from_barrier)
}

fn frame(parts: &[&str]) -> Vec<u8> {
    let mut framed = Vec::new();
    for part in parts {
        framed.extend_from_slice(&(part.len() as u64).to_be_bytes());
        framed.extend_from_slice(part.as_bytes());
    }
    framed
}

fn cut(mut name: String) -> String {
    let end = (0..=NAME_BYTES_MAX.min(name.len())).rev().find(|end| name.is_char_boundary(*end));
    name.truncate(end.unwrap_or_default());
    name
}

#[cfg(test)]
mod tests;
