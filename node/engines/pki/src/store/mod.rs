//! Issued certificates, their expiry index and their revocations.
//!
//! Storing a certificate writes two new rows and reads none, so issuing never conflicts and does
//! not slow down as the mount grows.

pub(crate) mod expiry;
pub(crate) mod revocations;

use conclave_mount::{Context, Storage};
use conclave_x509::{Certificate, Serial};
use prost::Message;

use crate::catalog::Authority;
use crate::error::{Cause, Result};

pub(crate) const DIRECTORY: &str = "certs";

/// A certificate with its origin.
#[derive(Clone)]
pub(crate) struct Stored {
    pub(crate) certificate: Certificate,
    pub(crate) authority: Authority,
    /// Empty if no role was used.
    pub(crate) role: String,
    /// The ACME account that ordered it, if any.
    pub(crate) account: String,
}

#[derive(Message)]
struct Record {
    #[prost(bytes = "vec", tag = "1")]
    der: Vec<u8>,
    #[prost(fixed64, tag = "2")]
    authority: u64,
    #[prost(string, tag = "3")]
    role: String,
    #[prost(string, tag = "4")]
    account: String,
}

impl Stored {
    pub(crate) fn new(certificate: Certificate, authority: Authority) -> Self {
        Self { certificate, authority, role: String::new(), account: String::new() }
    }

    pub(crate) fn load(cx: &mut Context<'_>, serial: &Serial) -> Result<Option<Self>> {
        Self::read(cx.storage(), serial)
    }

    pub(crate) fn read(storage: &mut dyn Storage, serial: &Serial) -> Result<Option<Self>> {
        let Some(Record { der, authority, role, account }) = storage.load(&row(serial))? else {
            return Ok(None);
        };
        let certificate = Certificate::from_der(&der).internal()?;
        Ok(Some(Self { certificate, authority, role, account }))
    }

    pub(crate) fn save(self, cx: &mut Context<'_>) -> Result<()> {
        let Self { certificate, authority, role, account } = self;
        cx.store(&expiry::Entry::of(&certificate).row(), &())?;
        let record = Record { der: certificate.der, authority, role, account };
        cx.store(&row(&certificate.serial), &record)
    }
}

/// Deletes an indexed certificate. Its revocation stays.
pub(crate) fn delete(cx: &mut Context<'_>, entry: &expiry::Entry) -> Result<()> {
    cx.delete(&entry.row())?;
    cx.delete(&row(&entry.serial))
}

/// Counts the stored and the revoked certificates, by reading all their names.
pub(crate) fn count(cx: &mut Context<'_>) -> Result<(usize, usize)> {
    let revoked = revocations::all(cx)?.iter().map(|shard| shard.entries.len()).sum();
    Ok((children(cx, DIRECTORY)?.len(), revoked))
}

/// All names in a directory, without the slash that marks a subdirectory.
pub(crate) fn children(cx: &mut Context<'_>, directory: &str) -> Result<Vec<String>> {
    let mut names = cx.storage().list(directory, None, CHILDREN_MAX)?.names;
    names.iter_mut().for_each(|name| name.truncate(name.trim_end_matches('/').len()));
    Ok(names)
}

fn row(serial: &Serial) -> String {
    format!("{DIRECTORY}/{serial}")
}

const CHILDREN_MAX: usize = 10_000_000;
