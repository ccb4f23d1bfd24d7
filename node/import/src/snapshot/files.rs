//! Vault's file storage, in which the record `a/b` is the JSON file `a/_b`.

use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;
use std::time::SystemTime;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;

use super::origin::Format;
use super::storage::{Builder, RECORD_BYTES_MAX};
use super::{Snapshot, cannot_open};
use crate::ImportError;

pub(super) fn read(directory: &Path, scratch: File) -> Result<Snapshot, ImportError> {
    let mut builder = Builder::new(scratch);
    let listing = walk(directory, |path, file| {
        let bytes = fs::read(file).map_err(cannot_open(file))?;
        // An empty or malformed file fails to decrypt, and is then reported with its object.
        builder.add(path, &decode(&bytes).unwrap_or(bytes))
    })?;
    // Vault does not lock this storage.
    if walk(directory, |_, _| Ok(()))? != listing {
        return Err(ImportError::new("the files changed while they were read; stop Vault first"));
    }
    let mut snapshot = Snapshot::new(Format::FileStorage, builder.finish()?);
    snapshot.origin.set_modified(listing.modified);
    Ok(snapshot)
}

#[derive(Default, PartialEq)]
struct Listing {
    /// Of the names, sizes and times, in any order.
    checksum: u64,
    modified: Option<SystemTime>,
}

/// Calls `visit` with the path and the file of each record.
fn walk(
    root: &Path,
    mut visit: impl FnMut(&str, &Path) -> Result<(), ImportError>,
) -> Result<Listing, ImportError> {
    let (mut listing, mut folders) = (Listing::default(), vec![(String::new(), root.to_owned())]);
    while let Some((prefix, folder)) = folders.pop() {
        for entry in fs::read_dir(&folder).map_err(cannot_open(&folder))? {
            let entry = entry.map_err(cannot_open(&folder))?;
            let (name, file) = (entry.file_name().to_string_lossy().into_owned(), entry.path());
            // The directory is often the root of a file system, or Vault's home.
            if prefix.is_empty() && (name == "lost+found" || name.starts_with('.')) {
                continue;
            }
            let metadata = fs::metadata(&file).map_err(cannot_open(&file))?;
            if metadata.is_dir() {
                folders.push((format!("{prefix}{name}/"), file));
                continue;
            }
            let Some(name) = name.strip_prefix('_') else { continue };
            if metadata.len() > RECORD_BYTES_MAX {
                return Err(cannot_open(&file)(std::io::ErrorKind::FileTooLarge.into()));
            }
            let (modified, mut hasher) = (metadata.modified().ok(), DefaultHasher::new());
            (&file, metadata.len(), modified).hash(&mut hasher);
            listing.checksum ^= hasher.finish();
            listing.modified = listing.modified.max(modified);
            visit(&format!("{prefix}{name}"), &file)?;
        }
    }
    Ok(listing)
}

fn decode(file: &[u8]) -> Option<Vec<u8>> {
    #[derive(Deserialize)]
    struct Entry {
        #[serde(rename = "Value")]
        value: Option<String>,
    }

    STANDARD.decode(serde_json::from_slice::<Entry>(file).ok()?.value.unwrap_or_default()).ok()
}
