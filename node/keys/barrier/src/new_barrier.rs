//! Cluster initialization: generates the first keys and commits them in one log entry.
//!
//! The *ledger* is the replicated map that stores the ciphertext. The *seal record* holds the
//! wrapped root key, and the *keyring* holds all other keys.

use std::sync::Arc;

use conclave_ports::Ports;

use crate::aead::RecordKind;
use crate::barrier::Barrier;
use crate::error::BarrierError;
use crate::keyring;
use crate::ledger::{Committed, Condition, Ledger, Write};
use crate::records::keyring::KeyringRow;
use crate::seal_record::{self, NewRecipient, Recipient, RootKey, seal_record, wrap_root_key};
use crate::system_rows;
use crate::transaction::Transaction;

/// The keys of a cluster that is being initialized. Nothing is stored before [`Self::commit`].
pub struct NewBarrier {
    barrier: Arc<Barrier>,
    seal_row: Write,
    keyring: KeyringRow,
}

impl NewBarrier {
    /// Generates the keys of a new cluster, and wraps the root key for each *recipient*, a seal
    /// that can then unseal the cluster.
    ///
    /// # Errors
    /// `AlreadyInitialized` if a seal record exists, `Ledger` if reading it fails.
    ///
    /// # Panics
    /// If there is no recipient, because the root key would be lost.
    pub fn make(
        ledger: Arc<dyn Ledger>,
        ports: Ports,
        cluster_id: [u8; 16],
        cluster_name: &str,
        recipients: Vec<NewRecipient>,
    ) -> Result<Self, BarrierError> {
        let root_key = RootKey::make(&*ports.rng);
        let wrap = |new| wrap_root_key(&root_key, &cluster_id, new, ports.random::<12>());
        let recipients = recipients.iter().map(wrap).collect();
        Self::with_root_key(ledger, ports, cluster_id, cluster_name, root_key, recipients)
    }

    /// Like [`Self::make`], with a root key that the caller generated. **The recipients must wrap
    /// that key.**
    ///
    /// # Errors
    /// As [`Self::make`].
    pub fn with_root_key(
        ledger: Arc<dyn Ledger>,
        ports: Ports,
        cluster_id: [u8; 16],
        cluster_name: &str,
        root_key: RootKey,
        recipients: Vec<Recipient>,
    ) -> Result<Self, BarrierError> {
        assert!(!recipients.is_empty(), "a root key needs at least one recipient");
        let view = ledger.view();
        if seal_record(&*view)?.is_some() {
            return Err(BarrierError::AlreadyInitialized);
        }
        let seal_row = seal_record::encode(&cluster_id, cluster_name, recipients);
        let keyring = keyring::make_keyring(&ports, view.stamped_ms(), view.epoch());
        let read = (&keyring, 0, view.epoch());
        drop(view);
        let barrier = Barrier::with_keyring(ledger, ports, cluster_id, root_key, read)?;
        let seal_row = Write { key: system_rows::seal(), value: Some(seal_row) };
        Ok(Self { barrier: Arc::new(barrier), seal_row, keyring })
    }

    /// The barrier with the uncommitted keys.
    pub fn barrier(&self) -> &Arc<Barrier> {
        &self.barrier
    }

    /// Sets the installation time of the first data key. An empty ledger has no timestamp to use.
    pub fn begins_at(&mut self, now_ms: u64) {
        self.keyring.data_keys.iter_mut().for_each(|key| key.installed_ms = now_ms);
    }

    /// Starts the transaction that writes the cluster's initial rows.
    pub fn transaction(&self) -> Transaction {
        self.barrier.transaction(self.barrier.ledger.view())
    }

    /// Atomically writes the seal record, the keyring and the rows of `first`, provided that the
    /// ledger is empty.
    ///
    /// # Errors
    /// `AlreadyInitialized` if it is not empty, `Ledger` if the commit fails. After
    /// `OutcomeUnknown`, the cluster may or may not have these keys.
    pub async fn commit(self, first: Transaction) -> Result<Arc<Barrier>, BarrierError> {
        let Self { barrier, seal_row, keyring: row } = self;
        let row = keyring::encode(&row);
        let (keyring, root) = barrier.current_keys();
        let row = barrier.system_write(&root, system_rows::keyring(), RecordKind::Keyring, &row);
        let messages = first.messages(None);
        let mut batch = first.into_batch(&keyring, None);
        batch.conditions.extend([
            Condition::Key { key: system_rows::seal(), revision: 0 },
            Condition::Key { key: system_rows::keyring(), revision: 0 },
            Condition::Children { directory: Vec::new(), revision: 0 },
        ]);
        batch.writes.extend([seal_row, row]);
        if messages > 0 {
            batch.writes.push(barrier.count_write(&root, keyring.term, messages));
        }
        drop(keyring);
        match barrier.ledger.commit(batch).await? {
            Committed::Applied { .. } => barrier.refresh_keys(&*barrier.ledger.view())?,
            _ => return Err(BarrierError::AlreadyInitialized),
        }
        Ok(barrier)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::testing::{CLUSTER_ID, MemoryLedger, block_on, path, ports, static_recipient};

    fn new_barrier(ledger: &Arc<MemoryLedger>) -> NewBarrier {
        let recipients = vec![static_recipient(9)];
        NewBarrier::make(ledger.port(), ports(42), CLUSTER_ID, "test", recipients).unwrap()
    }

    #[test]
    fn initialization_writes_keys_and_initial_rows_in_one_entry() {
        let ledger = MemoryLedger::new();
        let new = new_barrier(&ledger);
        let mut first = new.transaction();
        first.put(&path("a"), Bytes::from_static(b"value")).unwrap();
        let barrier = block_on(new.commit(first)).unwrap();
        let log = ledger.log();
        assert_eq!(log.len(), 1);
        assert_eq!(log[0].writes.len(), 4, "seal record, keyring, message count and the row");
        let mut tx = barrier.transaction(ledger.view());
        assert_eq!(tx.get(&path("a")).unwrap().unwrap().value.as_ref(), b"value");
        tx.put(&path("b"), Bytes::new()).unwrap();
        block_on(tx.commit(None)).unwrap();
    }

    #[test]
    fn uncommitted_keys_are_not_stored() {
        let ledger = MemoryLedger::new();
        drop(new_barrier(&ledger));
        assert!(ledger.log().is_empty());
        let new = new_barrier(&ledger);
        let first = new.transaction();
        block_on(new.commit(first)).unwrap();
    }
}
