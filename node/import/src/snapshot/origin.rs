//! Where and when the data was saved, so that an old copy is not mistaken for the current one.

use std::time::SystemTime;

use jiff::Timestamp;
use serde_json::{Value, json};

use super::storage::Storage;

/// What is known about Vault's data before it is unsealed.
#[derive(Clone)]
pub struct Origin {
    format: Format,
    pub(super) time: Option<Timestamp>,
    /// The index of the last Raft log entry in the data.
    pub(super) index: Option<u64>,
    /// Whether the data directory is one of several, of which another may be newer.
    pub(super) has_peers: bool,
    version: Option<String>,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Format {
    RaftSnapshot,
    RaftDirectory,
    FileStorage,
    ConsulExport,
}

impl Origin {
    pub(super) fn new(format: Format, storage: &Storage) -> Self {
        let versions = storage.below(VERSIONS).map(|index| &storage.path(index)[VERSIONS.len()..]);
        let version = versions.max_by_key(|it| version_numbers(it)).map(conclave_report::printable);
        Self { format, time: None, index: None, has_peers: false, version }
    }

    /// Whether records can be lost without a trace in the format.
    pub(super) fn may_be_partial(&self) -> bool {
        matches!(self.format, Format::FileStorage | Format::ConsulExport)
    }

    /// Takes the time from the files, unless the data has its own.
    pub(super) fn set_modified(&mut self, time: Option<SystemTime>) {
        if self.format != Format::RaftSnapshot {
            let time = time.and_then(|time| Timestamp::try_from(time).ok());
            self.time = time.and_then(|time| Timestamp::from_second(time.as_second()).ok());
        }
    }

    /// The first lines of the report, at the Unix time `now_seconds`.
    pub fn to_text(&self, now_seconds: i64) -> String {
        let time = self.time.map_or_else(
            || "unknown".into(),
            |time| format!("{time} ({})", age(now_seconds - time.as_second())),
        );
        let label = if self.format == Format::RaftSnapshot { "Saved:" } else { "Modified:" };
        let version = self.version.as_deref().unwrap_or("not recorded, as before Vault 1.9");
        let mut text =
            format!("Source:     {}\nVersion:    {version}\n{label:12}{time}\n", self.names().1);
        if let Some(index) = self.index {
            text += &format!("Raft index: {index}\n");
        }
        text
    }

    /// The same as JSON.
    pub fn to_json(&self, now_seconds: i64) -> Value {
        json!({
            "type": self.names().0,
            "version": self.version,
            "time": self.time.map(|time| time.to_string()),
            "age_seconds": self.time.map(|time| now_seconds - time.as_second()),
            "index": self.index,
        })
    }

    /// Why the data may lack writes that Vault acknowledged before it stopped.
    pub fn warning(&self) -> Option<&'static str> {
        self.has_peers.then_some(
            "this is the data of one of several Vault nodes, and a follower can lack the last \
             writes; use the node for which a dry run shows the highest Raft index",
        )
    }

    fn names(&self) -> (&'static str, &'static str) {
        match self.format {
            Format::RaftSnapshot => ("raft_snapshot", "Raft snapshot"),
            Format::RaftDirectory => ("raft_directory", "Raft data directory"),
            Format::FileStorage => ("file_storage", "file storage"),
            Format::ConsulExport => ("consul_export", "Consul export"),
        }
    }
}

/// A version of Vault in a form that can be compared.
pub(crate) fn version_numbers(version: &str) -> Vec<u32> {
    version.split(['.', '-', '+']).map_while(|number| number.parse().ok()).collect()
}

fn age(seconds: i64) -> String {
    match seconds {
        ..-60 => "in the future; check the clocks".into(),
        -60..120 => "less than 2 minutes ago".into(),
        120..7_200 => format!("{} minutes ago", seconds / 60),
        7_200..172_800 => format!("{} hours ago", seconds / 3_600),
        _ => format!("{} days ago", seconds / 86_400),
    }
}

/// Has a record for every version that has run on the data.
const VERSIONS: &str = "core/versions/";
