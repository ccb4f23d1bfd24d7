//! Keeps a client away from a cluster that a forced promotion or a recovery has replaced.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use http::{HeaderMap, HeaderValue};

/// The newest epoch that a client has seen. The client sends it with its requests. A node in an older
/// epoch of the same cluster refuses them unexecuted, and the client tries another node.
///
/// Clones share the epoch. To carry it to another client or process, see
/// [`ConnectOptions::with_seen_epoch`](crate::ConnectOptions::with_seen_epoch).
#[derive(Debug, Clone, Default)]
pub struct SeenEpoch(Arc<Mutex<Option<HeaderValue>>>);

impl SeenEpoch {
    /// The epoch as opaque text; `None` if the cluster was never promoted or recovered.
    pub fn export(&self) -> Option<String> {
        Some(self.lock().as_ref()?.to_str().ok()?.to_owned())
    }

    /// Adopts the result of [`Self::export`], unless it is malformed or an older epoch.
    pub fn raise(&self, exported: &str) {
        let Some((epoch, cluster)) = parse(exported) else { return };
        let mut seen = self.lock();
        let known = seen.as_ref().and_then(|seen| parse(seen.to_str().ok()?));
        if known.is_none_or(|known| known.0 <= epoch || known.1 != cluster)
            && let Ok(header) = HeaderValue::try_from(exported)
        {
            *seen = Some(header);
        }
    }

    /// Replaces the header in a request. A proxy's caller could otherwise make nodes look failed.
    pub(crate) fn add_to(&self, request: &mut HeaderMap) {
        match self.lock().clone() {
            Some(seen) => request.insert(EPOCH, seen),
            None => request.remove(EPOCH),
        };
    }

    pub(crate) fn observe(&self, response: &HeaderMap) {
        if let Some(void) = response.get(VOID) {
            self.lock().take_if(|seen| *seen == *void);
        }
        if let Some(epoch) = response.get(EPOCH).and_then(|value| value.to_str().ok()) {
            self.raise(epoch);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<HeaderValue>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the epoch's number and the cluster ID.
fn parse(text: &str) -> Option<(u64, &str)> {
    let (epoch, rest) = text.split_once(':').filter(|_| text.len() <= BYTES_MAX)?;
    Some((epoch.parse().ok()?, rest.split_once(':')?.0))
}

const EPOCH: &str = "x-conclave-epoch";
const VOID: &str = "x-conclave-epoch-void";
const BYTES_MAX: usize = 1024;
