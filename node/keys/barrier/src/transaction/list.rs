//! Sorted directory listings that include a transaction's buffered writes.
//!
//! A *view* is the snapshot that the transaction reads. Each listed directory becomes a
//! *condition*: the commit fails if a child was added or removed since the view.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Arc, PoisonError};

use bytes::Bytes;

use super::{PAGE_CHILDREN, PLAINTEXT_SEGMENTS, Transaction};
use crate::error::BarrierError;
use crate::ledger::{Child, Key, LedgerView};
use crate::listing::{Listing, Names, Selection};
use crate::path::Path;
use crate::{namespace, system_rows};

impl Transaction {
    /// Lists up to `limit` children of `directory` after `after`, including the transaction's own
    /// writes. Names are sorted bytewise, a subdirectory's with its trailing `/`.
    ///
    /// # Errors
    /// `BadName` if the path is invalid or [flat](Path::flat), `Damaged` if a name cannot be
    /// decrypted, `Ledger` if a read fails.
    pub fn list(
        &mut self,
        directory: &Path,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Names, BarrierError> {
        if directory.flat {
            let why = "a flat directory cannot be listed in a transaction; read its rows by name";
            return Err(BarrierError::BadName(why.to_owned()));
        }
        let own = self.own_children(directory)?;
        let mut selection = Selection::new(after, limit);
        for (name, present) in &own {
            if *present {
                selection.push(name);
            }
        }
        // Fetch extra names: own deletes may hide some, and one more shows whether any follow.
        let needed = limit.saturating_add(own.len() + 1);
        for (_, segments) in self.encrypted_paths(directory)? {
            let revision = self.require_unchanged(&segments)?;
            let listing = self.listing(directory, &segments, revision, after, needed)?;
            let names = listing.following(after).iter().map(String::as_str);
            selection.push_sorted(names.filter(|name| !own.contains_key(*name)));
        }
        Ok(selection.finish())
    }

    /// The view's sorted names of a directory, from the cache if possible. They include the
    /// `needed` names that follow `after`.
    fn listing(
        &self,
        directory: &Path,
        segments: &[Bytes],
        revision: u64,
        after: Option<&str>,
        needed: usize,
    ) -> Result<Arc<Listing>, BarrierError> {
        if revision == 0 {
            return Ok(Arc::default());
        }
        let cache = &self.barrier.listings;
        let cached = cache.lock().unwrap_or_else(PoisonError::into_inner).get(segments, revision);
        if let Some(cached) = cached.filter(|cached| cached.covers(after, needed)) {
            return Ok(cached);
        }
        let names = self.children(directory, segments)?.map(|child| child.map(|(name, _)| name));
        let listing = Arc::new(Listing::collect(names, after, needed)?);
        let mut cache = cache.lock().unwrap_or_else(PoisonError::into_inner);
        cache.put(segments, revision, Arc::clone(&listing));
        Ok(listing)
    }

    /// Iterates over a directory's children in ciphertext order, each with its decrypted name. A
    /// subdirectory's name ends in `/`.
    fn children<'a>(
        &'a self,
        directory: &Path,
        segments: &'a [Bytes],
    ) -> Result<impl Iterator<Item = Result<(String, Child), BarrierError>> + use<'a>, BarrierError>
    {
        let mut decryptor = self.name_decryptor(directory)?;
        let mut pages = Pages { view: &*self.view, segments, last: None, done: false };
        let children = std::iter::from_fn(move || pages.next_page().transpose())
            .flat_map(|page| match page {
                Ok(page) => page.into_iter().map(Ok).collect(),
                Err(error) => vec![Err(error)],
            })
            .filter(|child| !child.as_ref().is_ok_and(|child| system_rows::is_system(&child.name)))
            .map(move |child| {
                let child = child?;
                let mut name = decryptor.decrypt(&segments[PLAINTEXT_SEGMENTS..], &child.name)?;
                if child.directory {
                    name.push('/');
                }
                Ok((name, child))
            });
        Ok(children)
    }

    /// The children of `directory` that the buffered writes affect, and whether each will exist.
    fn own_children(&mut self, directory: &Path) -> Result<BTreeMap<String, bool>, BarrierError> {
        let depth = directory.segments.len();
        let namespace = namespace::id_of(self.keys_for(directory).map(Arc::as_ref));
        let (mut own, mut maybe_empty) = (BTreeMap::new(), Vec::new());
        for pending in self.writes.values().filter(|pending| pending.is_below(namespace, directory))
        {
            let (mut name, present) =
                (pending.path.segments[depth].clone(), pending.value.is_some());
            if pending.path.segments.len() == depth + 1 {
                own.insert(name, present);
            } else {
                name.push('/');
                if present {
                    own.insert(name, true);
                } else {
                    maybe_empty.push(pending.path.segments[depth].clone());
                }
            }
        }
        // The deletes below a subdirectory may have emptied it.
        for name in maybe_empty {
            if let Entry::Vacant(entry) = own.entry(format!("{name}/")) {
                entry.insert(self.has_rows(&directory.child(name))?);
            }
        }
        Ok(own)
    }

    /// Whether any of the view's rows in or below `directory` survives the buffered deletes. Each
    /// directory that it inspects becomes a condition.
    fn has_rows(&mut self, directory: &Path) -> Result<bool, BarrierError> {
        let namespace = namespace::id_of(self.keys_for(directory).map(Arc::as_ref));
        let mut maybe_empty = Vec::new();
        for (_, segments) in self.encrypted_paths(directory)? {
            self.require_unchanged(&segments)?;
            for child in self.children(directory, &segments)? {
                let (mut name, child) = child?;
                if child.directory {
                    name.pop();
                    let below = directory.child(name);
                    if !self.writes.values().any(|pending| pending.is_below(namespace, &below)) {
                        return Ok(true);
                    }
                    maybe_empty.push(below);
                } else {
                    let segments = [&segments[..], &[child.name]].concat().into();
                    let row = Key { segments, flat: false };
                    if !self.writes.contains_key(&row) && !self.erased.contains(&row) {
                        return Ok(true);
                    }
                }
            }
        }
        for below in maybe_empty {
            if self.has_rows(&below)? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Fetches a directory's children page by page.
struct Pages<'a> {
    view: &'a dyn LedgerView,
    segments: &'a [Bytes],
    last: Option<Child>,
    done: bool,
}

impl Pages<'_> {
    fn next_page(&mut self) -> Result<Option<Vec<Child>>, BarrierError> {
        if self.done {
            return Ok(None);
        }
        // Set first, so that an error ends the iteration.
        self.done = true;
        let page = self.view.children(self.segments, self.last.as_ref(), PAGE_CHILDREN)?;
        self.done = page.len() < PAGE_CHILDREN;
        self.last = page.last().cloned();
        Ok(Some(page))
    }
}
