//! Reads of one view plus own writes; every row and directory read becomes a condition.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, OnceLock, PoisonError};

use bytes::Bytes;

use crate::aead::{OVERHEAD_BYTES, Place, RecordKind};
use crate::barrier::Barrier;
use crate::error::{BarrierError, damaged};
use crate::event::PendingEvent;
use crate::keyring::Keyring;
use crate::ledger::{Child, Key, LedgerView, SessionChange};
use crate::listing::{Listing, Names, Selection};
use crate::names::NameKey;
use crate::namespace::{self, NamespaceKeys};
use crate::path::{MountId, NamespaceId, Owner, Path};
use crate::places;
use crate::spellings::SealedPath;

/// The largest value: sealed, it is what a row of the ledger takes.
pub const VALUE_BYTES_MAX: usize = (1 << 20) + (64 << 10) - OVERHEAD_BYTES;
/// The deepest path below a mount; with its clear segments it is what the ledger takes.
const NAMES_PER_PATH_MAX: usize = 126;
/// How many rows a transaction knows again: one that reads many looks at each once.
const KNOWN_MAX: usize = 16;
/// How many children are fetched at a time.
pub(crate) const PAGE_CHILDREN: usize = 1024;
/// Namespace and mount, which stand in clear before the sealed segments.
pub(crate) const CLEAR_SEGMENTS: usize = 2;

/// An opened row.
#[derive(Clone)]
pub struct Plain {
    /// The value in clear.
    pub value: Bytes,
    /// Of the write that put it there; 0 for a value that this transaction put itself.
    pub revision: u64,
}

/// Tells the size of the value, which is secret.
impl fmt::Debug for Plain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Plain")
            .field("value_bytes", &self.value.len())
            .field("revision", &self.revision)
            .finish()
    }
}

/// A row that this transaction has looked at, whether it is there or not.
pub(crate) struct Seen {
    pub(crate) key: Key,
    /// 0 where it is not there.
    pub(crate) revision: u64,
    /// Until somebody asks what it says.
    sealed: Bytes,
    /// From then on, where the row is known again.
    value: Option<Bytes>,
}

/// What this transaction does to one row.
pub(crate) struct Pending {
    path: Path,
    /// Of the namespace whose row it is.
    pub(crate) home: Option<Arc<NamespaceKeys>>,
    /// None deletes.
    pub(crate) value: Option<Bytes>,
}

/// Reads of one view plus its own writes; every row and directory read becomes a condition.
///
/// A transaction that is dropped leaves no trace.
pub struct Transaction {
    pub(crate) barrier: Arc<Barrier>,
    pub(crate) view: Arc<dyn LedgerView>,
    /// As it is in the view.
    pub(crate) keyring: OnceLock<Arc<Keyring>>,
    /// Of the namespace that it is in; none in the root.
    pub(crate) home: Option<Arc<NamespaceKeys>>,
    /// In the order of being looked at. The first of them are known again: what a request is decided by,
    /// it looks at more than once.
    pub(crate) rows: Vec<Seen>,
    /// Rows of the core that were not looked at, because their revisions are known by heart.
    pub(crate) relied_on: Vec<(Key, u64)>,
    /// The directories listed, with their revisions.
    pub(crate) directories: BTreeMap<Vec<Bytes>, u64>,
    pub(crate) writes: BTreeMap<Key, Pending>,
    /// Rows that go by their sealed names: those of [`Self::erase`], and old spellings of what is written.
    pub(crate) erased: BTreeSet<Key>,
    pub(crate) session: Option<SessionChange>,
    pub(crate) event: Option<PendingEvent>,
}

impl Transaction {
    pub(crate) fn new(barrier: Arc<Barrier>, view: Arc<dyn LedgerView>) -> Self {
        Self {
            barrier,
            view,
            keyring: OnceLock::new(),
            home: None,
            rows: Vec::new(),
            relied_on: Vec::new(),
            directories: BTreeMap::new(),
            writes: BTreeMap::new(),
            erased: BTreeSet::new(),
            session: None,
            event: None,
        }
    }

    /// The view all reads are of.
    pub fn view(&self) -> &Arc<dyn LedgerView> {
        &self.view
    }

