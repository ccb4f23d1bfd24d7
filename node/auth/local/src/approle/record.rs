//! The stored record of a role, and the index from role IDs to roles.

use std::collections::BTreeMap;

use conclave_mount::trash::Item;
use conclave_mount::{Context, EngineError, ErrorCode, Storage, TokenFields};
use prost::Message;
use ring::digest;

use super::case_index::stored_name;
use super::derive::{derive, derive_id, keyed_hash, to_id};

/// The storage directory of the roles.
pub(super) const ROLES: &str = "roles";

/// The storage directory that marks deleted roles for the sweep.
pub(super) const DELETED_ROLES: &str = "gone";

/// A role. It has no `Debug`, because its key would allow testing guessed secret IDs. Tags are
/// never reused.
#[derive(Clone, PartialEq, Eq, Message)]
#[prost(skip_debug)]
pub(super) struct RoleRecord {
    /// The settings of the role's tokens.
    #[prost(message, required, tag = "1")]
    pub(super) token: TokenFields,
    /// The ID with which machines select the role. It is not secret.
    #[prost(string, tag = "2")]
    pub(super) role_id: String,
    /// The random name of the directory with its secret IDs. It is never reused.
    #[prost(string, tag = "3")]
    pub(super) storage_id: String,
    /// The HMAC key for its secret IDs.
    #[prost(bytes = "vec", tag = "4")]
    pub(super) key: Vec<u8>,
    /// Whether a login requires a secret ID.
    #[prost(bool, tag = "5")]
    pub(super) binds_secret_id: bool,
    /// If not empty, the CIDR blocks from which clients can log in.
    #[prost(string, repeated, tag = "6")]
    pub(super) login_cidrs: Vec<String>,
    /// The use limit of new secret IDs; 0 means unlimited.
    #[prost(uint64, tag = "7")]
    pub(super) secret_id_uses: u64,
    /// The TTL of new secret IDs; 0 means no expiry.
    #[prost(uint64, tag = "8")]
    pub(super) secret_id_ttl_ms: u64,
    /// It has no effect, and is stored only for clients that read it back.
    #[prost(bool, tag = "9")]
    pub(super) local_secret_ids: bool,
    /// The custom metadata of the aliases that logins create.
    #[prost(btree_map = "string, string", tag = "10")]
    pub(super) alias_metadata: BTreeMap<String, String>,
    /// The deprecated field names that it was written with.
    #[prost(string, repeated, tag = "11")]
    pub(super) old_names: Vec<String>,
}

/// An entry of the role ID index. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
struct RoleIdRecord {
    #[prost(string, tag = "1")]
    role: String,
}

impl RoleRecord {
    /// A role with the default settings.
    pub(super) fn new(unique: &[u8; 16]) -> Self {
        Self {
            role_id: derive_id(unique, "role id"),
            storage_id: hex::encode(&derive(unique, "place")[..16]),
            key: derive(unique, "key").to_vec(),
            binds_secret_id: true,
            ..Self::default()
        }
    }

    /// Loads a role by its stored name.
    pub(super) fn load(storage: &mut dyn Storage, name: &str) -> Result<Option<Self>, EngineError> {
        storage.load(&row(name))
    }

    /// Loads a role that must exist.
    pub(super) fn load_existing(
        storage: &mut dyn Storage,
        name: &str,
    ) -> Result<Self, EngineError> {
        Self::load(storage, name)?.ok_or_else(|| {
            EngineError::new(ErrorCode::NotFound, format!("role {name:?} does not exist"))
        })
    }

    /// The name and record of the role with this ID. An unknown ID yields a dummy role without
    /// secret IDs, so that its login reads as many rows as any other.
    pub(super) fn of_login(
        storage: &mut dyn Storage,
        role_id: &str,
    ) -> Result<(String, Self), EngineError> {
        let name = find_role(storage, &role_id_row(role_id))?.unwrap_or_default();
        // No role is named `-`.
        let record = Self::load(storage, if name.is_empty() { "-" } else { &name })?;
        let dummy = || Self { storage_id: "-".into(), binds_secret_id: true, ..Self::default() };
        Ok((name, record.unwrap_or_else(dummy)))
    }

    /// Stores the role and updates the role ID index. `old_role_id` is `None` for a new role.
    pub(super) fn store(
        &self,
        storage: &mut dyn Storage,
        name: &str,
        old_role_id: Option<&str>,
    ) -> Result<(), EngineError> {
        let is_bound = self.binds_secret_id
            || !self.login_cidrs.is_empty()
            || !self.token.bound_cidrs.is_empty();
        if !is_bound {
            return Err(EngineError::invalid(
                "at least one constraint should be enabled on the role; set 'bind_secret_id', \
                 'secret_id_bound_cidrs' or 'token_bound_cidrs'",
            ));
        }
        let index = RoleIdRecord { role: name.to_owned() };
        if old_role_id != Some(&self.role_id) {
            check_free(storage, &self.role_id, name)?;
            if let Some(old) = old_role_id {
                release(storage, old, name)?;
            }
            storage.put(&role_id_row(&self.role_id), index.encode_to_vec().into())?;
        }
        let folded = folded_row(&self.role_id);
        if self.role_id != self.role_id.to_lowercase() && find_role(storage, &folded)?.is_none() {
            storage.put(&folded, index.encode_to_vec().into())?;
        }
        Ok(storage.put(&row(name), self.encode_to_vec().into())?)
    }

