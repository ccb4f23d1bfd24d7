//! The protobuf types that Vault's records share.
//!
//! A message declares every field that Vault writes, and maps as lists of entries. It then has the
//! same length when it is encoded again, unless the record has fields that the import does not know.

use std::collections::BTreeMap;

use prost::Message;

use crate::{Error, Result};

/// A `google.protobuf.Timestamp` or `Duration`.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct Time {
    #[prost(int64, tag = "1")]
    pub(crate) seconds: i64,
    #[prost(int32, tag = "2")]
    pub(crate) nanos: i32,
}

/// An entry of a `map<string, string>`. Go also encodes empty keys and values.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Pair {
    #[prost(string, optional, tag = "1")]
    pub(crate) key: Option<String>,
    #[prost(string, optional, tag = "2")]
    pub(crate) value: Option<String>,
}

pub(crate) fn decode<M: Message + Default>(record: &[u8]) -> Result<M> {
    M::decode(record).map_err(|_| Error::failed("the record has an unknown format"))
}

/// Whether `record` has more fields than `decoded`. Report that with [`UNKNOWN_FIELDS`].
pub(crate) fn has_unknown_fields(decoded: &impl Message, record: &[u8]) -> bool {
    decoded.encoded_len() < record.len()
}

/// Milliseconds; 0 if the time is missing or negative.
pub(crate) fn ms(time: Option<Time>) -> u64 {
    let Time { seconds, nanos } = time.unwrap_or_default();
    let ms = seconds.saturating_mul(1000).saturating_add(i64::from(nanos) / 1_000_000);
    ms.try_into().unwrap_or(0)
}

pub(crate) fn map(pairs: &[Pair]) -> BTreeMap<String, String> {
    let text = |text: &Option<String>| text.clone().unwrap_or_default();
    pairs.iter().map(|Pair { key, value }| (text(key), text(value))).collect()
}

pub(crate) const UNKNOWN_FIELDS: &str =
    "imported without fields that the import does not know; check that it works";
