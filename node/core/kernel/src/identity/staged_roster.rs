//! Rosters that a request is still filling.
//!
//! ```text
//! identity/staged-rosters/<request>     a roster that no group refers to yet
//! ```
//!
//! The row is deleted when its group adopts the roster, or when it expires and the roster is
//! abandoned. Filling and adopting both read it, so neither can follow the expiry.

use std::time::Duration;

use conclave_barrier::{Path, Transaction};
use conclave_ports::Ports;
use prost::Message;

use super::membership;
use super::record::GroupRecord;
use crate::{Error, errors, rows};

/// A staged roster. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct StagedRoster {
    /// The group that will adopt it.
    #[prost(string, tag = "1")]
    pub group_id: String,
    /// Random, so that it differs from every other roster of the group.
    #[prost(uint64, tag = "2")]
    pub roster: u64,
    /// Whether the request creates the group.
    #[prost(bool, tag = "3")]
    pub is_new_group: bool,
    /// When its request has certainly ended, in cluster time.
    #[prost(uint64, tag = "4")]
    pub expires_ms: u64,
}

impl StagedRoster {
    /// A roster for a request with this time limit. A group that is not stored yet has version 0.
    pub fn new(ports: &Ports, group: &GroupRecord, now_ms: u64, time_limit: Duration) -> Self {
        Self {
            group_id: group.id.clone(),
            roster: u64::from_be_bytes(ports.random()) >> 1,
            is_new_group: group.version == 0,
            expires_ms: now_ms + time_limit.min(LIFETIME_MAX).as_millis() as u64,
        }
    }
}

/// The roster that a request has staged.
pub fn load(tx: &mut Transaction, request: &[u8; 16]) -> Result<Option<StagedRoster>, Error> {
    rows::read(tx, &row(&rows::encode(request)))
}

/// Records a request's roster, and abandons its previous one.
pub fn begin(tx: &mut Transaction, request: &[u8; 16], new: &StagedRoster) -> Result<(), Error> {
    if let Some(previous) = load(tx, request)? {
        abandon(tx, previous)?;
    }
    rows::write(tx, &row(&rows::encode(request)), new)
}

/// Makes it a condition of the commit that the roster has not expired.
pub fn check(tx: &mut Transaction, request: &[u8; 16], own: &StagedRoster) -> Result<(), Error> {
    match load(tx, request)?.as_ref() == Some(own) {
        true => Ok(()),
        false => Err(errors::lost_too_many_races()),
    }
}

/// Keeps a request's roster from expiring. The transaction must make it the group's.
pub fn adopt(tx: &mut Transaction, request: &[u8; 16]) -> Result<(), Error> {
    tx.delete(&row(&rows::encode(request))).map_err(errors::from_barrier)
}

/// Whether the namespace has any staged roster.
pub fn any(tx: &Transaction) -> Result<bool, Error> {
    Ok(tx.changed_at(&rows::identity(&[STAGED])).map_err(errors::from_barrier)? > 0)
}

/// Abandons a batch of the rosters whose requests ended without adopting them.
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
