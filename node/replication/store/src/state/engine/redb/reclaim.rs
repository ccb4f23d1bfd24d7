//! Returns unused space to the file system, in small steps and without waiting for more writes.
//!
//! The value log is compacted as it is by writes. The tree reuses its free pages, but its file
//! rarely shrinks, and redb's own compaction excludes all readers. So a sparse tree is *repacked*:
//! copied to a new file, which then replaces it.

use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use super::super::super::overlay::successor;
use super::tree::Tree;
use super::{BATCH_BYTES, Compaction, EngineError, FILE, Pairs, RedbEngine, Writer, failure};
use super::{UNSYNCED_BYTES_MAX, value_log};

/// A copy of the tree in progress. Invariant: it equals the tree below `next`, and is empty above.
pub(super) struct Repack {
    copy: Tree,
    next: Vec<u8>,
    /// The estimated size of the copy when it was started.
    estimate: u64,
}

impl Repack {
    /// Repeats a commit of the tree in the part that is already copied.
    pub(super) fn write(&self, pairs: &Pairs) -> Result<(), EngineError> {
        let copied = pairs.iter().take_while(|(key, _)| **key < self.next);
        let copied = copied.map(|(key, stored)| (key.clone(), stored.clone()));
        self.copy.write(&copied.collect()).map(drop)
    }
}

impl RedbEngine {
    /// Runs a step of compacting the value log. Returns false if there was nothing to do.
    pub(super) fn reclaim_values(
        &self,
        writer: &mut Writer,
        room_bytes: u64,
        is_short: bool,
    ) -> Result<bool, EngineError> {
        // Moved values exist twice until the compaction ends.
        writer.compaction.take_if(|running| self.values.live_in(&running.segments) > room_bytes);
        if writer.compaction.is_none() {
            self.values.close_if_large().map_err(failure)?;
            let live_percent = if is_short { LIVE_PERCENT_SHORT } else { value_log::LIVE_PERCENT };
            let segments =
                self.values.select(self.tolerated_bytes()?, live_percent, room_bytes / 2);
            if segments.is_empty() {
                return Ok(false);
            }
            // The selection is exact only if no buffered value is missing from the live sizes.
            if !self.buffered().is_empty() {
                return self.commit(writer).map(|()| true);
            }
            writer.compaction = Some(Compaction { segments, next: Vec::new() });
        }
        if self.compact(writer, BATCH_BYTES)? || self.is_buffer_full(writer) || is_short {
            self.commit(writer)?;
            self.values.remove_dead().map_err(failure)?;
        }
        Ok(true)
    }

    /// Runs a step of repacking the tree. Returns false if there was nothing to do.
    pub(super) fn reclaim_tree(
        &self,
        writer: &mut Writer,
        live_bytes: u64,
        room_bytes: u64,
    ) -> Result<bool, EngineError> {
        let tree = self.tree();
        let value_bytes: u64 = self.values.live_bytes().iter().sum();
        let estimate = live_bytes.saturating_sub(value_bytes)
            + value_bytes / POINTER_SHARE
            + tree.pair_count()? * PAIR_BYTES
            + TREE_BYTES_MIN;
        let Some(mut repack) = writer.repack.take() else {
            let packed_bytes = estimate * writer.estimate_factor.max(1);
            let file_bytes = tree.file.allocated_bytes().map_err(failure)?;
            if file_bytes > 2 * packed_bytes && packed_bytes < room_bytes {
                let file = Tree::open_file(&self.directory.join(COPY_FILE))?;
                let copy = Tree::open(file, self.cache_bytes, false)?;
                writer.repack = Some(Repack { copy, next: Vec::new(), estimate });
            }
            return Ok(writer.repack.is_some());
        };
        if room_bytes == 0 {
            return remove_copy(&self.directory).map(|()| false);
        }
        let pairs = tree.range(&repack.next, None, REPACK_PAIRS)?;
        if let Some(last) = pairs.keys().next_back() {
            repack.next = successor(last).into();
        }
        repack.copy.write(&pairs)?;
        repack.copy.file.sync_above(UNSYNCED_BYTES_MAX).map_err(failure)?;
        if pairs.len() == REPACK_PAIRS {
            writer.repack = Some(repack);
        } else if tree.file.is_damaged() {
            return Err(failure("the tree is corrupt"));
        } else {
            let packed_bytes = repack.copy.file.allocated_bytes().map_err(failure)?;
            writer.estimate_factor = packed_bytes.div_ceil(estimate.max(repack.estimate));
            fs::rename(self.directory.join(COPY_FILE), self.directory.join(FILE))
                .map_err(failure)?;
            *self.tree.write().expect("the lock is not poisoned") = Arc::new(repack.copy);
        }
        Ok(true)
    }
}

/// Deletes an unfinished copy of the tree.
pub(super) fn remove_copy(directory: &Path) -> Result<(), EngineError> {
    match fs::remove_file(directory.join(COPY_FILE)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failure(error)),
        _ => Ok(()),
    }
}

const COPY_FILE: &str = "pairs.tmp";
/// While space is short, the value log is compacted once less than this much of it is live.
const LIVE_PERCENT_SHORT: u64 = 80;
/// The keys and pointers of large values take about their size divided by this.
const POINTER_SHARE: u64 = 16;
/// The tree's overhead per pair, with a margin.
const PAIR_BYTES: u64 = 32;
/// Allows for the pages that recent commits have replaced.
const TREE_BYTES_MIN: u64 = 4 << 20;
/// Pairs copied per step.
const REPACK_PAIRS: usize = 4_096;
