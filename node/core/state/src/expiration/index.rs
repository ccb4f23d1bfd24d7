//! The expiry index of leases, tokens with leases, and jobs: a timing wheel with three levels.
//!
//! ```text
//! lease-wheel / second ÷ 65,536 / second ÷ 256 mod 256 / second mod 256 / entry
//! ```
//!
//! Names are zero-padded hexadecimal and empty directories do not exist, so three short listings
//! find the earliest entry without a cursor.

use conclave_barrier::{Path, Transaction};

use super::lease_id::LeaseId;
use crate::{Error, errors, rows};

/// The most slots per level that one scan examines.
const PARTS_MAX: usize = 256;

/// Something that expires or runs at a scheduled time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Entry {
    /// A lease.
    Lease(LeaseId),
    /// The keyed hash of a token.
    Token([u8; 32]),
    /// An engine's background job.
    Job(JobId),
}

/// An entry that is due, and the second of its slot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Due {
    /// The slot, in seconds of cluster time.
    pub second: u64,
    /// The entry.
    pub entry: Entry,
}

/// The slot for an expiry at `ms`, rounded up so that nothing expires early.
pub fn second_of(ms: u64) -> u64 {
    ms.div_ceil(1000)
}

/// Adds an entry to a slot.
pub fn put(tx: &mut Transaction, second: u64, entry: &Entry) -> Result<(), Error> {
    let value = match entry {
        Entry::Lease(id) => id.as_str().as_bytes().to_vec(),
        Entry::Token(_) | Entry::Job(_) => Vec::new(),
    };
    tx.put(&row(second, entry), value.into()).map_err(errors::from_barrier)
}

/// Removes an entry from a slot.
pub fn remove(tx: &mut Transaction, second: u64, entry: &Entry) -> Result<(), Error> {
    tx.delete(&row(second, entry)).map_err(errors::from_barrier)
}

/// The first entries that are due at `now_ms`, at most `limit`.
pub fn due(tx: &mut Transaction, now_ms: u64, limit: usize) -> Result<Vec<Due>, Error> {
    let mut found = Vec::new();
    let now = parts(now_ms / 1000);
    for far in names(tx, &[], &now[0])? {
        let is_now = far == now[0];
        let until = if is_now { &now[1] } else { LAST };
        for near in names(tx, &[&far], until)? {
            let until = if is_now && near == now[1] { &now[2] } else { LAST };
            for second in names(tx, &[&far, &near], until)? {
                collect(tx, [&far, &near, &second], limit, &mut found)?;
                if found.len() >= limit {
                    return Ok(found);
                }
            }
        }
    }
    Ok(found)
}

/// The first entries of one slot, at most `limit`.
pub fn at(tx: &mut Transaction, second: u64, limit: usize) -> Result<Vec<Due>, Error> {
    let (slot, mut found) = (parts(second), Vec::new());
    collect(tx, slot.each_ref().map(String::as_str), limit, &mut found)?;
    Ok(found)
}

/// The names of the earliest slots below `ring`, up to and including `until`.
fn names(tx: &mut Transaction, ring: &[&str], until: &str) -> Result<Vec<String>, Error> {
    let page = tx.list(&rows::lease_wheel(ring), None, PARTS_MAX).map_err(errors::from_barrier)?;
    let names = page.names.into_iter().map(|mut name| {
        name.truncate(name.trim_end_matches('/').len());
        name
    });
    Ok(names.take_while(|name| name.as_str() <= until).collect())
}

fn collect(
    tx: &mut Transaction,
    parts: [&str; 3],
    limit: usize,
    found: &mut Vec<Due>,
) -> Result<(), Error> {
    let second = second_at(parts).ok_or_else(corrupt)?;
    let directory = rows::lease_wheel(&parts);
    let (names, _) =
        tx.scan_page(&directory, None, limit - found.len()).map_err(errors::from_barrier)?;
    for name in names {
        let entry = match (rows::decode_hash(&name), name.strip_prefix(JOB_PREFIX)) {
            (Some(token), _) => Entry::Token(token),
            (None, Some(job)) => Entry::Job(rows::decode_hash(job).ok_or_else(corrupt)?),
            (None, None) => {
                let mut row = directory.clone();
                row.segments.push(name);
                let Some(row) = tx.get(&row).map_err(errors::from_barrier)? else { continue };
                let id = std::str::from_utf8(&row.value).ok().and_then(LeaseId::parse);
                Entry::Lease(id.ok_or_else(corrupt)?)
            }
        };
        found.push(Due { second, entry });
    }
    Ok(())
}

