//! The output of `consul kv export`: a JSON list of keys, with their values in base64.

use std::fmt;
use std::fs::File;
use std::io::Read;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use conclave_report::printable;
use serde::de::{Error as _, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::Snapshot;
use super::archive::{damaged, unreadable};
use super::origin::Format;
use super::storage::{Builder, Storage};
use crate::ImportError;

/// Whether a file that begins with `start` is a JSON list.
pub(super) fn is_export(start: &[u8]) -> bool {
    conclave_system::text::decode(start).trim_start().starts_with('[')
}

/// Reads an export in UTF-16 or with a byte order mark, as Windows saves it.
pub(super) fn read_encoded(input: impl Read, scratch: File) -> Result<Snapshot, ImportError> {
    let mut bytes = Vec::new();
    if input.take(ENCODED_BYTES_MAX).read_to_end(&mut bytes).map_err(unreadable)? as u64
        == ENCODED_BYTES_MAX
    {
        return Err(ImportError::new(
            "an export of 1 GiB or more must be in UTF-8, without a byte order mark",
        ));
    }
    read(conclave_system::text::decode(&bytes).as_bytes(), scratch)
}

pub(super) fn read(input: impl Read, scratch: File) -> Result<Snapshot, ImportError> {
    let mut entries = Entries { builder: Builder::new(scratch), failure: None };
    let mut parser = serde_json::Deserializer::from_reader(input);
    if let Err(error) = parser.deserialize_seq(&mut entries).and_then(|()| parser.end()) {
        return Err(match entries.failure {
            Some(failure) => failure,
            None if error.is_io() || error.is_eof() => unreadable(error.into()),
            // The parser's message can quote a value.
            None => damaged(&format!("line {} is not that of a Consul export", error.line())),
        });
    }
    let mut storage = entries.builder.finish()?;
    storage.enter(&prefix(&storage)?);
    Ok(Snapshot::new(Format::ConsulExport, storage))
}

/// The `path` of Vault's storage block. The export may also have the keys of other programs.
fn prefix(storage: &Storage) -> Result<String, ImportError> {
    let prefixes =
        (0..storage.len()).filter_map(|index| storage.path(index).strip_suffix("core/seal-config"));
    let prefixes: Vec<_> =
        prefixes.filter(|it| storage.find(&format!("{it}core/keyring")).is_some()).collect();
    // A secret or a namespace can have the same names.
    let is_data = |inner: &str| {
        let mut rests = prefixes.iter().filter_map(|outer| inner.strip_prefix(outer));
        rests.any(|rest| DATA_FOLDERS.iter().any(|folder| rest.starts_with(folder)))
    };
    match Vec::from_iter(prefixes.iter().copied().filter(|it| !is_data(it))).as_slice() {
        [prefix] => Ok((*prefix).to_owned()),
        [] => Err(ImportError::new(
            "the export has no Vault; run `consul kv export PATH` with the `path` and `token` of \
             Vault's storage block",
        )),
        several => Err(ImportError::new(format!(
            "the export has several Vaults; export only one of {}",
            printable(&several.join(", "))
        ))),
    }
}

/// Consul's HTTP API has the same list with capitalized names.
#[derive(Deserialize)]
struct Entry {
    #[serde(alias = "Key")]
    key: String,
    #[serde(alias = "Value")]
    value: Option<String>,
}

/// Keeps one entry in memory at a time.
struct Entries {
    builder: Builder,
    failure: Option<ImportError>,
}

impl<'de> Visitor<'de> for &mut Entries {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a list")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<(), A::Error> {
        while let Some(Entry { key, value }) = list.next_element()? {
            let value = STANDARD.decode(value.unwrap_or_default()).map_err(A::Error::custom)?;
            let is_folder = key.ends_with('/') && value.is_empty();
            if !is_folder && let Err(failure) = self.builder.add(&key, &value) {
                return Err(A::Error::custom(self.failure.insert(failure)));
            }
        }
        Ok(())
    }
}

const DATA_FOLDERS: [&str; 4] = ["auth/", "logical/", "namespaces/", "sys/"];
const ENCODED_BYTES_MAX: u64 = 1 << 30;
