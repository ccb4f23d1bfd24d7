//! Applies a log entry to the state machine.
//!
//! A command is applied in this order:
//!
//! 1. Advance the cluster time, abort a stalled restore of a backup, and expire idempotency
//!    sessions.
//! 2. Check the request ID for a retry, then check the *conditions*: the revisions that rows and
//!    directories must still have.
//! 3. Apply the session change and the writes.
//! 4. Store the request's result for retries.
//!
//! Nothing here reads a clock or a random source, so every replica computes the same outcome and
//! state hash. An entry that this version does not fully understand stops the node.
//!
//! The *cluster time* is the clock that the leader stamps into log entries.

use bytes::Bytes;
use prost::Message;

use super::changes::{Changes, Finished};
use super::cluster::{ClusterStep, Effect, Replacement};
use super::key;
use super::limits::validate;
use super::record::SNAPSHOT_FORMAT;
use super::restore::ActiveRestore;
use super::revision_cache::RevisionCache;
use super::shared::{ApplyState, Position, Shared};
use super::types::{Outcome, StateError};
use super::undo::Undo;
use super::{history, session, tree};
use crate::v1::cluster_change::Kind as ClusterKind;
use crate::v1::entry::Payload;
use crate::v1::{Command, Entry, LogId, StoredMembership};

impl Shared {
    pub(crate) fn apply(&self, entry: &Entry) -> Result<Outcome, StateError> {
        let mut apply_state = self.apply_lock();
        self.make_room()?;
        let id = self.next_id(entry)?;
        let unknown = |what: &str| StateError::Unknown { index: id.index, what: what.into() };
        match &entry.payload {
            None => Err(unknown("its kind is unknown")),
            Some(Payload::Blank(_)) => {
                self.advance(id, None);
                Ok(Outcome::Nothing)
            }
            Some(Payload::Membership(membership)) => {
                let membership = Some(membership.clone());
                self.advance(id, Some(StoredMembership { log_id: Some(id), membership }));
                Ok(Outcome::Nothing)
            }
            Some(Payload::Command(_)) if id.index == 0 => {
                Err(unknown("revision 0 is reserved for absent rows"))
            }
            Some(Payload::Command(bytes)) => {
                let command = decode(bytes).map_err(|what| unknown(&what))?;
                if restores_later_format(&command) {
                    return Err(unknown("it restores a backup of a later format"));
                }
                self.apply_command(&mut apply_state, id, &command, bytes.len())
            }
        }
    }

    /// Applies backpressure: when the buffer of unflushed changes (the overlay) or of old record
    /// versions (the undo buffer) is full, moves some of it to the storage engine. The work is
    /// proportional to what entries add.
    fn make_room(&self) -> Result<(), StateError> {
        let (is_active_full, is_full, must_spill) = {
            let memory = self.read();
            let is_full = memory.overlay.bytes() >= self.config.overlay_bytes_max;
            (memory.overlay.is_active_full(), is_full, memory.undo.must_spill())
        };
        if is_active_full {
            self.write().freeze();
        }
        if is_full {
            self.flush_inline()?;
        }
        if must_spill {
            self.spill_inline()?;
        }
        Ok(())
    }

    /// Returns the entry's ID if it follows the last applied entry. The first may have any index.
    fn next_id(&self, entry: &Entry) -> Result<LogId, StateError> {
        let unknown = |index, what: String| StateError::Unknown { index, what };
        let id = entry.id.ok_or_else(|| unknown(0, "it has no log id".into()))?;
        match self.read().position.log_id.map(|last| last.index) {
            Some(last) if last.checked_add(1) != Some(id.index) => {
                Err(unknown(id.index, format!("entry {last} was applied last")))
            }
            _ => Ok(id),
        }
    }

    fn apply_command(
        &self,
        apply_state: &mut ApplyState,
        id: LogId,
        command: &Command,
        bytes: usize,
    ) -> Result<Outcome, StateError> {
        let (now_ms, hash, count, restore, scrubbed) = {
            let memory = self.read();
            let position = &memory.position;
            let now_ms = position.stamped_ms.max(command.stamped_ms);
            let restore = position.restore.clone().filter(|restore| !restore.has_timed_out(now_ms));
            let scrubbed = memory.scrub.as_ref().map(|round| round.cursor.clone());
            (now_ms, position.hash, position.record_count, restore, scrubbed)
        };
        let mut changes = Changes::new(self, id.index);
        let mut next_expiry_ms = session::sweep(&mut changes, apply_state.next_expiry_ms, now_ms)?;
        let mut effect = if validate(command, bytes).is_err() {
            Effect::only(Outcome::ConditionFailed, restore)
        } else if let Some(change) = &command.cluster {
            let changes = &mut changes;
            ClusterStep { shared: self, changes, id, now_ms, restore }.run(change)?
        } else {
            let revisions = &mut apply_state.revisions;
            let outcome = execute(&mut changes, revisions, command, now_ms)?;
            let writes_core = command.writes.iter().any(key::may_write_core);
            Effect { writes_core, ..Effect::only(outcome, restore) }
        };
        if command.session.is_some() || effect.replacement.is_some() {
            next_expiry_ms = 0;
        }
        let outcome = effect.outcome.clone();
        match effect.replacement.take() {
            Some(replacement) => {
                apply_state.revisions = RevisionCache::default();
                self.install_replacement(id, now_ms, replacement, &effect);
            }
            None => {
                let revisions = &mut apply_state.revisions;
                let finished = changes.finish(revisions, hash, count, scrubbed.as_ref());
                self.install(id, now_ms, finished, effect);
            }
        }
        apply_state.next_expiry_ms = next_expiry_ms;
        Ok(outcome)
    }

