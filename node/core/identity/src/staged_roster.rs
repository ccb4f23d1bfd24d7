//! Group member lists (rosters) that a request is still filling, over several log entries.
//!
//! ```text
//! identity/staged-rosters/<request>     a roster that no group refers to yet
//! ```
//!
//! The row is deleted when the group adopts the roster, or when the roster expires. Filling and
//! adopting both read the row, so neither can commit after the expiry.

use std::time::Duration;

use conclave_barrier::{Path, Transaction};
use conclave_ports::Ports;
use conclave_records::{errors, rows};
use prost::Message;

use crate::Error;
use crate::membership;
use crate::record::GroupRecord;

/// A group's new member list (roster), while it is being filled. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct StagedRoster {
    /// The group whose members it will replace.
    #[prost(string, tag = "1")]
    pub group_id: String,
    /// The list's ID. It is random, so that it differs from the group's other member lists.
    #[prost(uint64, tag = "2")]
    pub roster: u64,
    /// Whether the request creates the group.
    #[prost(bool, tag = "3")]
    pub is_new_group: bool,
    /// When the list expires, in cluster time. Its request has timed out by then.
    #[prost(uint64, tag = "4")]
    pub expires_ms: u64,
}

impl StagedRoster {
    /// Creates a list that expires after `time_limit`. A group with version 0 counts as new.
    pub fn new(ports: &Ports, group: &GroupRecord, now_ms: u64, time_limit: Duration) -> Self {
        Self {
            group_id: group.id.clone(),
            roster: u64::from_be_bytes(ports.random()) >> 1,
            is_new_group: group.version == 0,
            expires_ms: now_ms + time_limit.min(LIFETIME_MAX).as_millis() as u64,
        }
    }
}

/// Loads the member list that a request has staged.
pub fn load(tx: &mut Transaction, request: &[u8; 16]) -> Result<Option<StagedRoster>, Error> {
    rows::read(tx, &row(&rows::encode(request)))
}

/// Stages a request's member list, and queues its previous one for deletion.
pub fn begin(tx: &mut Transaction, request: &[u8; 16], new: &StagedRoster) -> Result<(), Error> {
    if let Some(previous) = load(tx, request)? {
        abandon(tx, previous)?;
    }
    rows::write(tx, &row(&rows::encode(request)), new)
}

/// Checks that the staged member list has not expired, and makes that a condition of the commit.
pub fn check(tx: &mut Transaction, request: &[u8; 16], own: &StagedRoster) -> Result<(), Error> {
    match load(tx, request)?.as_ref() == Some(own) {
        true => Ok(()),
        false => Err(errors::lost_too_many_races()),
    }
}

/// Unstages a member list, so that it cannot expire. `tx` must also assign it to the group.
pub fn adopt(tx: &mut Transaction, request: &[u8; 16]) -> Result<(), Error> {
    tx.delete(&row(&rows::encode(request))).map_err(errors::from_barrier)
}

/// Whether the namespace has any staged member list.
pub fn any(tx: &Transaction) -> Result<bool, Error> {
    Ok(tx.changed_at(&rows::identity(&[STAGED])).map_err(errors::from_barrier)? > 0)
}

/// Queues a batch of expired member lists for deletion.
pub fn expire(tx: &mut Transaction, now_ms: u64) -> Result<(), Error> {
    let found = tx.scan(&rows::identity(&[STAGED]), EXAMINED_MAX);
    for name in found.map_err(errors::from_barrier)?.names {
        let staged: Option<StagedRoster> = rows::read(tx, &row(&name))?;
        if let Some(staged) = staged.filter(|staged| staged.expires_ms <= now_ms) {
            abandon(tx, staged)?;
            tx.delete(&row(&name)).map_err(errors::from_barrier)?;
        }
    }
    Ok(())
}

fn abandon(tx: &mut Transaction, staged: StagedRoster) -> Result<(), Error> {
    let StagedRoster { group_id: id, roster, .. } = staged;
    membership::abandon(tx, &GroupRecord { id, roster, ..GroupRecord::default() })
}

fn row(name: &str) -> Path {
    rows::identity(&[STAGED, name])
}

const STAGED: &str = "staged-rosters";
const LIFETIME_MAX: Duration = Duration::from_secs(3600);
const EXAMINED_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_layout() {
        let staged =
            StagedRoster { group_id: "g".into(), roster: 2, is_new_group: true, expires_ms: 4 };
        assert_eq!(hex::encode(staged.encode_to_vec()), "0a0167100218012004");
    }
}