fn row(second: u64, entry: &Entry) -> Path {
    let [far, near, last] = parts(second);
    let name = match entry {
        Entry::Lease(id) => id.name().to_owned(),
        Entry::Token(hash) => rows::encode(hash),
        Entry::Job(id) => [JOB_PREFIX, &rows::encode(id)].concat(),
    };
    rows::lease_wheel(&[&far, &near, &last, &name])
}

/// The slot names of a second, from the coarsest level to the finest.
fn parts(second: u64) -> [String; 3] {
    let ring = |shift: u32| format!("{:02x}", (second >> shift) & 0xff);
    [format!("{:012x}", second >> 16), ring(8), ring(0)]
}

fn second_at(parts: [&str; 3]) -> Option<u64> {
    let [far, near, last] = parts.map(|part| u64::from_str_radix(part, 16).ok());
    Some((far? << 16) | (near? << 8) | last?)
}

fn corrupt() -> Error {
    Error::internal("the expiry index holds an invalid entry")
}

/// Marks the entry of a job. No lease name or token hash contains a period.
const JOB_PREFIX: &str = "job.";

/// The last slot of the inner levels.
const LAST: &str = "ff";

/// SHA-256 of the mount's id and the job's name.
pub type JobId = [u8; 32];

#[cfg(test)]
mod tests {
    use conclave_barrier::CommitOutcome;
    use proptest::prelude::*;

    use super::*;
    use crate::testing::{Fixture, finish};

    #[test]
    fn slot_names_sort_by_time() {
        for second in [0, 255, 256, 65_535, 65_536, u64::MAX / 1000] {
            let names = parts(second);
            assert_eq!(second_at([&names[0], &names[1], &names[2]]), Some(second));
            assert!(names < parts(second + 1));
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        /// All due entries are found, earliest first, however overdue they are.
        #[test]
        fn due_entries_match_a_sorted_list(
            ends in prop::collection::vec(0_u64..200_000_000, 0..40),
            now_ms in 0_u64..220_000_000,
        ) {
            let fixture = Fixture::default();
            let mut tx = fixture.barrier.transaction(fixture.barrier.ledger().view());
            let mut expected = Vec::new();
            for (at, ms) in ends.into_iter().enumerate() {
                let entry = match at % 3 {
                    0 => Entry::Token([u8::try_from(at).unwrap(); 32]),
                    _ => Entry::Lease(LeaseId::make(&fixture.ports, conclave_barrier::NamespaceId::ROOT, "a/b")),
                };
                put(&mut tx, second_of(ms), &entry).unwrap();
                if ms <= now_ms / 1000 * 1000 {
                    expected.push(second_of(ms));
                }
            }
            if !tx.is_empty() {
                let outcome = finish(tx.commit(None)).unwrap();
                let is_applied = matches!(outcome, CommitOutcome::Applied { .. });
                prop_assert!(is_applied);
            }
            expected.sort_unstable();
            let mut tx = fixture.barrier.transaction(fixture.barrier.ledger().view());
            let found = due(&mut tx, now_ms, 1000).unwrap();
            let seconds: Vec<_> = found.iter().map(|due| due.second).collect();
            prop_assert_eq!(&seconds, &expected);
            let first = due(&mut tx, now_ms, 5).unwrap();
            prop_assert_eq!(first.len(), expected.len().min(5));
            // A removed entry is not found.
            if let Some(Due { second, entry }) = found.first() {
                remove(&mut tx, *second, entry).unwrap();
                finish(tx.commit(None)).unwrap();
                let mut tx = fixture.barrier.transaction(fixture.barrier.ledger().view());
                prop_assert_eq!(due(&mut tx, now_ms, 1000).unwrap(), &found[1..]);
            }
        }
    }
}