    /// Makes an entry's changes visible atomically.
    fn install(&self, id: LogId, stamped_ms: u64, finished: Finished, effect: Effect) {
        let generation =
            |restore: &ActiveRestore| restore.as_ref().map(|restore| restore.generation());
        let before = generation(&self.read().position.restore);
        let aborted = before.filter(|before| generation(&effect.restore) != Some(*before));
        // Block flushes. A flush must not delete an aborted restore's records before it has written
        // metadata that no longer refers to them.
        let _flusher = aborted.map(|_| self.flush_lock());
        let mut memory = self.write();
        if let Some(generation) = aborted {
            memory.staging.remove(&generation);
            memory.garbage = true;
        }
        let changed = finished.changed.iter();
        let replaced = changed.filter_map(|(key, change)| Some((key, change.before.as_ref()?)));
        if memory.undo.keep(id.index, replaced) {
            memory.garbage = true;
        }
        for (key, change) in finished.changed {
            memory.put(key, change.before.as_ref(), change.after);
        }
        memory.position.log_id = Some(id);
        memory.position.stamped_ms = stamped_ms;
        memory.position.hash = finished.hash;
        memory.position.record_count = finished.count;
        memory.position.restore = effect.restore;
        if effect.writes_core {
            memory.core_revision = id.index;
        }
        if let Some(round) = &mut memory.scrub {
            round.sum.plus(&finished.scrub_delta);
        }
        if let Some(epoch) = effect.epoch {
            memory.position.epoch = epoch;
        }
        memory.unflushed = true;
        memory.record_checkpoint();
    }

    /// Atomically makes a restored backup the live state. Its records are already in the storage
    /// engine, under their own key prefix (generation). The next flush writes its metadata, and
    /// only then deletes the old generation.
    fn install_replacement(
        &self,
        id: LogId,
        stamped_ms: u64,
        replacement: Replacement,
        effect: &Effect,
    ) {
        let Replacement { generation, hash, count, live_bytes, epochs } = replacement;
        let _flusher = self.flush_lock();
        let mut memory = self.write();
        let position = Position {
            log_id: Some(id),
            membership: memory.position.membership.take(),
            stamped_ms,
            hash,
            record_count: count,
            live_bytes,
            epoch: effect.epoch.unwrap_or_default(),
            restore: None,
        };
        memory.replace(generation, position, Undo::new(self.config.undo_bytes_max));
        memory.put(key::epoch(), None, Some(epochs));
        memory.unflushed = true;
        memory.record_checkpoint();
    }

    /// Advances past an entry that changes no record.
    fn advance(&self, id: LogId, membership: Option<StoredMembership>) {
        let mut memory = self.write();
        memory.position.log_id = Some(id);
        if membership.is_some() {
            memory.position.membership = membership;
        }
        memory.unflushed = true;
        memory.record_checkpoint();
    }
}

/// Whether the command starts restoring a backup of a newer format. A newer replica would accept
/// it, so rejecting it here would make the replicas diverge.
fn restores_later_format(command: &Command) -> bool {
    let kind = command.cluster.as_ref().and_then(|change| change.kind.as_ref());
    let Some(ClusterKind::RestoreBegin(begin)) = kind else { return false };
    begin.header.as_ref().is_some_and(|header| header.format > SNAPSHOT_FORMAT)
}

fn execute(
    changes: &mut Changes<'_>,
    revisions: &mut RevisionCache,
    command: &Command,
    now_ms: u64,
) -> Result<Outcome, StateError> {
    if let Some(request) = &command.request_id
        && let Some(outcome) = session::admit(changes, request, now_ms)?
    {
        return Ok(outcome);
    }
    for condition in &command.conditions {
        if !tree::holds(changes, revisions, condition)? {
            return Ok(Outcome::ConditionFailed);
        }
    }
    if let Some(change) = &command.session
        && let Some(outcome) = session::change(changes, change, now_ms)?
    {
        return Ok(outcome);
    }
    tree::write(changes, &command.writes)?;
    if !command.event.is_empty() {
        history::append(changes, &command.event)?;
    }
    if let Some(request) = &command.request_id {
        session::store_result(changes, request)?;
    }
    Ok(Outcome::Applied { revision: changes.revision() })
}

/// Decodes a command and rejects unknown fields. The decoder skips such fields, so they show as a
/// re-encoded length that is shorter than the input.
fn decode(bytes: &Bytes) -> Result<Command, String> {
    let command = Command::decode(bytes.clone()).map_err(|error| error.to_string())?;
    if command.encoded_len() != bytes.len() {
        return Err("it has unknown fields".into());
    }
    Ok(command)
}
