//! Finds aliases by name.
//!
//! The index key is trimmed and lower-cased, so `"alice"` and `"alice "` collide. A lookup ignores
//! only letter case. A colliding name is refused instead of becoming a second entity: a directory
//! server may accept both names for one account, which could then bypass its MFA.

use conclave_barrier::Transaction;
use conclave_mount::login_name;

use crate::Error;
use crate::record::AliasRecord;
use crate::table::{Table, alias_key};

impl Table<AliasRecord> {
    /// The alias with this name, ignoring only letter case.
    pub fn named(
        &self,
        tx: &mut Transaction,
        accessor: &str,
        name: &str,
    ) -> Result<Option<AliasRecord>, Error> {
        let found = self.find(tx, &alias_key(accessor, name))?;
        Ok(found.filter(|alias| login_name::is_same(&alias.name, name)))
    }

    /// Like [`Self::named`], but fails if a different name has the same index key.
    pub fn named_or_free(
        &self,
        tx: &mut Transaction,
        accessor: &str,
        name: &str,
    ) -> Result<Option<AliasRecord>, Error> {
        match self.find(tx, &alias_key(accessor, name))? {
            Some(alias) if !login_name::is_same(&alias.name, name) => Err(Error::invalid(format!(
                "the name {name:?} differs from an existing {} only in surrounding whitespace or \
                 a look-alike character; correct one of them",
                self.what()
            ))),
            found => Ok(found),
        }
    }
}

/// Rejects an ambiguous name for an alias that a login would create. It would take the index key of
/// another user who has not logged in yet.
pub fn check_new(name: &str) -> Result<(), Error> {
    if !login_name::is_ambiguous(name) {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "the name {name:?} has surrounding whitespace or a look-alike character; correct it, or \
         create its entity alias first"
    )))
}
