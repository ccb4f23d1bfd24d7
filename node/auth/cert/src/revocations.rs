//! The stored form of a file of CRLs, and the certificates that it revokes.
//!
//! An entry counts whatever its CRL's scope, age or other extensions: serial numbers are unique for
//! an issuer, and a CRL only ever refuses logins.

use std::collections::{BTreeMap, BTreeSet};

use conclave_mount::EngineError;
use conclave_x509::{CanonicalName, Certificate, Crl, CrlEntry, Oid, Serial, oid};
use der::asn1::AnyRef;
use der::{Decode, Tagged};

/// Tags are never reused.
#[derive(prost::Message)]
pub(crate) struct CrlRecord {
    /// Sorted. A number occurs once for each issuer that revoked it.
    #[prost(bytes = "vec", repeated, tag = "1")]
    pub(crate) serials: Vec<Vec<u8>>,
    #[prost(string, tag = "2")]
    pub(crate) url: String,
    /// With `this_update` and `is_delta`, the [`Header`] of the first CRL.
    #[prost(bytes = "vec", tag = "3")]
    issuer: Vec<u8>,
    #[prost(uint64, tag = "4")]
    this_update: u64,
    /// The earliest of all CRLs.
    #[prost(uint64, optional, tag = "5")]
    pub(crate) next_update: Option<u64>,
    #[prost(bool, tag = "6")]
    is_delta: bool,
    #[prost(message, repeated, tag = "7")]
    other_headers: Vec<Header>,
    /// The issuers of the revoked certificates. If there are none, `serials` apply to every issuer.
    #[prost(bytes = "vec", repeated, tag = "8")]
    issuers: Vec<Vec<u8>>,
    /// For each of `serials`, a position in `issuers`. Empty if there is only one.
    #[prost(uint32, repeated, tag = "9")]
    issuer_positions: Vec<u32>,
}

/// What a download must match to replace a CRL.
#[derive(Clone, prost::Message)]
struct Header {
    #[prost(bytes = "vec", tag = "1")]
    issuer: Vec<u8>,
    #[prost(uint64, tag = "2")]
    this_update: u64,
    #[prost(bool, tag = "3")]
    is_delta: bool,
}

/// A record with its issuers parsed.
pub(crate) struct Revocations {
    record: CrlRecord,
    issuers: Vec<Option<CanonicalName>>,
}

impl CrlRecord {
    pub(crate) fn new(crls: &[Crl], url: String) -> Result<Self, EngineError> {
        let mut issuers = Vec::new();
        let revoked = revoked(crls, &mut issuers)?;
        let mut headers = crls.iter().map(|crl| Header {
            issuer: crl.issuer.as_bytes().to_vec(),
            this_update: crl.this_update,
            is_delta: crl.extensions.iter().any(|one| one.extn_id == oid::DELTA_CRL_INDICATOR),
        });
        let Header { issuer, this_update, is_delta } = headers.next().unwrap_or_default();
        let positions = revoked.iter().map(|(_, position)| *position);
        Ok(Self {
            serials: revoked.iter().map(|(serial, _)| serial.as_bytes().to_vec()).collect(),
            url,
            issuer,
            this_update,
            next_update: crls.iter().filter_map(|crl| crl.next_update).min(),
            is_delta,
            other_headers: headers.collect(),
            issuer_positions: positions.filter(|_| issuers.len() > 1).collect(),
            issuers: issuers.into_iter().map(Vec::from).collect(),
        })
    }

    /// A record that applies to every issuer, and that any download supersedes.
    pub(crate) fn without_issuer(serials: &[Serial], url: &str, next_update: Option<u64>) -> Self {
        let serials = BTreeSet::from_iter(serials.iter().map(|serial| serial.as_bytes().to_vec()));
        Self { serials: Vec::from_iter(serials), url: url.into(), next_update, ..Self::default() }
    }

    /// Whether each CRL of `old` has a successor here. A delta CRL has the same issuer as a full
    /// one, but lacks the older revocations.
    pub(crate) fn supersedes(&self, old: &Self) -> bool {
        let headers = self.headers();
        old.headers().iter().filter(|old| !old.issuer.is_empty()).all(|old| {
            headers.iter().any(|new| {
                (&new.issuer, new.is_delta) == (&old.issuer, old.is_delta)
                    && new.this_update >= old.this_update
            })
        })
    }

    /// Adds the revocations of another record.
    pub(crate) fn with_entries_of(self, other: &Self) -> Self {
        let entries = BTreeSet::from_iter(self.entries().chain(other.entries()));
        let issuers = BTreeSet::from_iter(entries.iter().map(|(_, issuer)| issuer.clone()));
        let positions = BTreeMap::from_iter(issuers.iter().zip(0_u32..));
        let (serials, issuer_positions) =
            entries.into_iter().map(|(serial, issuer)| (serial, positions[&issuer])).unzip();
        Self { serials, issuer_positions, issuers: Vec::from_iter(issuers), ..self }
    }

