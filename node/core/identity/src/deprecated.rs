//! Released names that have been replaced.

use conclave_barrier::Transaction;

use crate::{Error, Indexed, Table};

impl<T: Indexed> Table<T> {
    /// The record that a write request identifies by ID or name.
    #[deprecated = "use `select`"]
    pub fn meant(
        &self,
        tx: &mut Transaction,
        id: Option<&str>,
        name: Option<&str>,
    ) -> Result<Option<T>, Error> {
        self.select(tx, id, name)
    }
}
