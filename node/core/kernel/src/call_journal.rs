//! Records each call to a plugin before it starts, so that those with an unknown outcome can be listed.
//!
//! A call's row is deleted with the commit of its lease, or in a batch soon after the plugin has
//! responded. Any row that the leader does not know as running or finished has an unknown outcome.
//!
//! Built-in engines need no record: they store a credential's name or password before the call.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use conclave_barrier::{Barrier, CommitOutcome, NamespaceId, Transaction};
use conclave_ports::Ports;
use prost::Message;

use crate::operator::Operator;
use crate::transaction::{ATTEMPTS_MAX, ROWS_MAX};
use crate::{Error, ErrorCode, errors, rows};

/// A call to a plugin. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct CallRecord {
    /// The mount's path within its namespace.
    #[prost(string, tag = "1")]
    pub mount: String,
    /// The request's operation, or `periodic`.
    #[prost(string, tag = "2")]
    pub operation: String,
    /// The request's path, relative to the mount.
    #[prost(string, tag = "3")]
    pub path: String,
    /// When the call started, in cluster time.
    #[prost(uint64, tag = "4")]
    pub started_ms: u64,
}

impl CallRecord {
    /// Describes a call. A long path is truncated.
    pub fn new(mount: &str, operation: &str, path: &str, started_ms: u64) -> Self {
        let path = path[..path.floor_char_boundary(PATH_BYTES_MAX)].to_owned();
        Self { mount: mount.into(), operation: operation.into(), path, started_ms }
    }
}

/// The recorded calls of all namespaces. A row's name is `NAMESPACE-ID`, and IDs sort by time.
pub struct CallJournal {
    barrier: Arc<Barrier>,
    operator: Arc<dyn Operator>,
    ports: Ports,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    running: BTreeSet<String>,
    /// Calls with a known outcome, whose rows await deletion.
    finished: BTreeSet<String>,
    next_count: Duration,
}

/// A running call. If it is dropped while its row exists, its outcome is unknown.
#[must_use]
pub struct RecordedCall {
    name: String,
    state: Arc<Mutex<State>>,
}

/// A call whose outcome is unknown.
#[non_exhaustive]
pub struct UnknownCall {
    /// The namespace of its mount.
    pub namespace: NamespaceId,
    /// Identifies it to operators.
    pub id: String,
}

impl CallJournal {
    pub(crate) fn new(barrier: Arc<Barrier>, operator: Arc<dyn Operator>, ports: Ports) -> Self {
        Self { barrier, operator, ports, state: Arc::default() }
    }

    /// Commits the record of a call that is about to start. `None` on a full disk, where reads and
    /// removals must still work, and while a member runs a version without the journal.
    pub async fn begin(
        &self,
        namespace: NamespaceId,
        record: &CallRecord,
    ) -> Result<Option<RecordedCall>, Error> {
        self.commit(|tx| self.begin_in(tx, namespace, record)).await
    }

    /// Like [`Self::begin`], for a call that starts after `tx` is committed.
    pub(crate) fn begin_in(
        &self,
        tx: &mut Transaction,
        namespace: NamespaceId,
        record: &CallRecord,
    ) -> Result<Option<RecordedCall>, Error> {
        if self.barrier.ledger().is_full() || self.operator.feature_level() < FEATURE_LEVEL {
            return Ok(None);
        }
        let random: [u8; 6] = self.ports.random();
        let name =
            name_of(namespace, &format!("{:012x}{}", record.started_ms, hex::encode(random)));
        rows::write(tx, &rows::outside_calls(&[&name]), record)?;
        lock(&self.state).running.insert(name.clone());
        Ok(Some(RecordedCall { name, state: self.state.clone() }))
    }

    /// The calls with an unknown outcome, by namespace and then by time, and a transaction that has
    /// their rows. Only the leader knows them.
    pub fn unknown(&self) -> Result<(Vec<UnknownCall>, Transaction), Error> {
        // A call leaves the sets after its row is deleted, so the view is taken under their lock.
        let (known, mut tx) = {
            let state = lock(&self.state);
            (&state.running | &state.finished, self.transaction())
        };
        let listed = tx.list(&rows::outside_calls(&[]), None, 4 * UNKNOWN_MAX);
        let names = listed.map_err(errors::from_barrier)?.names;
        let unknown = names.iter().filter(|name| !known.contains(*name)).filter_map(|name| {
            let (namespace, id) = name.split_once('-')?;
            let namespace = NamespaceId(hex::decode(namespace).ok()?.try_into().ok()?);
            Some(UnknownCall { namespace, id: id.to_owned() })
        });
        Ok((unknown.collect(), tx))
    }

    /// Deletes the rows of finished calls, enforces the limit, and publishes the gauge.
    pub(crate) async fn tend(&self) -> Result<(), Error> {
        self.flush().await?;
        let now = self.ports.clock.monotonic();
        if now < lock(&self.state).next_count {
            return Ok(());
        }
        let unknown = self.unknown()?.0;
        let count = u32::try_from(unknown.len()).unwrap_or(u32::MAX);
        metrics::gauge!("conclave_outside_calls_unknown").set(count);
        let excess = excess(unknown);
        if excess.is_empty() {
            lock(&self.state).next_count = now + COUNT_INTERVAL;
            return Ok(());
        }
        tracing::warn!(
            dropped = excess.len(),
            "too many calls have an unknown outcome to list all"
        );
        self.commit(|tx| excess.iter().try_for_each(|call| call.dismiss(tx))).await
    }