    /// Goes into another namespace, or to the root without keys. What was read and written before
    /// stays part of the commit. Returns where it was.
    pub fn enter(&mut self, home: Option<Arc<NamespaceKeys>>) -> Option<Arc<NamespaceKeys>> {
        std::mem::replace(&mut self.home, home)
    }

    /// The namespace that it is in.
    pub fn namespace(&self) -> NamespaceId {
        namespace::id_of(self.home.as_deref())
    }

    /// A row: this transaction's own write, else the view's.
    ///
    /// # Errors
    /// `BadName`; `Damaged` where the row does not open in this place; `WrongKey`; `Ledger`.
    pub fn get(&mut self, path: &Path) -> Result<Option<Plain>, BarrierError> {
        let key = self.row_key(path)?;
        if let Some(pending) = self.writes.get(&key) {
            let own = |value: &Bytes| Plain { value: value.clone(), revision: 0 };
            return Ok(pending.value.as_ref().map(own));
        }
        let Some(at) = self.find(path, key)? else { return Ok(None) };
        let Seen { key, revision, sealed, value } = &self.rows[at];
        let revision = *revision;
        if let Some(value) = value {
            return Ok(Some(Plain { value: value.clone(), revision }));
        }
        let home = self.home_of(path).map(Arc::as_ref);
        let place = row_place(&self.barrier.cluster_id, namespace::id_of(home), path, key);
        let value = self.barrier.open_record(&*self.view, home, &place, sealed)?;
        let seen = &mut self.rows[at];
        seen.sealed = Bytes::new();
        seen.value = (at < KNOWN_MAX).then(|| value.clone());
        Ok(Some(Plain { value, revision }))
    }

    /// When a row was written, which is enough for whoever has kept what it says: it is a condition as if
    /// it were read. 0 where it is not there, and for what this transaction puts itself.
    ///
    /// # Errors
    /// `BadName`; `Ledger`.
    pub fn revision_of(&mut self, path: &Path) -> Result<u64, BarrierError> {
        let is_of_core = path.mount == MountId::CORE && self.home_of(path).is_none();
        let changed = self.view.core_revision();
        if is_of_core
            && self.writes.is_empty()
            && let Some((key, revision)) = self.barrier.core_rows.get(changed, path)
        {
            self.relied_on.push((key, revision));
            return Ok(revision);
        }
        let key = self.row_key(path)?;
        if self.writes.contains_key(&key) {
            return Ok(0);
        }
        let revision = self.find(path, key.clone())?.map_or(0, |at| self.rows[at].revision);
        // A row that may have either of two names is looked for under both.
        if is_of_core && self.key_ids(path)?.old.is_none() {
            self.barrier.core_rows.keep(changed, path, key, revision);
        }
        Ok(revision)
    }

    /// Where a row of the view is among those looked at. `key` is its newest name; while names are spelled
    /// anew it may still have the old one.
    fn find(&mut self, path: &Path, key: Key) -> Result<Option<usize>, BarrierError> {
        let mut at = self.look_up(key)?;
        if self.rows[at].revision == 0
            && let Some(old) = self.old_row_key(path)?
        {
            at = self.look_up(old)?;
        }
        Ok((self.rows[at].revision > 0).then_some(at))
    }

    /// What the view has under a sealed name; that becomes a condition.
    fn look_up(&mut self, key: Key) -> Result<usize, BarrierError> {
        let known = self.rows.iter().take(KNOWN_MAX).position(|seen| seen.key == key);
        if let Some(at) = known {
            return Ok(at);
        }
        let row = self.view.get(&key)?;
        let (revision, sealed) = row.map_or((0, Bytes::new()), |row| (row.revision, row.value));
        if self.rows.len() > KNOWN_MAX && self.rows.len() == self.rows.capacity() {
            // Those that are not known again stand here as often as they were asked for.
            self.rows[KNOWN_MAX..].sort_unstable_by(|one, other| one.key.cmp(&other.key));
            self.rows.dedup_by(|one, other| one.key == other.key);
            self.rows.reserve(self.rows.len());
        }
        self.rows.push(Seen { key, revision, sealed, value: None });
        Ok(self.rows.len() - 1)
    }

