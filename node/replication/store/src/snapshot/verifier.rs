//! Verifies a snapshot's chunks: their numbering, digest chain, record count and state hash.
//!
//! Each chunk's *digest* covers its records and the previous digest. The *state hash* in the header
//! is an order-independent hash of all records.

use super::frame::Trailer;
use crate::state::{CHUNK_DIGEST_FIRST, ChunkDigest, SetHash, derive_chunk_digest};
use crate::v1::{SnapshotChunk, SnapshotHeader};

#[derive(Clone)]
pub(super) struct ChunkVerifier {
    chunks: u64,
    records: u64,
    digest: ChunkDigest,
    /// Whether chunk digests are recomputed and compared, rather than trusted.
    checks_digests: bool,
    hash: Option<SetHash>,
}

impl ChunkVerifier {
    /// A verifier that also checks the state hash, at the cost of one SHA-512 per record.
    pub(super) fn with_state_hash() -> Self {
        Self { hash: Some(SetHash::default()), ..Self::without_state_hash() }
    }

    /// A verifier that checks everything except the state hash.
    pub(super) fn without_state_hash() -> Self {
        Self { chunks: 0, records: 0, digest: CHUNK_DIGEST_FIRST, checks_digests: true, hash: None }
    }

    /// Trusts the chunks' digests. **The caller must have just computed or checked them, or check
    /// them next.** The file's own checksums protect them on disk.
    pub(super) fn trusting_digests(self) -> Self {
        Self { checks_digests: false, ..self }
    }

    /// Verifies the next chunk.
    pub(super) fn push(&mut self, chunk: &SnapshotChunk) -> Result<(), String> {
        if chunk.number != self.chunks {
            return Err(format!("chunk {} found where {} was expected", chunk.number, self.chunks));
        }
        let digest = if self.checks_digests {
            derive_chunk_digest(&self.digest, &chunk.records)
        } else {
            ChunkDigest::try_from(&chunk.digest[..]).unwrap_or_default()
        };
        if chunk.digest != digest[..] {
            return Err(format!("chunk {} does not match its digest", chunk.number));
        }
        self.digest = digest;
        self.chunks += 1;
        self.records += chunk.records.len() as u64;
        if let Some(hash) = &mut self.hash {
            chunk.records.iter().for_each(|record| hash.add_record(record));
        }
        Ok(())
    }

    pub(super) fn trailer(&self) -> Trailer {
        Trailer { chunks: self.chunks, records: self.records, digest: self.digest.to_vec() }
    }

    /// Checks that the chunks so far match the header's record count and state hash.
    pub(super) fn finish(&self, header: &SnapshotHeader) -> Result<(), String> {
        if self.records != header.record_count {
            return Err(format!(
                "it has {} records instead of {}",
                self.records, header.record_count
            ));
        }
        match &self.hash {
            Some(hash) if header.state_hash != hash.value().0[..] => {
                Err("its records do not match its state hash".to_owned())
            }
            _ => Ok(()),
        }
    }
}
