//! Paths that were sealed lately.
//!
//! Sealing a name costs more than finding its row, and every request asks for the same few: the mount
//! table, its token, what the token may do.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use bytes::Bytes;

use crate::error::BarrierError;
use crate::names::NameKey;
use crate::path::NamespaceId;

/// With usual names some three megabytes when all are taken.
const PLACES: usize = 1 << 12;

/// Longer paths are sealed each time; they are rarely what everybody reads.
const PATH_BYTES_MAX: usize = 512;

/// A path as the ledger has it, from its namespace on.
pub(crate) type SealedPath = Arc<[Bytes]>;

/// Sealed paths by their names in clear.
pub(crate) struct Spellings {
    /// A path's place follows from its names; whichever was asked for last has it.
    places: Vec<Mutex<Option<Spelling>>>,
}

struct Spelling {
    /// What sealed it. One that was dropped is wiped all the same, and no other key comes to stand at its
    /// address as long as this is here.
    key: Weak<NameKey>,
    names: Vec<String>,
    segments: SealedPath,
}

impl Default for Spellings {
    fn default() -> Self {
        Self { places: (0..PLACES).map(|_| Mutex::default()).collect() }
    }
}

impl Spellings {
    /// The path of these names as the ledger has it, from its namespace on.
    pub(crate) fn of(
        &self,
        key: &Arc<NameKey>,
        names: &[String],
    ) -> Result<SealedPath, BarrierError> {
        let place = place_of(key, names);
        if let Some(known) = self.at(place).as_ref().filter(|known| known.is_of(key, names)) {
            return Ok(Arc::clone(&known.segments));
        }
        let segments: SealedPath = match names.split_last() {
            None => key.root().into(),
            // A name that is new stands as a rule in a directory that is not.
            Some((name, directory)) => {
                let directory = self.of(key, directory)?;
                let sealed = key.seal(&directory[key.root().len()..], name)?;
                directory.iter().cloned().chain([sealed]).collect()
            }
        };
        if segments.iter().map(Bytes::len).sum::<usize>() <= PATH_BYTES_MAX {
            let (key, names) = (Arc::downgrade(key), names.to_vec());
            *self.at(place) = Some(Spelling { key, names, segments: Arc::clone(&segments) });
        }
        Ok(segments)
    }

    /// Forgets every path of a namespace.
    pub(crate) fn forget_namespace(&self, id: NamespaceId) {
        for place in 0..PLACES {
            let mut known = self.at(place);
            if known.as_ref().is_some_and(|known| *known.segments[0] == id.0) {
                *known = None;
            }
        }
    }

    /// A spelling is there or not: a panic of another holder leaves it whole.
    fn at(&self, place: usize) -> MutexGuard<'_, Option<Spelling>> {
        self.places[place].lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Spelling {
    fn is_of(&self, key: &Arc<NameKey>, names: &[String]) -> bool {
        std::ptr::eq(self.key.as_ptr(), Arc::as_ptr(key)) && self.names == names
    }
}

fn place_of(key: &NameKey, names: &[String]) -> usize {
    let mut hasher = DefaultHasher::new();
    (key.id(), key.root(), names).hash(&mut hasher);
    hasher.finish() as usize % PLACES
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::path::MountId;
    use crate::testing::{CLUSTER_ID, key32};

    fn key(secret: u8, namespace: u8) -> Arc<NameKey> {
        let (namespace, mount) = (NamespaceId([namespace; 16]), MountId([3; 16]));
        Arc::new(NameKey::derive(&key32(secret), 1, &CLUSTER_ID, namespace, mount))
    }

    fn names(path: &str) -> Vec<String> {
        path.split('/').filter(|name| !name.is_empty()).map(str::to_owned).collect()
    }

    #[test]
    fn what_was_sealed_before_is_what_would_be_sealed_now() {
        let (known, key) = (Spellings::default(), key(5, 0));
        let long = "n".repeat(PATH_BYTES_MAX);
        let deep = format!("a/{long}");
        for path in ["", "a", "a/b", "a/b/c", "b", "b/b", long.as_str(), deep.as_str()] {
            let names = names(path);
            let first = known.of(&key, &names).unwrap();
            assert_eq!(first, known.of(&key, &names).unwrap());
            assert_eq!(first, Spellings::default().of(&key, &names).unwrap());
            let mut sealed: Vec<Bytes> = Vec::new();
            for name in &names {
                sealed.push(key.seal(&sealed, name).unwrap());
            }
            assert_eq!((&first[..2], &first[2..]), (key.root(), &sealed[..]), "{path}");
        }
    }

    /// Also not where another key comes right after the first was dropped, maybe to the same address.
    #[test]
    fn no_key_gets_what_another_has_sealed() {
        let (known, names) = (Spellings::default(), names("a/b"));
        let mut seen = Vec::new();
        for secret in 1..50 {
            let sealed = known.of(&key(secret, 0), &names).unwrap();
            assert!(!seen.contains(&sealed));
            seen.push(sealed);
        }
    }

    #[test]
    fn a_forgotten_namespace_leaves_no_name() {
        let (known, names) = (Spellings::default(), names("a/b"));
        for namespace in [1, 2] {
            known.of(&key(5, namespace), &names).unwrap();
        }
        known.forget_namespace(NamespaceId([1; 16]));
        let namespace = |place| known.at(place).as_ref().map(|spelling| spelling.segments[0][0]);
        assert!(
            (0..PLACES).filter_map(namespace).eq([2_u8; 3]),
            "the path and its two directories"
        );
    }
}
