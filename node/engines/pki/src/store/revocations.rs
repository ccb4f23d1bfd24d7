//! Revocations, in 256 rows chosen by the serial number's last byte.
//!
//! These rows are the only record of a revocation: OCSP reads one, and a CRL is built from all.
//! Revoking changes one row, so revocations rarely conflict. A row holds about 20,000 entries.

use std::sync::Arc;

use conclave_mount::{Change, Context, EngineError, Storage, UndoneChanges};
use conclave_x509::{Certificate, Serial};
use prost::Message;

use super::{Stored, children, expiry};
use crate::catalog::Authority;
use crate::crl;
use crate::error::Result;

#[derive(Message)]
pub(crate) struct Shard {
    #[prost(message, repeated, tag = "1")]
    pub(crate) entries: Vec<Revocation>,
}

#[derive(Clone, Message)]
pub(crate) struct Revocation {
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) serial: Vec<u8>,
    #[prost(fixed64, tag = "2")]
    pub(crate) authority: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) revoked_ms: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) not_after: u64,
    /// The CRL generation in which it happened.
    #[prost(uint64, tag = "5")]
    pub(crate) generation: u64,
}

impl Shard {
    fn find(&self, authority: Authority, serial: &Serial) -> Option<u64> {
        let is_it =
            |one: &&Revocation| one.authority == authority && one.serial == serial.as_bytes();
        self.entries.iter().find(is_it).map(|entry| entry.revoked_ms)
    }
}

/// When a certificate was revoked, in Unix milliseconds.
pub(crate) fn time_of(
    cx: &mut Context<'_>,
    authority: Authority,
    serial: &Serial,
) -> Result<Option<u64>> {
    Ok(cx.cached::<Shard, _>(&row(serial), Ok)?.and_then(|shard| shard.find(authority, serial)))
}

/// Revokes a certificate, and stores it if its serial number is new. Returns the time of its first
/// revocation.
pub(crate) fn revoke(
    cx: &mut Context<'_>,
    certificate: &Certificate,
    authority: Authority,
) -> Result<u64> {
    let Certificate { serial, not_after, .. } = certificate;
    let mut shard: Shard = cx.load(&row(serial))?.unwrap_or_default();
    if let Some(revoked_ms) = shard.find(authority, serial) {
        return Ok(revoked_ms);
    }
    let revoked_ms = cx.wall_time_ms();
    shard.entries.push(Revocation {
        serial: serial.as_bytes().to_vec(),
        authority,
        revoked_ms,
        not_after: *not_after,
        generation: crl::State::load(cx)?.generation,
    });
    cx.store(&row(serial), &shard)?;
    crl::published::after_revocation(cx)?;
    match Stored::load(cx, serial)? {
        // Two imported CAs may have used one serial number.
        Some(stored)
            if stored.authority != authority || stored.certificate.not_after != *not_after =>
        {
            return Ok(revoked_ms);
        }
        Some(_) => {}
        None => Stored::new(certificate.clone(), authority).save(cx)?,
    }
    expiry::mark_revoked(cx, certificate)?;
    Ok(revoked_ms)
}

/// Estimates the number of all revocations from the row of one serial number.
pub(crate) fn estimate(cx: &mut Context<'_>, serial: &Serial) -> Result<usize> {
    Ok(cx.cached::<Shard, _>(&row(serial), Ok)?.map_or(0, |shard| shard.entries.len() * 256))
}

pub(crate) fn all(cx: &mut Context<'_>) -> Result<Vec<Arc<Shard>>> {
    let names = children(cx, DIRECTORY)?;
    let shards = names.iter().map(|name| cx.cached(&format!("{DIRECTORY}/{name}"), Ok));
    shards.filter_map(Result::transpose).collect()
}

/// Reports the revocations that a backup lacks.
pub(crate) fn undone(
    storage: &mut dyn Storage,
    undone: &mut UndoneChanges,
) -> std::result::Result<(), EngineError> {
    let backup_ms = undone.backup_wall_ms();
    UndoneChanges::each_row(storage, DIRECTORY, |_, shard: Shard| {
        for entry in shard.entries.iter().filter(|entry| entry.revoked_ms > backup_ms) {
            undone
                .add(Change::RevokedCertificates, &format!("cert/{}", Serial::new(&entry.serial)));
        }
    })
}

pub(crate) fn row(serial: &Serial) -> String {
    format!("{DIRECTORY}/{:02x}", serial.as_bytes().last().unwrap_or(&0))
}

pub(crate) const DIRECTORY: &str = "revoked";
