//! Deterministic encryption of path segments with AES-256-SIV, so that a row can be looked up by
//! its encrypted path.
//!
//! ```text
//! encrypted path:  namespace id 16 │ mount id 16 │ segment │ segment │ …
//! segment:         key id 1 (never 0) │ SIV tag 16 │ encrypted padded name
//! padded name:     name in UTF-8 │ 0x80 │ 0x00 …     to 16, 32 or a multiple of 64, at most 1024
//! ```
//!
//! Equal names encrypt to equal segments only in the same directory of the same mount. The
//! ciphertext reveals a path's depth, its number of siblings and the padded length of each name. A
//! *key ID* names the *path secret*, the secret in the keyring from which each mount's key is
//! derived. IDs start at 1, which reserves segments that start with byte 0 for the barrier's own
//! rows.

use aes_siv::KeyInit;
use aes_siv::siv::Aes256Siv;
use bytes::Bytes;
use conclave_memory::SecretKey;

use crate::aead::push_field;
use crate::derive::derive_key;
use crate::error::{BarrierError, damaged};
use crate::path::{MountId, NamespaceId};

/// The longest name: the largest padded size, minus the end mark.
pub(crate) const NAME_BYTES_MAX: usize = PADDED_BYTES_MAX - 1;

const PADDED_BYTES_MAX: usize = 1024;
const END_MARK: u8 = 0x80;

/// The key that encrypts the path segments of one mount.
pub(crate) struct PathKey {
    id: u8,
    key: SecretKey<64>,
    /// The namespace ID and the mount ID.
    root: [Bytes; 2],
}

impl PathKey {
    /// `K = HKDF(path secret, "conclave v1 names", id · namespace · mount)` (RFC 5869). The 64
    /// bytes are the MAC key and the encryption key of AES-256-SIV.
    pub(crate) fn derive<const N: usize>(
        secret: &SecretKey<N>,
        id: u8,
        cluster_id: &[u8; 16],
        namespace: NamespaceId,
        mount: MountId,
    ) -> Self {
        let context: [&[u8]; 3] = [&[id], &namespace.0, &mount.0];
        let key = derive_key(secret, cluster_id, "conclave v1 names", &context);
        let root = [&namespace.0, &mount.0].map(|id| Bytes::copy_from_slice(id));
        Self { id, key, root }
    }

    /// The ID of the path secret, which is the first byte of each encrypted segment.
    pub(crate) fn id(&self) -> u8 {
        self.id
    }

    /// The namespace ID and the mount ID, which precede the encrypted segments of every path.
    pub(crate) fn root(&self) -> &[Bytes] {
        &self.root
    }

    /// `id ‖ SIV-Encrypt(K, S1 = id · parent, P = pad(name))` (RFC 5297, deterministic: no nonce).
    ///
    /// `parent` is the encrypted segments between the mount and this name.
    pub(crate) fn encrypt(&self, parent: &[Bytes], name: &str) -> Result<Bytes, BarrierError> {
        check_name(name)?;
        let ciphertext = self.siv().encrypt([self.associated_data(parent)], &pad(name));
        let ciphertext = ciphertext.expect("one header and one name are within SIV's limits");
        let mut segment = Vec::with_capacity(1 + ciphertext.len());
        segment.push(self.id);
        segment.extend_from_slice(&ciphertext);
        Ok(segment.into())
    }

    /// The inverse of [`Self::encrypt`]. Accepts only the canonical padding, so a name has exactly
    /// one valid ciphertext.
    pub(crate) fn decrypt(&self, parent: &[Bytes], segment: &[u8]) -> Result<String, BarrierError> {
        let Some((&id, ciphertext)) = segment.split_first() else {
            return Err(damaged("an empty name"));
        };
        if id != self.id {
            return Err(damaged("a name under another key"));
        }
        let padded = self.siv().decrypt([self.associated_data(parent)], ciphertext);
        let padded = padded.map_err(|_| damaged("a name that fails authentication"))?;
        let name = unpad(padded).ok_or_else(|| damaged("a name with wrong padding"))?;
        check_name(&name).map_err(|_| damaged("a name that could not be written"))?;
        Ok(name)
    }

    /// The cipher has mutable state, so each use builds its own from the locked key.
    fn siv(&self) -> Aes256Siv {
        Aes256Siv::new(self.key.expose().into())
    }

    fn associated_data(&self, parent: &[Bytes]) -> Vec<u8> {
        let mut data = Vec::with_capacity(5 + parent.iter().map(|s| 4 + s.len()).sum::<usize>());
        push_field(&mut data, &[self.id]);
        for segment in parent {
            push_field(&mut data, segment);
        }
        data
    }
}

fn check_name(name: &str) -> Result<(), BarrierError> {
    let refuse = |why: String| Err(BarrierError::BadName(why));
    if name.is_empty() {
        return refuse(
            "a name must not be empty; every segment needs at least one character".into(),
        );
    }
    if name.contains(['/', '\0']) {
        return refuse("a segment must not contain '/' or a NUL byte; split it or rename".into());
    }
    if name.len() > NAME_BYTES_MAX {
        let bytes = name.len();
        return refuse(format!(
            "a name has {bytes} bytes, the limit is {NAME_BYTES_MAX}; use a shorter one"
        ));
    }
    Ok(())
}

/// The smallest of 16, 32 and the multiples of 64 that holds a name and its end mark.
fn padded_len(name_len: usize) -> usize {
    match name_len + 1 {
        0..=16 => 16,
        17..=32 => 32,
        longer => longer.next_multiple_of(64),
    }
}

fn pad(name: &str) -> Vec<u8> {
    let mut padded = vec![0; padded_len(name.len())];
    padded[..name.len()].copy_from_slice(name.as_bytes());
    padded[name.len()] = END_MARK;
    padded
}

/// Removes the padding. Returns `None` unless it is exactly what [`pad`] produces.
fn unpad(mut padded: Vec<u8>) -> Option<String> {
    let end = padded.iter().rposition(|byte| *byte != 0)?;
    if padded[end] != END_MARK || padded.len() != padded_len(end) {
        return None;
    }
    padded.truncate(end);
    String::from_utf8(padded).ok()
}

#[cfg(test)]
mod tests;
