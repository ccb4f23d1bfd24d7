//! Sorting, pagination and caching of a directory's decrypted names.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use crate::path::NamespaceId;

/// The size limit of the listing cache. It is lower in unit tests, which then need fewer rows.
const LISTING_BYTES_MAX: usize = if cfg!(test) { 4 << 20 } else { 64 << 20 };
/// One directory may fill half of the cache. For a larger one, the cache keeps only a consecutive
/// range of names (a *window*).
pub(crate) const DIRECTORY_BYTES_MAX: usize = LISTING_BYTES_MAX / 2;
/// The memory that a name takes beyond its bytes: the `String` and its allocation.
const NAME_OVERHEAD_BYTES: usize = 40;

/// One page of a directory's children.
#[derive(Debug, Default)]
pub struct Names {
    /// The names; a directory's ends in `/`. Sorted if they come from `list`, but not from `scan`.
    pub names: Vec<String>,
    /// Whether more names follow.
    pub more: bool,
}

/// The memory that a name takes in the cache.
fn name_bytes(name: &str) -> usize {
    name.len() + NAME_OVERHEAD_BYTES
}

/// Selects the `limit` smallest names after `after`, holding only that many in memory.
pub(crate) struct Selection<'a> {
    after: Option<&'a str>,
    limit: usize,
    /// A set, because a name can occur under both the old and new key while paths are re-encrypted.
    smallest: BTreeSet<String>,
    more: bool,
}

impl<'a> Selection<'a> {
    pub(crate) fn new(after: Option<&'a str>, limit: usize) -> Self {
        Self { after, limit, smallest: BTreeSet::new(), more: false }
    }

    /// Adds a name if it is among the smallest so far.
    pub(crate) fn push(&mut self, name: &str) {
        if self.after.is_some_and(|after| name <= after) {
            return;
        }
        if self.is_full_below(name) {
            self.more = true;
            return;
        }
        self.smallest.insert(name.to_owned());
        if self.smallest.len() > self.limit {
            self.smallest.pop_last();
            self.more = true;
        }
    }

    /// Whether the selection is full of names that sort at or before `name`.
    pub(crate) fn is_full_below(&self, name: &str) -> bool {
        self.smallest.len() >= self.limit
            && self.smallest.last().is_none_or(|largest| name >= largest.as_str())
    }

    /// Adds names that arrive in ascending order, and stops once no later one can be selected.
    pub(crate) fn push_sorted<'n>(&mut self, names: impl Iterator<Item = &'n str>) {
        for name in names {
            self.push(name);
            if self.more && self.is_full_below(name) {
                return;
            }
        }
    }

    pub(crate) fn finish(self) -> Names {
        Names { names: self.smallest.into_iter().collect(), more: self.more }
    }
}

/// The sorted names of a directory, or a window of consecutive ones.
///
/// Storage orders names by ciphertext, so finding any page means decrypting all of them. A window
/// shares that cost among the pages that follow.
#[derive(Default)]
pub(crate) struct Listing {
    /// Names up to and including this one are left out.
    after: Option<String>,
    /// Names from this one on are left out.
    end: Option<String>,
    names: Vec<String>,
    bytes: usize,
}

impl Listing {
    /// Sorts `all`. If the names exceed the size limit, keeps a window of at least `needed` names
    /// that follow `after`.
    pub(crate) fn collect<E>(
        all: impl Iterator<Item = Result<String, E>>,
        after: Option<&str>,
        needed: usize,
    ) -> Result<Self, E> {
        let mut listing = Self::default();
        for name in all {
            let name = name?;
            if listing.after.as_ref().is_some_and(|after| name <= *after)
                || listing.end.as_ref().is_some_and(|end| name >= *end)
            {
                continue;
            }
            listing.bytes += name_bytes(&name);
            listing.names.push(name);
            if listing.bytes > DIRECTORY_BYTES_MAX && listing.names.len() / 2 > needed {
                listing.narrow(after, needed);
            }
        }
        listing.names.sort_unstable();
        Ok(listing)
    }

