//! Chooses the queued bulk revocation that advances next.
//!
//! Namespaces alternate, and so do the revocations of one namespace. A tenant that revokes a million
//! leases therefore delays another tenant's token revocation by one log entry at a time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use conclave_barrier::{NamespaceId, ScanCursor, Transaction};

use super::token_index;
use crate::expiration::{LeaseId, RevocationRecord};
use crate::{Error, errors, rows};

/// The most queued revocations that one step scans. A mass expiry of tokens can queue millions.
const SCANNED_MAX: usize = 128;

/// How many levels of a token tree are searched for a lease that identifies its namespace.
const DEPTH_MAX: usize = 8;

/// The revocations that scans have found so far, by row name, in round-robin order.
#[derive(Default)]
pub(super) struct BulkOrder {
    cursor: Option<ScanCursor>,
    known: BTreeSet<String>,
    queues: BTreeMap<NamespaceId, VecDeque<String>>,
    /// The keys of `queues`, from the one that has waited longest.
    namespaces: VecDeque<NamespaceId>,
}

impl BulkOrder {
    /// Picks the namespace that has waited longest, and returns the row name of its revocation that
    /// has waited longest.
    pub(super) fn next(&mut self, tx: &mut Transaction) -> Result<Option<String>, Error> {
        let mut has_restarted = false;
        loop {
            has_restarted |= self.cursor.is_none();
            self.scan(tx)?;
            let next = self.rotate(tx)?;
            if next.is_some() || (has_restarted && self.cursor.is_none()) {
                return Ok(next);
            }
        }
    }

    fn scan(&mut self, tx: &mut Transaction) -> Result<(), Error> {
        let page = tx.scan_page(&rows::lease_endings(), self.cursor.as_ref(), SCANNED_MAX);
        let (names, cursor) = page.map_err(errors::from_barrier)?;
        self.cursor = cursor;
        for name in names.into_iter().filter(|name| self.known.insert(name.clone())) {
            // An unreadable row is reported later, when its revocation runs.
            let namespace = namespace_of(tx, &name).ok().flatten().unwrap_or(NamespaceId::ROOT);
            if !self.queues.contains_key(&namespace) {
                self.namespaces.push_front(namespace);
            }
            self.queues.entry(namespace).or_default().push_back(name);
        }
        Ok(())
    }

    /// Drops finished revocations, and moves the next one and its namespace to the back.
    pub(super) fn rotate(&mut self, tx: &mut Transaction) -> Result<Option<String>, Error> {
        while let Some(&namespace) = self.namespaces.front() {
            let queue = self.queues.entry(namespace).or_default();
            // Check the one that ran last too, so that finished ones do not pile up.
            if let Some(last) = queue.back()
                && !is_queued(tx, last)?
            {
                self.known.remove(last);
                queue.pop_back();
            }
            while let Some(name) = queue.front().cloned() {
                if is_queued(tx, &name)? {
                    queue.rotate_left(1);
                    self.namespaces.rotate_left(1);
                    return Ok(Some(name));
                }
                queue.pop_front();
                self.known.remove(&name);
            }
            self.queues.remove(&namespace);
            self.namespaces.pop_front();
        }
        Ok(None)
    }
}

/// Each step of a bulk revocation depends on its queue row, because a restore can undo the request.
pub(super) fn is_queued(tx: &mut Transaction, name: &str) -> Result<bool, Error> {
    Ok(tx.revision_of(&rows::lease_ending(name)).map_err(errors::from_barrier)? > 0)
}

fn namespace_of(tx: &mut Transaction, name: &str) -> Result<Option<NamespaceId>, Error> {
    let record: RevocationRecord = rows::read(tx, &rows::lease_ending(name))?.unwrap_or_default();
    let Ok(mut token) = <[u8; 32]>::try_from(record.token.as_slice()) else {
        return Ok(LeaseId::namespace_of_prefix(&record.path));
    };
    // The token's record is already deleted, so take the namespace from one of its leases.
    for _ in 0..DEPTH_MAX {
        let held = token_index::held(tx, &token, 2)?;
        match (held.leases.first(), held.tokens.first()) {
            (None, Some(child)) => token = *child,
            (lease, _) => return Ok(lease.map(LeaseId::namespace)),
        }
    }
    Ok(None)
}
