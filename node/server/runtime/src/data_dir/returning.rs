//! The file `returning`, which exists from the moment that a node leaves a replaced cluster until it
//! has rejoined and reported its lost writes. Each of those steps resumes after a crash.

use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::Context;
use conclave_promotion::Successor;
use prost::Message;

use super::layout::{next_aside, parts_in, set_aside};
use crate::files::write_private;

/// The content of the file. Tags are never reused.
#[derive(Clone, Message)]
pub(crate) struct Returning {
    #[prost(message, required, tag = "1")]
    pub(crate) successor: Successor,
    /// The name of the directory with the old data.
    #[prost(string, tag = "2")]
    aside: String,
    /// Whether all of the old data is there.
    #[prost(bool, tag = "3")]
    pub(crate) is_moved: bool,
    /// Whether `conclaved rejoin` has run. The node then joins as its configuration says, and learns
    /// the successor afterwards.
    #[prost(bool, tag = "4")]
    pub(crate) is_manual: bool,
}

impl Returning {
    /// Creates the file, and moves the node's data aside. The store must be closed.
    pub(crate) fn begin(data_dir: &Path, successor: Successor) -> anyhow::Result<()> {
        let aside = next_aside(data_dir)?.file_name().unwrap_or_default().to_string_lossy().into();
        let returning = Self { successor, aside, is_moved: false, is_manual: false };
        returning.save(data_dir)?;
        returning.move_data(data_dir)
    }

    /// Records that an operator has moved the node's data to `aside`. Older data whose lost writes
    /// are not uploaded yet takes precedence.
    pub(crate) fn after_rejoin(data_dir: &Path, aside: &Path) -> anyhow::Result<()> {
        let aside = aside.file_name().unwrap_or_default().to_string_lossy().into();
        let earlier = Self::load(data_dir).ok().flatten();
        let earlier = earlier.filter(|earlier| earlier.old_data(data_dir).is_dir());
        let returning = earlier.unwrap_or(Self { aside, ..Self::default() });
        Self { is_moved: true, is_manual: true, ..returning }.save(data_dir)
    }

    /// Stores the successor that the node has learned after `conclaved rejoin`.
    pub(crate) fn set_successor(self, data_dir: &Path, successor: Successor) -> anyhow::Result<()> {
        Self { successor, is_manual: false, ..self }.save(data_dir)
    }

    pub(crate) fn load(data_dir: &Path) -> anyhow::Result<Option<Self>> {
        let path = data_dir.join(FILE);
        let decoded = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            bytes => bytes.and_then(|bytes| Self::decode(&*bytes).map_err(io::Error::other)),
        };
        decoded.map(Some).with_context(|| format!("reading {}", path.display()))
    }

    pub(crate) fn finish(data_dir: &Path) -> io::Result<()> {
        fs::remove_file(data_dir.join(FILE))
    }

    pub(crate) fn old_data(&self, data_dir: &Path) -> PathBuf {
        data_dir.join(&self.aside)
    }

    /// The node keeps its TLS key, which its listener is using.
    pub(super) fn move_data(self, data_dir: &Path) -> anyhow::Result<()> {
        if self.is_moved {
            return Ok(());
        }
        let mut parts = parts_in(data_dir);
        parts.retain(|part| !part.starts_with("tls/"));
        set_aside(data_dir, &self.old_data(data_dir), &parts)?;
        Self { is_moved: true, ..self }.save(data_dir)
    }

    fn save(&self, data_dir: &Path) -> anyhow::Result<()> {
        write_private(&data_dir.join(FILE), &self.encode_to_vec())
    }
}

const FILE: &str = "returning";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interrupted_move_is_completed_but_never_repeated() {
        let temporary = tempfile::tempdir().unwrap();
        let data_dir = temporary.path();
        let resume = || Returning::load(data_dir).unwrap().unwrap().move_data(data_dir).unwrap();
        fs::write(data_dir.join(FILE), b"\x0a\x00\x12\x03old").unwrap();
        for part in ["old/log", "state", "node"] {
            fs::create_dir_all(data_dir.join(part)).unwrap();
        }
        resume();
        assert_eq!(parts_in(&data_dir.join("old")), ["log", "state", "node"]);
        assert_eq!(fs::read(data_dir.join(FILE)).unwrap(), b"\x0a\x00\x12\x03old\x18\x01");
        fs::create_dir(data_dir.join("log")).unwrap();
        resume();
        assert_eq!(parts_in(data_dir), ["log"]);
        Returning::after_rejoin(data_dir, &data_dir.join("newer")).unwrap();
        assert_eq!(fs::read(data_dir.join(FILE)).unwrap(), b"\x0a\x00\x12\x03old\x18\x01\x20\x01");
    }
}
