//! Stored accounts, orders and authorizations.
//!
//! The rows of orders and authorizations include their account's ID, so no account can name
//! another's. Each order has its own authorizations, with the IDs `ORDER.INDEX`.

use conclave_mount::Context;
use conclave_x509::Hash;
use prost::{Enumeration, Message};
use serde::{Deserialize, Serialize};

use super::jws::{self, Jwk};
use super::problem::{Outcome, Problem};
use crate::error::Result;
use crate::fields::now;

pub(super) const ACCOUNTS: &str = "acme/accounts";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Enumeration, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Status {
    Pending = 0,
    Processing = 1,
    Ready = 2,
    Valid = 3,
    Invalid = 4,
    Expired = 5,
    Deactivated = 6,
    Revoked = 7,
}

#[derive(Clone, Message)]
pub(super) struct Account {
    #[prost(string, tag = "1")]
    pub(super) id: String,
    #[prost(string, tag = "2")]
    pub(super) directory: String,
    #[prost(message, required, tag = "3")]
    pub(super) key: Jwk,
    #[prost(enumeration = "Status", tag = "4")]
    pub(super) status: i32,
    #[prost(string, repeated, tag = "5")]
    pub(super) contacts: Vec<String>,
    #[prost(string, tag = "6")]
    pub(super) binding_id: String,
    #[prost(uint64, tag = "7")]
    pub(super) created_at: u64,
    /// When its status last changed, or its last deleted order expired.
    #[prost(uint64, tag = "8")]
    pub(super) idle_since: u64,
}

impl Account {
    pub(super) fn load(cx: &mut Context<'_>, id: &str) -> Result<Option<Self>> {
        if id.is_empty() { Ok(None) } else { cx.load(&format!("{ACCOUNTS}/{id}")) }
    }

    pub(super) fn find(cx: &mut Context<'_>, directory: &str, key: &Jwk) -> Outcome<Option<Self>> {
        let id: String = cx.load(&Self::key_row(directory, key))?.unwrap_or_default();
        Ok(Self::load(cx, &id)?)
    }

    pub(super) fn change_status(&mut self, cx: &Context<'_>, status: Status) {
        (self.status, self.idle_since) = (status.into(), now(cx));
    }

    pub(super) fn save(&self, cx: &mut Context<'_>) -> Result<()> {
        cx.store(&Self::key_row(&self.directory, &self.key), &self.id)?;
        cx.store(&format!("{ACCOUNTS}/{}", self.id), self)
    }

    pub(super) fn delete(&self, cx: &mut Context<'_>) -> Result<()> {
        cx.delete(&Self::key_row(&self.directory, &self.key))?;
        cx.delete(&format!("{ACCOUNTS}/{}", self.id))
    }

    /// Up to `limit` orders whose IDs follow `after`.
    pub(super) fn orders(
        &self,
        cx: &mut Context<'_>,
        after: &str,
        limit: usize,
    ) -> Result<Vec<Order>> {
        let ids = cx.storage().list(&format!("acme/orders/{}", self.id), Some(after), limit)?.names;
        ids.iter().filter_map(|id| cx.load(&Order::row(&self.id, id)).transpose()).collect()
    }

    /// By the key itself, because one key can have several thumbprints.
    fn key_row(directory: &str, key: &Jwk) -> String {
        let key = jws::public_key(key).map(|key| key.as_bytes().to_vec()).unwrap_or_default();
        let hash = Hash::Sha256.digest(&[directory.as_bytes(), &[0], &key].concat());
        format!("acme/account-keys/{}", hex::encode(hash))
    }
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Message, Serialize, Deserialize)]
pub(super) struct Identifier {
    /// `dns` or `ip`.
    #[prost(string, tag = "1")]
    #[serde(rename = "type")]
    pub(super) kind: String,
    #[prost(string, tag = "2")]
    pub(super) value: String,
}

#[derive(Message)]
pub(super) struct Order {
    #[prost(string, tag = "1")]
    pub(super) id: String,
    #[prost(string, tag = "2")]
    pub(super) account: String,
    #[prost(message, repeated, tag = "3")]
    pub(super) identifiers: Vec<Identifier>,
    #[prost(uint64, tag = "4")]
    pub(super) expires: u64,
    /// The certificate and its chain in PEM; empty until the order is finalized.
    #[prost(string, tag = "5")]
    pub(super) chain: String,
    #[prost(string, tag = "6")]
    pub(super) serial_number: String,
    #[prost(uint64, tag = "7")]
    pub(super) not_after: u64,
}

impl Order {
    pub(super) fn row(account: &str, id: &str) -> String {
        format!("acme/orders/{account}/{id}")
    }

    pub(super) fn save(&self, cx: &mut Context<'_>) -> Result<()> {
        cx.store(&Self::row(&self.account, &self.id), self)
    }

    pub(super) fn authorization_ids(&self) -> impl Iterator<Item = String> {
        (0..self.identifiers.len()).map(|index| format!("{}.{index}", self.id))
    }

    /// The status follows from the authorizations, so it cannot disagree with them.
    pub(super) fn status(&self, cx: &mut Context<'_>) -> Result<Status> {
        if !self.chain.is_empty() {
            return Ok(Status::Valid);
        }
        let mut status = Status::Ready;
        for id in self.authorization_ids() {
            let authorization =
                cx.load::<Authorization>(&Authorization::row(&self.account, &id))?;
            match authorization.map(|authorization| authorization.status_at(now(cx))) {
                Some(Status::Valid) => {}
                Some(Status::Pending) => status = Status::Pending,
                _ => return Ok(Status::Invalid),
            }
        }
        Ok(status)
    }
}

#[derive(Message)]
pub(super) struct Authorization {
    /// Without a wildcard's `*.`.
    #[prost(message, required, tag = "1")]
    pub(super) identifier: Identifier,
    #[prost(bool, tag = "2")]
    pub(super) wildcard: bool,
    #[prost(enumeration = "Status", tag = "3")]
    pub(super) status: i32,
    #[prost(uint64, tag = "4")]
    pub(super) expires: u64,
    #[prost(string, tag = "5")]
    pub(super) token: String,
    /// The type of the challenge that the client has started, if any.
    #[prost(string, tag = "6")]
    pub(super) challenge: String,
    #[prost(uint32, tag = "7")]
    pub(super) failures: u32,
    #[prost(message, optional, tag = "8")]
    pub(super) error: Option<Problem>,
    #[prost(uint64, tag = "9")]
    pub(super) validated_at: u64,
}

impl Authorization {
    pub(super) fn row(account: &str, id: &str) -> String {
        format!("acme/authorizations/{account}/{id}")
    }

    pub(super) fn status_at(&self, now: u64) -> Status {
        match self.status() {
            Status::Pending | Status::Valid if now > self.expires => Status::Expired,
            status => status,
        }
    }
}