    /// Deletes the rows of finished calls.
    pub(crate) async fn flush(&self) -> Result<(), Error> {
        let finished: Vec<_> = lock(&self.state).finished.iter().cloned().collect();
        for names in finished.chunks(ROWS_MAX) {
            self.commit(|tx| names.iter().try_for_each(|name| delete(tx, name))).await?;
            lock(&self.state).finished.retain(|name| names.binary_search(name).is_err());
        }
        Ok(())
    }

    /// Commits writes that depend on no read, and so need no read barrier.
    async fn commit<T>(
        &self,
        change: impl Fn(&mut Transaction) -> Result<T, Error>,
    ) -> Result<T, Error> {
        for _ in 0..ATTEMPTS_MAX {
            let mut tx = self.transaction();
            let value = change(&mut tx)?;
            if let CommitOutcome::Applied { .. } =
                Box::pin(tx.commit(None)).await.map_err(errors::from_barrier)?
            {
                return Ok(value);
            }
        }
        Err(errors::lost_too_many_races())
    }

    fn transaction(&self) -> Transaction {
        self.barrier.transaction(self.barrier.ledger().view())
    }
}

/// A batch of the calls beyond the limit: each is the oldest of the namespace that has the most.
fn excess(unknown: Vec<UnknownCall>) -> Vec<UnknownCall> {
    let count = unknown.len().saturating_sub(UNKNOWN_MAX).min(ROWS_MAX);
    let mut namespaces = BTreeMap::<_, Vec<_>>::new();
    for call in unknown.into_iter().rev() {
        namespaces.entry(call.namespace).or_default().push(call);
    }
    (0..count).filter_map(|_| namespaces.values_mut().max_by_key(|it| it.len())?.pop()).collect()
}

impl RecordedCall {
    /// Notes that the outcome of `call` is known.
    pub fn finish(call: Option<Self>) {
        if let Some(call) = call {
            lock(&call.state).finished.insert(call.name.clone());
        }
    }

    /// Ends a call that failed, and returns the error for the client. The record stays after
    /// `OutcomeUnknown`, which gets Vault's status for a plugin that did not respond, and after a
    /// plugin's own error about a lost reply.
    pub fn fail(call: Option<Self>, mut error: Error) -> Error {
        if error.code == ErrorCode::OutcomeUnknown {
            error.code = ErrorCode::Internal;
        } else if !reports_lost_reply(&error.message) {
            Self::finish(call);
            return error;
        }
        if call.is_some() {
            error
                .message
                .push_str("; the call may have taken effect: see `conclave lease unknown`");
        }
        error
    }

    /// Deletes the record in the transaction that stores the call's result.
    pub(crate) fn finish_in(call: Option<&Self>, tx: &mut Transaction) -> Result<(), Error> {
        call.map_or(Ok(()), |call| delete(tx, &call.name))
    }
}

impl Drop for RecordedCall {
    fn drop(&mut self) {
        lock(&self.state).running.remove(&self.name);
    }
}

impl UnknownCall {
    /// Reads its record.
    pub fn load(&self, tx: &mut Transaction) -> Result<Option<CallRecord>, Error> {
        rows::read(tx, &rows::outside_calls(&[&name_of(self.namespace, &self.id)]))
    }

    /// Deletes its record.
    pub fn dismiss(&self, tx: &mut Transaction) -> Result<(), Error> {
        delete(tx, &name_of(self.namespace, &self.id))
    }
}

/// Whether a plugin's connection broke or timed out. The protocol carries only an error's text.
/// Listing every error would let an outage or bad input displace the calls that need attention.
fn reports_lost_reply(message: &str) -> bool {
    let lowercase = message.to_ascii_lowercase();
    message.split(|it: char| !it.is_ascii_alphanumeric()).any(|word| word == "EOF")
        || LOST_REPLY_TEXTS.iter().any(|text| lowercase.contains(text))
}

fn name_of(namespace: NamespaceId, id: &str) -> String {
    format!("{}-{id}", hex::encode(namespace.0))
}

fn delete(tx: &mut Transaction, name: &str) -> Result<(), Error> {
    tx.delete(&rows::outside_calls(&[name])).map_err(errors::from_barrier)
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

/// How Go's standard library, common drivers and HTTP proxies describe a lost reply.
const LOST_REPLY_TEXTS: &[&str] = &[
    "bad connection",
    "bad gateway",
    "broken pipe",
    "channel closed",
    "closed network connection",
    "conn closed",
    "connection closed",
    "connection lost",
    "connection reset",
    "context canceled",
    "deadline exceeded",
    "gateway timeout",
    "invalid connection",
    "read tcp",
    "read udp",
    "read unix",
    "timed out",
    "timeout awaiting",
    "timeout exceeded",
    "transport is closing",
    "write tcp",
];

const FEATURE_LEVEL: u32 = 6;
const UNKNOWN_MAX: usize = 5000;
const PATH_BYTES_MAX: usize = 512;
const COUNT_INTERVAL: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_layout() {
        let record = CallRecord::new("m", "o", "p", 4);
        assert_eq!(hex::encode(record.encode_to_vec()), "0a016d12016f1a01702004");
        assert_eq!(name_of(NamespaceId([1; 16]), "id"), "01".repeat(16) + "-id");
    }
}