    /// Puts a row. Alone it is no condition: a blind write wins over whatever stands there.
    ///
    /// # Errors
    /// `BadName`, `TooLarge`.
    pub fn put(&mut self, path: &Path, value: Bytes) -> Result<(), BarrierError> {
        if value.len() > VALUE_BYTES_MAX {
            return Err(BarrierError::TooLarge { bytes: value.len(), bytes_max: VALUE_BYTES_MAX });
        }
        self.write(path, Some(value))
    }

    /// Deletes a row, present or not.
    ///
    /// # Errors
    /// `BadName`.
    pub fn delete(&mut self, path: &Path) -> Result<(), BarrierError> {
        self.write(path, None)
    }

    /// Children of a directory, sorted by clear name (bytewise, a directory with its `/`): at most
    /// `limit`, those after `after`. This transaction's own writes are in.
    ///
    /// # Errors
    /// `BadName`, also for a flat directory, which has no revision to hold the list to; `Damaged`;
    /// `Ledger`.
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
        // Own writes may hide names, and one more name shows whether any follow.
        let needed = limit.saturating_add(own.len() + 1);
        for (_, segments) in self.spellings(directory)? {
            let revision = self.note_directory(&segments)?;
            let listing = self.listing(directory, &segments, revision, after, needed)?;
            let names = listing.following(after).iter().map(String::as_str);
            selection.push_sorted(names.filter(|name| !own.contains_key(*name)));
        }
        Ok(selection.finish())
    }

    /// Deletes with the commit up to `limit` rows of a namespace, whatever they are called and whether
    /// anybody still has its keys. How many were found; with fewer than `limit`, they were the last.
    /// Flat rows are not among them, and a namespace below the root has none.
    ///
    /// # Errors
    /// `Ledger`.
    ///
    /// # Panics
    /// Where it is asked to erase the root namespace.
    pub fn erase(&mut self, namespace: NamespaceId, limit: usize) -> Result<usize, BarrierError> {
        assert!(namespace != NamespaceId::ROOT, "the root namespace is the cluster itself");
        let mut rest = vec![vec![Bytes::copy_from_slice(&namespace.0)]];
        let mut found = 0;
        while let Some(directory) = rest.pop() {
            for child in self.view.children(&directory, None, limit - found)? {
                let segments = [&directory[..], &[child.name]].concat();
                if child.directory {
                    rest.push(segments);
                } else {
                    self.erased.insert(Key { segments: segments.into(), flat: false });
                    found += 1;
                }
            }
            if found == limit {
                break;
            }
        }
        Ok(found)
    }

    /// Opens a session with the commit. A transaction opens or closes at most one; the last call
    /// counts.
    pub fn open_session(&mut self, session: Bytes, owner: [u8; 32], ttl_ms: u64) {
        let owner = Bytes::copy_from_slice(&owner);
        self.session = Some(SessionChange::Open { session, owner, ttl_ms });
    }

    /// Closes a session with the commit.
    pub fn close_session(&mut self, session: Bytes) {
        self.session = Some(SessionChange::Close { session });
    }

    /// Whether a commit would write nothing: no row and no session.
    pub fn is_empty(&self) -> bool {
        self.writes.is_empty() && self.erased.is_empty() && self.session.is_none()
    }

    fn write(&mut self, path: &Path, value: Option<Bytes>) -> Result<(), BarrierError> {
        let key = self.row_key(path)?;
        self.erased.extend(self.old_row_key(path)?);
        let home = self.home_of(path).cloned();
        self.writes.insert(key, Pending { path: path.clone(), home, value });
        Ok(())
    }

    fn row_key(&self, path: &Path) -> Result<Key, BarrierError> {
        if path.segments.is_empty() {
            let why = "a row needs a name; give at least one segment";
            return Err(BarrierError::BadName(why.to_owned()));
        }
        let key_id = self.key_ids(path)?.newest;
        Ok(Key { segments: self.spelled(path, key_id)?, flat: path.flat })
    }

    /// The name that a row may still have while names are spelled anew.
    fn old_row_key(&self, path: &Path) -> Result<Option<Key>, BarrierError> {
        let Some(key_id) = self.key_ids(path)?.old else { return Ok(None) };
        Ok(Some(Key { segments: self.spelled(path, key_id)?, flat: path.flat }))
    }

    /// The keyring of the view.
    pub(crate) fn keyring(&self) -> Result<&Arc<Keyring>, BarrierError> {
        if let Some(keyring) = self.keyring.get() {
            return Ok(keyring);
        }
        let keyring = self.barrier.keyring_at(&*self.view)?;
        Ok(self.keyring.get_or_init(|| keyring))
    }

    /// The keys of the namespace whose a row is; none for the root's and the cluster's.
    pub(crate) fn home_of(&self, path: &Path) -> Option<&Arc<NamespaceKeys>> {
        match path.owner {
            Owner::Cluster => None,
            Owner::Namespace => self.home.as_ref(),
        }
    }

    pub(crate) fn name_opener(&self, directory: &Path) -> Result<NameOpener, BarrierError> {
        let (keyring, home) = (Arc::clone(self.keyring()?), self.home_of(directory).cloned());
        Ok(NameOpener { keyring, home, mount: directory.mount, last: None })
    }

    /// A directory as the ledger has it, by the id of the key that spells it: the newest first. There are
    /// two while names are spelled anew.
    pub(crate) fn spellings(
        &self,
        directory: &Path,
    ) -> Result<Vec<(u8, SealedPath)>, BarrierError> {
        let ids = self.key_ids(directory)?;
        let ids = [Some(ids.newest), ids.old];
        // A mount's own directory has no name: what is in it may be spelled either way.
        let ids = ids.into_iter().flatten().take(if directory.segments.is_empty() { 1 } else { 2 });
        ids.map(|key_id| Ok((key_id, self.spelled(directory, key_id)?))).collect()
    }

    /// All segments of a path under the key with this id.
    pub(crate) fn spelled(&self, path: &Path, key_id: u8) -> Result<SealedPath, BarrierError> {
        let depth = path.segments.len();
        if depth > NAMES_PER_PATH_MAX {
            return Err(BarrierError::BadName(format!(
                "a path has {depth} segments, the limit is {NAMES_PER_PATH_MAX}; use a shorter one"
            )));
        }
        let home = self.home_of(path).map(Arc::as_ref);
        let key = self.keyring()?.name_key(key_id, home, path.mount);
        let key = key.ok_or_else(|| damaged("the keyring lacks a name encryption key"))?;
        self.barrier.spellings.of(&key, &path.segments)
    }

    /// A listed directory becomes a condition.
    pub(crate) fn note_directory(&mut self, segments: &[Bytes]) -> Result<u64, BarrierError> {
        let revision = self.view.directory_revision(segments)?;
        self.directories.insert(segments.to_vec(), revision);
        Ok(revision)
    }

    /// The view's names of a directory, from the cache or decrypted now. They include the `needed`
    /// names that follow `after`.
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

    /// The view's children of a directory in the order of their sealed names, each with its name in
    /// clear, a directory's with `/`.
    fn children<'a>(
        &'a self,
        directory: &Path,
        segments: &'a [Bytes],
    ) -> Result<impl Iterator<Item = Result<(String, Child), BarrierError>> + use<'a>, BarrierError>
    {
        let mut opener = self.name_opener(directory)?;
        let mut pages = Pages { view: &*self.view, segments, last: None, done: false };
        let children = std::iter::from_fn(move || pages.next_page().transpose())
            .flat_map(|page| match page {
                Ok(page) => page.into_iter().map(Ok).collect(),
                Err(error) => vec![Err(error)],
            })
            .filter(|child| !child.as_ref().is_ok_and(|child| places::is_own(&child.name)))
            .map(move |child| {
                let child = child?;
                let mut name = opener.open(&segments[CLEAR_SEGMENTS..], &child.name)?;
                if child.directory {
                    name.push('/');
                }
                Ok((name, child))
            });
        Ok(children)
    }

    /// What this transaction's writes make of a directory's children: present or gone.
    fn own_children(&mut self, directory: &Path) -> Result<BTreeMap<String, bool>, BarrierError> {
        let depth = directory.segments.len();
        let home = namespace::id_of(self.home_of(directory).map(Arc::as_ref));
        let (mut own, mut thinned) = (BTreeMap::new(), Vec::new());
        for pending in self.writes.values().filter(|pending| pending.is_below(home, directory)) {
            let (mut name, present) =
                (pending.path.segments[depth].clone(), pending.value.is_some());
            if pending.path.segments.len() == depth + 1 {
                own.insert(name, present);
            } else {
                name.push('/');
                if present {
                    own.insert(name, true);
                } else {
                    thinned.push(pending.path.segments[depth].clone());
                }
            }
        }
        // Deletes below a child directory may have emptied it.
        for name in thinned {
            if let Entry::Vacant(entry) = own.entry(format!("{name}/")) {
                entry.insert(self.has_rows(&directory.child(name))?);
            }
        }
        Ok(own)
    }

    /// Whether any row is left in or below a directory of the view once this transaction's deletes
    /// are done. What it looks at becomes a condition.
    fn has_rows(&mut self, directory: &Path) -> Result<bool, BarrierError> {
        let home = namespace::id_of(self.home_of(directory).map(Arc::as_ref));
        let mut thinned = Vec::new();
        for (_, segments) in self.spellings(directory)? {
            self.note_directory(&segments)?;
            for child in self.children(directory, &segments)? {
                let (mut name, child) = child?;
                if child.directory {
                    name.pop();
                    let below = directory.child(name);
                    if !self.writes.values().any(|pending| pending.is_below(home, &below)) {
                        return Ok(true);
                    }
                    thinned.push(below);
                } else {
                    let segments = [&segments[..], &[child.name]].concat().into();
                    let row = Key { segments, flat: false };
                    if !self.writes.contains_key(&row) && !self.erased.contains(&row) {
                        return Ok(true);
                    }
                }
            }
        }
        for below in thinned {
            if self.has_rows(&below)? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// The place a row is bound to.
pub(crate) fn row_place<'a>(
    cluster_id: &'a [u8; 16],
    namespace: NamespaceId,
    path: &Path,
    key: &'a Key,
) -> Place<'a> {
    Place {
        cluster_id,
        namespace,
        mount: path.mount,
        name: &key.segments[CLEAR_SEGMENTS..],
        kind: if key.flat { RecordKind::FlatRow } else { RecordKind::Row },
    }
}

