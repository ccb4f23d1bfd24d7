//! Listing: names decrypted, sorted, cut to what was asked for.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use crate::path::NamespaceId;

/// All sorted names kept, in bytes. Unit tests reach the bound with fewer rows.
const LISTING_BYTES_MAX: usize = if cfg!(test) { 4 << 20 } else { 64 << 20 };
/// One directory may take half. Of a larger one, the cache keeps a window.
pub(crate) const DIRECTORY_BYTES_MAX: usize = LISTING_BYTES_MAX / 2;
/// What a name costs besides its letters: string header and allocation.
const NAME_OVERHEAD_BYTES: usize = 40;

/// Names of one directory's children.
#[derive(Debug, Default)]
pub struct Names {
    /// Sorted; directories end in `/`.
    pub names: Vec<String>,
    /// Whether there are names after the last one.
    pub more: bool,
}

/// What a name counts for in the bounds above.
fn name_bytes(name: &str) -> usize {
    name.len() + NAME_OVERHEAD_BYTES
}

/// Collects the `limit` smallest names after `after`, in memory for `limit` names.
pub(crate) struct Selection<'a> {
    after: Option<&'a str>,
    limit: usize,
    /// Each once, though it may be offered twice while names are spelled anew.
    smallest: BTreeSet<String>,
    more: bool,
}

impl<'a> Selection<'a> {
    pub(crate) fn new(after: Option<&'a str>, limit: usize) -> Self {
        Self { after, limit, smallest: BTreeSet::new(), more: false }
    }

    /// Offers a name.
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

    /// Whether neither `name` nor any larger one can get in any more.
    pub(crate) fn is_full_below(&self, name: &str) -> bool {
        self.smallest.len() >= self.limit
            && self.smallest.last().is_none_or(|largest| name >= largest.as_str())
    }

    /// Offers names that ascend, and stops at the first that cannot get in.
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
    /// Sorts `all`. If they exceed the bound, keeps a window of at least `needed` names that follow
    /// `after`.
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

    /// Whether it has the `needed` names that follow `after`, or all that do.
    pub(crate) fn covers(&self, after: Option<&str>, needed: usize) -> bool {
        self.after.as_deref() <= after
            && (self.end.is_none() || self.following(after).len() >= needed)
    }

    /// Its names that sort after `after`.
    pub(crate) fn following(&self, after: Option<&str>) -> &[String] {
        &self.names[self.names.partition_point(|name| Some(name.as_str()) <= after)..]
    }

    /// Shrinks to half the bound, so that sorting is rare.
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

/// Sorted names of directories, by directory and its revision; the least recently used go first.
///
/// A revision names one set of children for ever, so an entry is never wrong, only old.
#[derive(Default)]
pub(crate) struct ListingCache {
    entries: BTreeMap<Vec<Bytes>, Entry>,
    /// When each entry was last used, oldest first.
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

    /// Keeps a directory's names, unless they exceed the bound or newer ones are kept already.
    pub(crate) fn put(&mut self, directory: &[Bytes], revision: u64, names: Arc<Listing>) {
        let is_outdated =
            self.entries.get(directory).is_some_and(|entry| entry.revision > revision);
        if is_outdated || names.bytes > DIRECTORY_BYTES_MAX {
            return;
        }
        self.remove(directory);
        let place: usize = directory.iter().map(Bytes::len).sum();
        let bytes = 2 * place + names.bytes;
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

    /// Forgets every directory of a namespace.
    pub(crate) fn forget_namespace(&mut self, id: NamespaceId) {
        let is_its =
            |directory: &&Vec<Bytes>| directory.first().is_some_and(|first| **first == id.0);
        let found: Vec<_> = self.entries.keys().filter(is_its).cloned().collect();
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