    /// Whether the window has the `needed` names that follow `after`, or reaches the directory's
    /// end.
    pub(crate) fn covers(&self, after: Option<&str>, needed: usize) -> bool {
        self.after.as_deref() <= after
            && (self.end.is_none() || self.following(after).len() >= needed)
    }

    /// The names that sort after `after`.
    pub(crate) fn following(&self, after: Option<&str>) -> &[String] {
        &self.names[self.names.partition_point(|name| Some(name.as_str()) <= after)..]
    }

    /// Shrinks the window to half the size limit, so that sorting is rare.
    fn narrow(&mut self, after: Option<&str>, needed: usize) {
        self.after = after.map(str::to_owned);
        self.names.retain(|name| Some(name.as_str()) > after);
        self.names.sort_unstable();
        self.bytes = self.names.iter().map(|name| name_bytes(name)).sum();
        while self.bytes > DIRECTORY_BYTES_MAX / 2 && self.names.len() > needed {
            self.end = self.names.pop();
            self.bytes -= self.end.as_deref().map_or(0, name_bytes);
        }
    }
}

/// An LRU cache of sorted directory listings.
///
/// A directory's revision changes whenever its children do. Entries are looked up by revision, so
/// they need no invalidation.
#[derive(Default)]
pub(crate) struct ListingCache {
    entries: BTreeMap<Vec<Bytes>, Entry>,
    /// The directories by the tick of their last use, oldest first.
    uses: BTreeMap<u64, Vec<Bytes>>,
    bytes: usize,
    ticks: u64,
}

struct Entry {
    revision: u64,
    names: Arc<Listing>,
    bytes: usize,
    used: u64,
}

impl ListingCache {
    /// The directory's names at exactly this revision.
    pub(crate) fn get(&mut self, directory: &[Bytes], revision: u64) -> Option<Arc<Listing>> {
        let entry = self.entries.get_mut(directory).filter(|entry| entry.revision == revision)?;
        self.ticks += 1;
        let uses = self.uses.remove(&entry.used)?;
        entry.used = self.ticks;
        self.uses.insert(self.ticks, uses);
        Some(Arc::clone(&entry.names))
    }

    /// Caches a listing, unless it exceeds the size limit or a newer revision is cached.
    pub(crate) fn put(&mut self, directory: &[Bytes], revision: u64, names: Arc<Listing>) {
        let is_outdated =
            self.entries.get(directory).is_some_and(|entry| entry.revision > revision);
        if is_outdated || names.bytes > DIRECTORY_BYTES_MAX {
            return;
        }
        self.remove(directory);
        let key_bytes: usize = directory.iter().map(Bytes::len).sum();
        let bytes = 2 * key_bytes + names.bytes;
        self.ticks += 1;
        let entry = Entry { revision, names, bytes, used: self.ticks };
        self.uses.insert(self.ticks, directory.to_vec());
        self.entries.insert(directory.to_vec(), entry);
        self.bytes += bytes;
        while self.bytes > LISTING_BYTES_MAX
            && let Some((_, oldest)) = self.uses.pop_first()
        {
            self.remove(&oldest);
        }
    }

    /// Evicts every directory of a namespace.
    pub(crate) fn forget_namespace(&mut self, id: NamespaceId) {
        let is_in_namespace =
            |directory: &&Vec<Bytes>| directory.first().is_some_and(|first| **first == id.0);
        let found: Vec<_> = self.entries.keys().filter(is_in_namespace).cloned().collect();
        found.iter().for_each(|directory| self.remove(directory));
    }

    fn remove(&mut self, directory: &[Bytes]) {
        if let Some(entry) = self.entries.remove(directory) {
            self.bytes -= entry.bytes;
            self.uses.remove(&entry.used);
        }
    }
}

#[cfg(test)]
mod tests;