impl Pending {
    pub(crate) fn place<'a>(&self, cluster_id: &'a [u8; 16], key: &'a Key) -> Place<'a> {
        row_place(cluster_id, namespace::id_of(self.home.as_deref()), &self.path, key)
    }

    fn is_below(&self, namespace: NamespaceId, directory: &Path) -> bool {
        namespace::id_of(self.home.as_deref()) == namespace && self.path.is_below(directory)
    }
}

/// Opens names of one mount, whatever key id they carry.
pub(crate) struct NameOpener {
    keyring: Arc<Keyring>,
    home: Option<Arc<NamespaceKeys>>,
    mount: MountId,
    last: Option<(u8, Arc<NameKey>)>,
}

impl NameOpener {
    pub(crate) fn open(
        &mut self,
        parent: &[Bytes],
        segment: &[u8],
    ) -> Result<String, BarrierError> {
        let id = *segment.first().ok_or_else(|| damaged("an empty name"))?;
        if self.last.as_ref().is_none_or(|(last, _)| *last != id) {
            let key = self.keyring.name_key(id, self.home.as_deref(), self.mount);
            let key =
                key.ok_or_else(|| damaged("a name under a key that is not in the keyring"))?;
            self.last = Some((id, key));
        }
        let (_, key) = self.last.as_ref().expect("set above");
        key.open(parent, segment)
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
        // An error or a short page is the last one.
        self.done = true;
        let page = self.view.children(self.segments, self.last.as_ref(), PAGE_CHILDREN)?;
        self.done = page.len() < PAGE_CHILDREN;
        self.last = page.last().cloned();
        Ok(Some(page))
    }
}

#[cfg(test)]
mod tests;
