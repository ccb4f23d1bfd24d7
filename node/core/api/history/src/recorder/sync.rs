//! Records the values that secrets sync sends.

use std::sync::Arc;

use bytes::Bytes;
use conclave_barrier::{HashPurpose, NamespaceId};
use conclave_kernel::mounts::MountRecord;
use conclave_kernel::{Error, Kernel, Operation, namespaces};
use conclave_mount::pattern;
use conclave_sync_state::{Author, DestinationId};
use prost::Message;

use super::Count;
use crate::fingerprint::Format;
use crate::record::{Action, Actor, DISPLAY_NAME_CHARACTERS_MAX, digest};
use crate::{History, declared};

/// A value that is about to be sent to a destination.
pub struct SyncRead<'a> {
    /// The namespace of the secret and the destination.
    pub namespace: NamespaceId,
    /// Where it goes.
    pub destination: &'a DestinationId,
    /// The tokens that chose the destination's settings and the source. Their leak includes this read.
    pub authors: Vec<&'a Author>,
    /// The secret's mount.
    pub mount: Arc<MountRecord>,
    /// The path in the mount that reads the secret.
    pub path: &'a str,
    /// The secret's version; 0 if it has none.
    pub version: u64,
    /// A JSON object with the values. Only their fingerprints are kept.
    pub values: Bytes,
    /// The cluster time.
    pub now_ms: u64,
}

impl SyncRead<'_> {
    /// Records the value as a read by the destination, unless the history is off.
    ///
    /// # Errors
    /// The history's settings cannot be read.
    pub fn record(self, kernel: &Kernel) -> Result<(), Error> {
        let Some(history) = History::of(kernel) else { return Ok(()) };
        let sink = history.sink(&kernel.transaction())?;
        if !sink.is_on {
            return Ok(());
        }
        let actor = self.actor(kernel);
        let Self { namespace, mount, path, version, values, now_ms, .. } = self;
        let count = |name: String, action, secret| {
            let count = Count { object: (mount.clone(), name), action, secret, namespace, now_ms };
            count.add_as(&sink.buffer, kernel, &actor.digest, || actor.clone());
        };
        let (route, effects) = declared::of_request(kernel, &mount, Operation::Read, path);
        let secret = Some((Format::Plain(version), values));
        count(effects.object_at(route, path).into_owned(), Action::Read, secret);
        if let Some(role) = effects.role {
            count(pattern::translate(route, path, role).to_string(), Action::Use, None);
        }
        Ok(())
    }

    fn actor(&self, kernel: &Kernel) -> Actor {
        let short = |author: &&Author| Author {
            token: author.token.first_chunk().map(digest).unwrap_or_default(),
            entity_id: author.entity_id.clone(),
            time_ms: author.time_ms,
            ..Author::default()
        };
        let name = format!("sync-{}", self.destination);
        let actor = Actor {
            display_name: name.chars().take(DISPLAY_NAME_CHARACTERS_MAX).collect(),
            namespace: namespaces::stored_id(self.namespace),
            authors: self.authors.iter().map(short).collect(),
            ..Actor::default()
        };
        let hash = kernel.barrier.keyed_hash(HashPurpose::Fingerprint, &actor.encode_to_vec());
        Actor { digest: digest(&hash), ..actor }
    }
}