    /// Stores a new role whose ID may differ from another role's only in case, as it can in Vault.
    pub(super) fn store_imported(
        &self,
        storage: &mut dyn Storage,
        name: &str,
    ) -> Result<(), EngineError> {
        let (row, index) = (role_id_row(&self.role_id), RoleIdRecord { role: name.to_owned() });
        if storage.contains(&row)? {
            return Err(EngineError::invalid("role_id already in use"));
        }
        storage.put(&row, index.encode_to_vec().into())?;
        self.store(storage, name, Some(&self.role_id))
    }

    /// Deletes the role. Its secret IDs become unusable, and the leader sweeps them later.
    pub(super) fn remove(&self, storage: &mut dyn Storage, name: &str) -> Result<(), EngineError> {
        storage.keep_deleted("role", &format!("role/{name}"), self.encode_to_vec().into())?;
        storage.delete(&row(name))?;
        release(storage, &self.role_id, name)?;
        Ok(storage.put(&format!("{DELETED_ROLES}/{}", self.storage_id), Vec::new().into())?)
    }

    /// The accessor of a new secret ID, which is its keyed hash.
    pub(super) fn derive_accessor(&self, secret_id: &str) -> String {
        to_id(&keyed_hash(&self.key, secret_id))
    }
}

/// Restores a deleted role. It gets a new storage ID and key, so its secret IDs stay revoked.
pub(super) fn restore(
    cx: &mut Context<'_>,
    item: &Item<'_>,
    name: &str,
) -> Result<(), EngineError> {
    let RoleRecord { storage_id, key, .. } = RoleRecord::new(&cx.request.unique);
    let storage = cx.storage();
    let current = stored_name(storage, name)?;
    if storage.contains(&row(&current))? {
        return Err(EngineError::invalid("a role exists at this path; delete it first"));
    }
    let deleted: RoleRecord = item.load(storage)?;
    RoleRecord { storage_id, key, ..deleted }.store(storage, name, None)
}

/// Rejects a role ID that another role has, ignoring case. The role ID names an entity alias, and
/// aliases ignore case, so the two roles would share one entity.
fn check_free(storage: &mut dyn Storage, role_id: &str, name: &str) -> Result<(), EngineError> {
    // Roles from older versions have no case-folded row, so try the likely forms of the ID too.
    let variants = [role_id.to_owned(), role_id.to_lowercase(), role_id.to_ascii_uppercase()];
    for row in variants.iter().map(|id| role_id_row(id)).chain([folded_row(role_id)]) {
        if find_role(storage, &row)?.is_some_and(|role| role != name) {
            return Err(EngineError::invalid(
                "role_id already in use (role IDs are compared without regard to case)",
            ));
        }
    }
    Ok(())
}

/// Removes a role's ID from the index.
fn release(storage: &mut dyn Storage, role_id: &str, name: &str) -> Result<(), EngineError> {
    let folded = folded_row(role_id);
    if find_role(storage, &folded)?.is_some_and(|role| role == name) {
        storage.delete(&folded)?;
    }
    Ok(storage.delete(&role_id_row(role_id))?)
}

/// The role name in an index row.
fn find_role(storage: &mut dyn Storage, row: &str) -> Result<Option<String>, EngineError> {
    Ok(storage.load(row)?.map(|record: RoleIdRecord| record.role))
}

fn row(name: &str) -> String {
    format!("{ROLES}/{name}")
}

/// A role ID is hashed because it may contain characters that a storage path may not.
fn role_id_row(role_id: &str) -> String {
    format!("role-ids/{}", hex::encode(digest::digest(&digest::SHA256, role_id.as_bytes())))
}

/// The row that reserves all case variants of a mixed-case role ID.
fn folded_row(role_id: &str) -> String {
    format!("folded-{}", role_id_row(&role_id.to_lowercase()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Pins the stored encoding. A change makes existing roles unreadable.
    #[test]
    fn golden_layout() {
        let record = RoleRecord {
            token: TokenFields { ttl_ms: 3, ..TokenFields::default() },
            role_id: "r".into(),
            storage_id: "p".into(),
            key: vec![7],
            binds_secret_id: true,
            login_cidrs: vec!["c".into()],
            secret_id_uses: 1,
            secret_id_ttl_ms: 2,
            local_secret_ids: true,
            alias_metadata: BTreeMap::new(),
            old_names: vec!["o".into()],
        };
        let expected = "0a0210031201721a0170220107280132016338014002\
                        48015a016f";
        assert_eq!(hex::encode(record.encode_to_vec()), expected);
        assert_eq!(hex::encode(RoleIdRecord { role: "r".into() }.encode_to_vec()), "0a0172");
        let hash = "454349e422f05297191ead13e21d3db520e5abef52055e4964b82fb213f593a1";
        assert_eq!(role_id_row("r"), format!("role-ids/{hash}"));
    }
}
