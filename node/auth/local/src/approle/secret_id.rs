//! What is stored about a secret id: nothing that anybody could log in with.

use std::collections::BTreeMap;
use std::net::IpAddr;

use conclave_mount::{EngineError, Networks, Storage};
use prost::Message;

use super::record::RoleRecord;

/// The directory of each role's secret ids.
pub(super) const SECRET_IDS: &str = "secret-ids";

/// The directory of hours in which secret ids end.
pub(super) const ENDS: &str = "ends";

/// The directory of those that have no end and a count of uses, by the epoch in which they are counted.
pub(super) const COUNTED: &str = "counted";

/// How finely ends are sorted. What has ended opens nothing, whenever it is swept.
pub(super) const HOUR_MS: u64 = 3_600_000;

/// One secret id. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct SecretIdRecord {
    #[prost(uint64, tag = "1")]
    pub(super) created_ms: u64,
    #[prost(uint64, tag = "2")]
    pub(super) updated_ms: u64,
    /// 0: never.
    #[prost(uint64, tag = "3")]
    pub(super) expires_ms: u64,
    /// Logins that are left; 0: as many as it likes.
    #[prost(uint64, tag = "4")]
    pub(super) uses_left: u64,
    /// Where logins may come from; empty: from wherever the role says.
    #[prost(string, repeated, tag = "5")]
    pub(super) login_cidrs: Vec<String>,
    /// Where tokens work; empty: wherever the role says.
    #[prost(string, repeated, tag = "6")]
    pub(super) token_cidrs: Vec<String>,
    /// Of every token that it yields.
    #[prost(btree_map = "string, string", tag = "7")]
    pub(super) metadata: BTreeMap<String, String>,
    /// The cluster's epoch in which its uses are counted; 0 where they are not.
    #[prost(uint64, tag = "8")]
    pub(super) uses_epoch: u64,
}

impl SecretIdRecord {
    /// The secret id with this accessor at this role, unless it has ended.
    pub(super) fn load(
        storage: &mut dyn Storage,
        role: &RoleRecord,
        accessor: &str,
        now_ms: u64,
    ) -> Result<Option<Self>, EngineError> {
        let record = Self::load_any(storage, &role.place, accessor)?;
        Ok(record.filter(|record| record.lives(storage.epoch(), now_ms)))
    }

    /// Whether it opens anything. After a restore nobody knows how often one with a count was used.
    pub(super) fn lives(&self, epoch: u64, now_ms: u64) -> bool {
        let is_miscounted = self.uses_left > 0 && self.uses_epoch != epoch;
        !is_miscounted && (self.expires_ms == 0 || now_ms < self.expires_ms)
    }

    /// The same, also after its end, and also where the role is gone.
    pub(super) fn load_any(
        storage: &mut dyn Storage,
        place: &str,
        accessor: &str,
    ) -> Result<Option<Self>, EngineError> {
        storage.load(&row(place, accessor))
    }

    pub(super) fn store(
        &self,
        storage: &mut dyn Storage,
        role: &RoleRecord,
        accessor: &str,
    ) -> Result<(), EngineError> {
        if let Some(end) = self.end_row(&role.place, accessor) {
            storage.put(&end, Vec::new().into())?;
        }
        Ok(storage.put(&row(&role.place, accessor), self.encode_to_vec().into())?)
    }

    pub(super) fn remove(
        &self,
        storage: &mut dyn Storage,
        place: &str,
        accessor: &str,
    ) -> Result<(), EngineError> {
        if let Some(end) = self.end_row(place, accessor) {
            storage.delete(&end)?;
        }
        Ok(storage.delete(&row(place, accessor))?)
    }

    /// By which it is found when it has ended; none where that is never.
    fn end_row(&self, place: &str, accessor: &str) -> Option<String> {
        let name = format!("{place}.{accessor}");
        match (self.expires_ms, self.uses_epoch) {
            (0, 0) => None,
            (0, epoch) => Some(format!("{COUNTED}/{epoch:012x}/{name}")),
            (end_ms, _) => Some(format!("{ENDS}/{:012x}/{name}", end_ms / HOUR_MS)),
        }
    }

    /// How long it lives; 0: for ever.
    pub(super) fn ttl_ms(&self) -> u64 {
        self.expires_ms.saturating_sub(self.created_ms)
    }

    /// Takes one use off, in the entry of the login that it is for.
    pub(super) fn spend(
        mut self,
        storage: &mut dyn Storage,
        role: &RoleRecord,
        accessor: &str,
        now_ms: u64,
    ) -> Result<(), EngineError> {
        match self.uses_left {
            0 => Ok(()),
            1 => self.remove(storage, &role.place, accessor),
            left => {
                (self.uses_left, self.updated_ms) = (left - 1, now_ms);
                self.store(storage, role, accessor)
            }
        }
    }

    /// Whether a login from this address keeps to the networks of the secret id and to the role's as
    /// they are now: a role that became narrower binds what was made before.
    pub(super) fn admits(
        &self,
        role: &RoleRecord,
        address: Option<IpAddr>,
    ) -> Result<bool, EngineError> {
        let own = Networks::parse(&self.login_cidrs)?;
        Ok(own.admit(address) && self.keeps_to(role)?)
    }

    /// Whether the role allows all networks that this names.
    pub(super) fn keeps_to(&self, role: &RoleRecord) -> Result<bool, EngineError> {
        let pairs =
            [(&role.login_cidrs, &self.login_cidrs), (&role.token.bound_cidrs, &self.token_cidrs)];
        for (wide, narrow) in pairs {
            if !Networks::parse(wide)?.cover(&Networks::parse(narrow)?) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

fn row(place: &str, accessor: &str) -> String {
    format!("{SECRET_IDS}/{place}/{accessor}")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The layout on disk: a change here locks every machine out.
    #[test]
    fn golden_layout() {
        let mut record = SecretIdRecord {
            created_ms: 1,
            updated_ms: 2,
            expires_ms: 3,
            uses_left: 4,
            login_cidrs: vec!["a".into()],
            token_cidrs: vec!["b".into()],
            metadata: BTreeMap::from([("k".into(), "v".into())]),
            uses_epoch: 5,
        };
        let expected = "08011002180320042a01613201623a060a016b1201764005";
        assert_eq!(hex::encode(record.encode_to_vec()), expected);
        record.expires_ms = 2 * HOUR_MS + 5;
        assert_eq!(record.end_row("p", "a").unwrap(), "ends/000000000002/p.a");
        record.expires_ms = 0;
        assert_eq!(record.end_row("p", "a").unwrap(), "counted/000000000005/p.a");
    }
}
