//! Keeps a client away from a cluster that a forced promotion or a recovery has replaced.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use aws_lc_rs::digest::{SHA256, digest};
use http::{HeaderMap, HeaderValue};

/// The newest epoch that a client has seen of each cluster. The client sends them with its requests.
/// A node in an older epoch refuses those unexecuted, and the client tries another node.
///
/// Clones share the epoch. To carry it to another client or process, see
/// [`ConnectOptions::with_seen_epoch`](crate::ConnectOptions::with_seen_epoch).
#[derive(Debug, Clone, Default)]
pub struct SeenEpoch(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// One response header for each cluster, with the latest change last.
    entries: Vec<String>,
    request_header: Option<HeaderValue>,
    saw_rival: bool,
}

impl SeenEpoch {
    /// One opaque line for each cluster that was promoted or recovered; `None` if there is none.
    pub fn export(&self) -> Option<String> {
        Some(self.lock().entries.join("\n")).filter(|text| !text.is_empty())
    }

    /// Adopts the lines of [`Self::export`], except malformed ones and older epochs.
    pub fn raise(&self, exported: &str) {
        let mut state = self.lock();
        for line in exported.lines() {
            state.raise(line);
        }
    }

    /// Whether a response came from a cluster that has a rival, which accepts writes too.
    pub fn saw_rival(&self) -> bool {
        self.lock().saw_rival
    }

    /// Replaces the header in a request. A proxy's caller could otherwise make nodes look failed.
    pub(crate) fn add_to(&self, request: &mut HeaderMap) {
        match self.lock().request_header.clone() {
            Some(seen) => request.insert(EPOCH, seen),
            None => request.remove(EPOCH),
        };
    }

    pub(crate) fn observe(&self, response: &HeaderMap) {
        if let Some(void) = response.get(VOID) {
            let mut state = self.lock();
            state.entries.retain(|entry| entry.as_bytes() != void.as_bytes());
            state.update_header();
        }
        if let Some(epoch) = response.get(EPOCH).and_then(|value| value.to_str().ok()) {
            let mut state = self.lock();
            state.raise(epoch);
            state.saw_rival |= response.contains_key(RIVAL);
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn raise(&mut self, entry: &str) {
        let Some((epoch, cluster, _)) = parse(entry) else { return };
        let known_epoch = |known: &str| parse(known).filter(|it| it.1 == cluster).map(|it| it.0);
        if self.entries.iter().any(|known| known == entry || known_epoch(known) > Some(epoch)) {
            return;
        }
        self.entries.retain(|known| known_epoch(known).is_none());
        if self.entries.len() == CLUSTERS_MAX {
            self.entries.remove(0);
        }
        self.entries.push(entry.to_owned());
        self.update_header();
    }

    /// The IDs are hashed, because a server that learned another cluster's could change its entry.
    fn update_header(&mut self) {
        let entries = self.entries.iter().filter_map(|entry| {
            let (epoch, cluster, member) = parse(entry)?;
            let hash = *digest(&SHA256, cluster.as_bytes()).as_ref().first_chunk()?;
            Some(format!("{epoch}:{:016x}:{member}", u64::from_be_bytes(hash)))
        });
        let header = HeaderValue::try_from(Vec::from_iter(entries).join(","));
        self.request_header = header.ok().filter(|header| !header.is_empty());
    }
}

/// Returns the epoch's number, the cluster ID and the rest.
fn parse(text: &str) -> Option<(u64, &str, &str)> {
    let is_valid =
        text.len() <= BYTES_MAX && text.bytes().all(|it| it == b':' || it.is_ascii_hexdigit());
    let (epoch, rest) = text.split_once(':').filter(|_| is_valid)?;
    let (cluster, member) = rest.split_once(':')?;
    Some((epoch.parse().ok()?, cluster, member))
}

const EPOCH: &str = "x-conclave-epoch";
const VOID: &str = "x-conclave-epoch-void";
const RIVAL: &str = "x-conclave-rival";
const BYTES_MAX: usize = 128;
const CLUSTERS_MAX: usize = 16;