    /// Serial numbers and their issuers. An empty issuer stands for all.
    fn entries(&self) -> impl Iterator<Item = (Vec<u8>, Vec<u8>)> {
        self.serials.iter().enumerate().map(|(index, serial)| {
            let position = self.issuer_positions.get(index).copied().unwrap_or(0);
            (serial.clone(), self.issuers.get(position as usize).cloned().unwrap_or_default())
        })
    }

    fn headers(&self) -> Vec<Header> {
        let Self { this_update, is_delta, .. } = *self;
        let first = Header { issuer: self.issuer.clone(), this_update, is_delta };
        [&[first], &self.other_headers[..]].concat()
    }
}

impl Revocations {
    pub(crate) fn new(record: CrlRecord) -> Self {
        let issuers = record.issuers.iter().map(|name| CanonicalName::parse(name)).collect();
        Self { record, issuers }
    }

    pub(crate) fn contain(&self, certificate: &Certificate) -> bool {
        let CrlRecord { serials, issuer_positions, .. } = &self.record;
        let serial = certificate.serial.as_bytes();
        let start = serials.partition_point(|listed| listed.as_slice() < serial);
        (start..serials.len()).take_while(|index| serials[*index] == serial).any(|index| {
            let position = issuer_positions.get(index).copied().unwrap_or(0);
            match self.issuers.get(position as usize) {
                Some(issuer @ Some(_)) => *issuer == certificate.issuer.canonical(),
                _ => true,
            }
        })
    }
}

/// Returns each revoked serial number with its issuer's position in `issuers`, which it fills.
fn revoked<'a>(
    crls: &'a [Crl],
    issuers: &mut Vec<&'a [u8]>,
) -> Result<BTreeSet<(&'a Serial, u32)>, EngineError> {
    let mut positions = BTreeMap::new();
    let mut position_of = |issuer: &'a [u8]| {
        *positions.entry(issuer).or_insert_with(|| {
            issuers.push(issuer);
            issuers.len() as u32 - 1
        })
    };
    let (mut revoked, mut holds) = (BTreeSet::new(), BTreeMap::new());
    for crl in crls {
        let mut position = position_of(crl.issuer.as_bytes());
        for entry in &crl.entries {
            // In an indirect CRL, an issuer also applies to the entries that follow (section 5.3.3).
            if let Some(names) = extension(entry, CERTIFICATE_ISSUER) {
                position = position_of(directory_name(names).ok_or_else(|| {
                    EngineError::invalid("a CRL entry's certificate issuer has no directory name")
                })?);
            }
            let certificate = (&entry.serial, position);
            match extension(entry, oid::CRL_REASON) {
                // The newest CRL decides on a hold. A release follows a hold of the same second.
                Some(reason @ (CERTIFICATE_HOLD | REMOVE_FROM_CRL)) => {
                    let newest = holds.entry(certificate).or_insert((0, false));
                    *newest = (crl.this_update, reason == REMOVE_FROM_CRL).max(*newest);
                }
                _ => _ = revoked.insert(certificate),
            }
        }
    }
    holds.retain(|_, (_, is_released)| !*is_released);
    revoked.extend(holds.into_keys());
    Ok(revoked)
}

fn extension(entry: &CrlEntry, id: Oid) -> Option<&[u8]> {
    Some(entry.extensions.iter().find(|one| one.extn_id == id)?.extn_value.as_bytes())
}

/// The relative names of the first directory name in `GeneralNames`.
fn directory_name(names: &[u8]) -> Option<&[u8]> {
    let mut names = Vec::<AnyRef<'_>>::from_der(names).ok()?.into_iter();
    let name = names.find(|name| name.tag().number().0 == 4)?;
    Some(AnyRef::from_der(name.value()).ok()?.value())
}

const CERTIFICATE_ISSUER: Oid = Oid::new_unwrap("2.5.29.29");

// Encoded reason codes of RFC 5280, section 5.3.1.
const CERTIFICATE_HOLD: &[u8] = &[0x0a, 1, 6];
const REMOVE_FROM_CRL: &[u8] = &[0x0a, 1, 8];

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    #[test]
    fn golden_layout() {
        let mut crl = CrlRecord {
            serials: vec![vec![1]],
            url: "u".into(),
            issuer: vec![3],
            this_update: 4,
            next_update: Some(5),
            is_delta: true,
            ..CrlRecord::default()
        };
        let first = "0a01011201751a0103200428053001";
        assert_eq!(hex::encode(crl.encode_to_vec()), first);
        crl.other_headers = vec![Header { issuer: vec![1], this_update: 2, is_delta: true }];
        (crl.issuers, crl.issuer_positions) = (vec![vec![8]], vec![9]);
        let rest = "3a070a0101100218014201084a0109";
        assert_eq!(hex::encode(crl.encode_to_vec()), format!("{first}{rest}"));
    }
}
