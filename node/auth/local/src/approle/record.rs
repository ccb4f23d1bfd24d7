//! What is stored about a role.

use conclave_mount::{EngineError, ErrorCode, Storage, TokenFields};
use prost::Message;
use ring::digest;

use super::derive::{derive, derive_id, keyed_hash, to_id};

/// The directory of roles.
pub(super) const ROLES: &str = "roles";

/// The directory of roles that were deleted.
pub(super) const GONE: &str = "gone";

/// One role. It has no `Debug`: its key would tell a guessed secret id from a wrong one. Tags are never
/// reused.
#[derive(Clone, PartialEq, Eq, Message)]
#[prost(skip_debug)]
pub(super) struct RoleRecord {
    /// What a login yields.
    #[prost(message, required, tag = "1")]
    pub(super) token: TokenFields,
    /// What machines call it; no secret.
    #[prost(string, tag = "2")]
    pub(super) role_id: String,
    /// Where its secret ids stand; never used again.
    #[prost(string, tag = "3")]
    pub(super) place: String,
    /// What its secret ids are hashed with.
    #[prost(bytes = "vec", tag = "4")]
    pub(super) key: Vec<u8>,
    /// Whether a login needs a secret id.
    #[prost(bool, tag = "5")]
    pub(super) binds_secret_id: bool,
    /// Where logins may come from; empty: from everywhere.
    #[prost(string, repeated, tag = "6")]
    pub(super) login_cidrs: Vec<String>,
    /// How many logins a new secret id is for; 0: as many as it likes.
    #[prost(uint64, tag = "7")]
    pub(super) secret_id_uses: u64,
    /// How long a new secret id lives; 0: for ever.
    #[prost(uint64, tag = "8")]
    pub(super) secret_id_ttl_ms: u64,
    /// Kept for clients that ask for it back.
    #[prost(bool, tag = "9")]
    pub(super) local_secret_ids: bool,
}

/// What leads from a role id to its role. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
struct RoleIdRecord {
    #[prost(string, tag = "1")]
    role: String,
}

impl RoleRecord {
    /// A role as it is where nothing is said.
    pub(super) fn new(unique: &[u8; 16]) -> Self {
        Self {
            role_id: derive_id(unique, "role id"),
            place: hex::encode(&derive(unique, "place")[..16]),
            key: derive(unique, "key").to_vec(),
            binds_secret_id: true,
            ..Self::default()
        }
    }

    /// The role whose canonical name this is.
    pub(super) fn load(storage: &mut dyn Storage, name: &str) -> Result<Option<Self>, EngineError> {
        storage.load(&row(name))
    }

    /// The same for what needs a role.
    pub(super) fn load_known(storage: &mut dyn Storage, name: &str) -> Result<Self, EngineError> {
        Self::load(storage, name)?.ok_or_else(|| {
            EngineError::new(ErrorCode::NotFound, format!("role {name:?} does not exist"))
        })
    }

    /// The role with this id, and its name. For an id that nobody has, a role without secret ids: a
    /// login with it looks for as much and finds nothing.
    pub(super) fn of_login(
        storage: &mut dyn Storage,
        role_id: &str,
    ) -> Result<(String, Self), EngineError> {
        let name = find_role(storage, &role_id_row(role_id))?.unwrap_or_default();
        // No role has an empty name.
        let record = Self::load(storage, if name.is_empty() { "-" } else { &name })?;
        let nobody = || Self { place: "-".into(), binds_secret_id: true, ..Self::default() };
        Ok((name, record.unwrap_or_else(nobody)))
    }

    /// Writes the role, which had this id before, if any.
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

    /// Deletes the role. Its secret ids open nothing any more, and the leader sweeps them.
    pub(super) fn remove(&self, storage: &mut dyn Storage, name: &str) -> Result<(), EngineError> {
        storage.delete(&row(name))?;
        release(storage, &self.role_id, name)?;
        Ok(storage.put(&format!("{GONE}/{}", self.place), Vec::new().into())?)
    }

    /// What a secret id of this role is known by: its keyed hash.
    pub(super) fn accessor(&self, secret_id: &str) -> String {
        to_id(&keyed_hash(&self.key, secret_id))
    }
}

/// Refuses an id that another role has in whatever case: it names an alias, aliases know no case, and the two
/// roles would be one entity.
fn check_free(storage: &mut dyn Storage, role_id: &str, name: &str) -> Result<(), EngineError> {
    // Roles that older versions wrote have no folded row, and are found by their likely spellings.
    let spellings = [role_id.to_owned(), role_id.to_lowercase(), role_id.to_ascii_uppercase()];
    for row in spellings.iter().map(|id| role_id_row(id)).chain([folded_row(role_id)]) {
        if find_role(storage, &row)?.is_some_and(|role| role != name) {
            return Err(EngineError::invalid(
                "role_id already in use (role IDs are compared without regard to case)",
            ));
        }
    }
    Ok(())
}

/// Frees the id that the role of this name had.
fn release(storage: &mut dyn Storage, role_id: &str, name: &str) -> Result<(), EngineError> {
    let folded = folded_row(role_id);
    if find_role(storage, &folded)?.is_some_and(|role| role == name) {
        storage.delete(&folded)?;
    }
    Ok(storage.delete(&role_id_row(role_id))?)
}

/// The name of the role that a row of an index leads to.
fn find_role(storage: &mut dyn Storage, row: &str) -> Result<Option<String>, EngineError> {
    Ok(storage.load(row)?.map(|record: RoleIdRecord| record.role))
}

fn row(name: &str) -> String {
    format!("{ROLES}/{name}")
}

/// A role id may be any text, and a name may not.
fn role_id_row(role_id: &str) -> String {
    format!("role-ids/{}", hex::encode(digest::digest(&digest::SHA256, role_id.as_bytes())))
}

/// Where an id with capitals keeps its other spellings from other roles.
fn folded_row(role_id: &str) -> String {
    format!("folded-{}", role_id_row(&role_id.to_lowercase()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The layout on disk: a change here locks every machine out.
    #[test]
    fn golden_layout() {
        let record = RoleRecord {
            token: TokenFields { ttl_ms: 3, ..TokenFields::default() },
            role_id: "r".into(),
            place: "p".into(),
            key: vec![7],
            binds_secret_id: true,
            login_cidrs: vec!["c".into()],
            secret_id_uses: 1,
            secret_id_ttl_ms: 2,
            local_secret_ids: true,
        };
        let expected = "0a0210031201721a0170220107280132016338014002\
                        4801";
        assert_eq!(hex::encode(record.encode_to_vec()), expected);
        assert_eq!(hex::encode(RoleIdRecord { role: "r".into() }.encode_to_vec()), "0a0172");
        let hash = "454349e422f05297191ead13e21d3db520e5abef52055e4964b82fb213f593a1";
        assert_eq!(role_id_row("r"), format!("role-ids/{hash}"));
    }
}
