//! The stored records of userpass.

use std::collections::BTreeMap;

use conclave_mount::trash::Item;
use conclave_mount::{Context, EngineError, SWEEP_ROWS_MAX, Storage, TokenFields};
use prost::Message;

use super::hash;

/// The mount's bcrypt cost. It is stored only while it exceeds [`hash::COST`]. Tags are never
/// reused.
#[derive(Clone, PartialEq, Eq, Message)]
struct CostRecord {
    /// An upper bound for the cost of all hashes, at every revision. If a hash cost more, login
    /// timing would reveal its user.
    #[prost(uint32, tag = "1")]
    highest: u32,
    /// Whether some hash is known to have that cost. While it is false, the leader scans the users.
    #[prost(bool, tag = "2")]
    is_needed: bool,
    /// The last user scanned; empty at the start of a scan.
    #[prost(string, tag = "3")]
    after: String,
    /// The highest cost up to that user.
    #[prost(uint32, tag = "4")]
    seen: u32,
}

const COST_ROW: &str = "hash-cost";

impl CostRecord {
    fn load(storage: &mut dyn Storage) -> Result<Self, EngineError> {
        Ok(storage.load(COST_ROW)?.unwrap_or_default())
    }

    fn store(&self, storage: &mut dyn Storage) -> Result<(), EngineError> {
        if self.highest <= hash::COST {
            return Ok(storage.delete(COST_ROW)?);
        }
        Ok(storage.put(COST_ROW, self.encode_to_vec().into())?)
    }
}

/// The bcrypt cost that every login on the mount pays, which is at least `least`.
pub(super) fn cost(storage: &mut dyn Storage, least: u32) -> Result<u32, EngineError> {
    Ok(CostRecord::load(storage)?.highest.max(least))
}

/// Scans the next page of users. After the last page, it lowers the mount's cost to the highest one
/// found. The cost changes for all usernames at once, so it reveals none.
pub(super) fn lower_cost(storage: &mut dyn Storage) -> Result<(), EngineError> {
    let CostRecord { highest, is_needed, after, mut seen } = CostRecord::load(storage)?;
    if is_needed || highest <= hash::COST {
        return Ok(());
    }
    let after = Some(after.as_str()).filter(|after| !after.is_empty());
    let mut page = storage.list(USERS, after, SWEEP_ROWS_MAX)?;
    for name in &page.names {
        seen = seen.max(cost_of_user(storage, name)?);
    }
    let next = match page.names.pop() {
        Some(after) if page.more && seen < highest => {
            CostRecord { highest, is_needed: false, after, seen }
        }
        _ => CostRecord { highest: seen, is_needed: true, ..CostRecord::default() },
    };
    next.store(storage)
}

/// Updates the mount's cost before a user's hash gets `cost`. An increase applies at once. If a
/// decrease is possible, the scan restarts from the first user.
fn update_cost(storage: &mut dyn Storage, name: &str, cost: u32) -> Result<(), EngineError> {
    let before = cost_of_user(storage, name)?;
    if before == cost || before.max(cost) <= hash::COST {
        return Ok(());
    }
    let known = CostRecord::load(storage)?;
    let (highest, is_needed) = (known.highest.max(cost), cost >= known.highest);
    let next = CostRecord { highest, is_needed, ..CostRecord::default() };
    if next == known { Ok(()) } else { next.store(storage) }
}

/// 0 for a missing user, and for a corrupt record, so that it can still be deleted.
fn cost_of_user(storage: &mut dyn Storage, name: &str) -> Result<u32, EngineError> {
    let user = storage.get(&row(name))?.and_then(|entry| UserRecord::decode(entry.value).ok());
    Ok(user.map_or(0, |user| hash::cost_of(&user.password_hash)))
}

/// The storage directory of the users.
pub(super) const USERS: &str = "users";

/// A user. It has no `Debug`, because the hash is secret. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
#[prost(skip_debug)]
pub(super) struct UserRecord {
    /// A bcrypt hash: `$2b$10$…`.
    #[prost(string, tag = "1")]
    pub(super) password_hash: String,
    /// The settings of the user's tokens.
    #[prost(message, required, tag = "2")]
    pub(super) token: TokenFields,
    /// The custom metadata of the alias that a login creates.
    #[prost(btree_map = "string, string", tag = "3")]
    pub(super) alias_metadata: BTreeMap<String, String>,
    /// The deprecated field names that it was written with.
    #[prost(string, repeated, tag = "4")]
    pub(super) old_names: Vec<String>,
}

impl UserRecord {
    /// Loads a user by canonical name.
    pub(super) fn load(storage: &mut dyn Storage, name: &str) -> Result<Option<Self>, EngineError> {
        storage.load(&row(name))
    }

    /// Loads a user who must exist.
    pub(super) fn load_existing(
        storage: &mut dyn Storage,
        name: &str,
    ) -> Result<Self, EngineError> {
        Self::load(storage, name)?
            .ok_or_else(|| EngineError::invalid("username does not exist; create the user first"))
    }

    pub(super) fn store(&self, storage: &mut dyn Storage, name: &str) -> Result<(), EngineError> {
        update_cost(storage, name, hash::cost_of(&self.password_hash))?;
        Ok(storage.put(&row(name), self.encode_to_vec().into())?)
    }

    pub(super) fn remove(storage: &mut dyn Storage, name: &str) -> Result<(), EngineError> {
        if let Some(entry) = storage.get(&row(name))? {
            storage.keep_deleted("user", &row(name), entry.value)?;
        }
        update_cost(storage, name, 0)?;
        Ok(storage.delete(&row(name))?)
    }
}

/// Restores a deleted user, whose hash may raise the mount's cost again.
pub(super) fn restore(
    cx: &mut Context<'_>,
    item: &Item<'_>,
    name: &str,
) -> Result<(), EngineError> {
    if cx.storage().contains(&row(name))? {
        return Err(EngineError::invalid("a user exists at this path; delete it first"));
    }
    item.load::<UserRecord>(cx.storage())?.store(cx.storage(), name)
}

fn row(name: &str) -> String {
    format!("{USERS}/{name}")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Pins the stored encoding. A change locks out all existing users.
    #[test]
    fn golden_layout() {
        let token = TokenFields { ttl_ms: 3, ..TokenFields::default() };
        let named = UserRecord { old_names: vec!["o".into()], ..UserRecord::default() };
        assert_eq!(hex::encode(named.encode_to_vec()), "120022016f");
        let record = UserRecord { password_hash: "h".into(), token, ..UserRecord::default() };
        assert_eq!(record.encode_to_vec(), [0x0a, 1, b'h', 0x12, 2, 0x10, 3]);
        let cost = CostRecord { highest: 12, is_needed: true, after: "a".into(), seen: 11 };
        assert_eq!(cost.encode_to_vec(), [0x08, 12, 0x10, 1, 0x1a, 1, b'a', 0x20, 11]);
    }
}
