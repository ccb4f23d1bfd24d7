//! Peer unseal: transfers the root key from an unsealed leader to a member.
//!
//! ```text
//! HPKE (RFC 9180, base mode), DHKEM(X25519, HKDF-SHA256), HKDF-SHA256, AES-256-GCM
//! info = m("conclave peer unseal v1", cluster id, boot id, sender's node id, recipient's node id)
//! m    = each part after its length, 32 bits, big-endian; node ids are 8 bytes, big-endian
//! ```
//!
//! The recipient's key is ephemeral, so decrypting a recorded TLS session later does not reveal the
//! root key. HPKE's base mode does not authenticate the sender; the pinned TLS session does.

use conclave_proto::v1;
use rustls::crypto::aws_lc_rs::hpke::DH_KEM_X25519_HKDF_SHA256_AES_256 as SUITE;
use rustls::crypto::hpke::{EncapsulatedSecret, Hpke as _, HpkePrivateKey, HpkePublicKey};
use zeroize::Zeroizing;

use crate::proof::length_prefixed;

/// The context to which the encrypted root key is bound.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnsealContext {
    /// The cluster ID.
    pub cluster_id: Vec<u8>,
    /// The recipient's boot ID.
    pub boot_id: [u8; 16],
    /// The node ID of the leader that sends the key.
    pub giver: u64,
    /// The node ID of the member that receives the key.
    pub taker: u64,
}

impl UnsealContext {
    fn info(&self) -> Vec<u8> {
        let (giver, taker) = (self.giver.to_be_bytes(), self.taker.to_be_bytes());
        let parts: [&[u8]; 5] = [DOMAIN, &self.cluster_id, &self.boot_id, &giver, &taker];
        length_prefixed(parts.into_iter())
    }
}

/// The root key could not be encrypted or decrypted.
#[derive(Debug, thiserror::Error)]
pub enum UnsealError {
    /// The recipient's public key is invalid.
    #[error("the requesting peer's public key is invalid; it must retry")]
    PublicKey,
    /// The response was encrypted for another key or context.
    #[error("cannot decrypt the root key; request it from the leader again")]
    Open,
    /// The random source failed.
    #[error("cannot generate a key for peer unseal; try again")]
    Make,
}

/// An ephemeral key for one request.
pub struct UnsealKey {
    public: Vec<u8>,
    private: HpkePrivateKey,
}

impl UnsealKey {
    /// Generates an ephemeral key pair.
    ///
    /// # Errors
    /// [`UnsealError::Make`] if the random source fails.
    pub fn make() -> Result<Self, UnsealError> {
        let (public, private) = SUITE.generate_key_pair().map_err(|_| UnsealError::Make)?;
        Ok(Self { public: public.0, private })
    }

    /// The public key to send.
    #[must_use]
    pub fn public(&self) -> &[u8] {
        &self.public
    }

    /// Decrypts the response.
    ///
    /// # Errors
    /// [`UnsealError::Open`] if it was modified, or is for another key or context.
    pub fn open(
        &self,
        context: &UnsealContext,
        reply: &v1::PeerUnsealReply,
    ) -> Result<Zeroizing<Vec<u8>>, UnsealError> {
        let encapsulated = EncapsulatedSecret(reply.encapsulated.to_vec());
        SUITE
            .open(&encapsulated, &context.info(), &[], &reply.ciphertext, &self.private)
            .map(Zeroizing::new)
            .map_err(|_| UnsealError::Open)
    }
}

/// Encrypts the root key to a request's public key. **The caller must authorize the recipient.**
///
/// # Errors
/// [`UnsealError::PublicKey`] if it is not an X25519 key.
pub fn seal_root_key(
    context: &UnsealContext,
    public: &[u8],
    root_key: &[u8],
) -> Result<v1::PeerUnsealReply, UnsealError> {
    if public.len() != PUBLIC_BYTES {
        return Err(UnsealError::PublicKey);
    }
    let (encapsulated, ciphertext) = SUITE
        .seal(&context.info(), &[], root_key, &HpkePublicKey(public.to_vec()))
        .map_err(|_| UnsealError::PublicKey)?;
    Ok(v1::PeerUnsealReply { encapsulated: encapsulated.0.into(), ciphertext: ciphertext.into() })
}

const DOMAIN: &[u8] = b"conclave peer unseal v1";
const PUBLIC_BYTES: usize = 32;

#[cfg(test)]
mod tests {
    use super::*;

    fn context() -> UnsealContext {
        UnsealContext { cluster_id: vec![1; 16], boot_id: [2; 16], giver: 3, taker: 4 }
    }

    #[test]
    fn the_recipient_decrypts_the_root_key() {
        let key = UnsealKey::make().expect("a key");
        let reply = seal_root_key(&context(), key.public(), b"root key").expect("a valid key");
        assert!(!reply.ciphertext.windows(8).any(|window| window == b"root key"));
        assert_eq!(
            key.open(&context(), &reply).expect("the key and context match").as_slice(),
            b"root key"
        );
    }

    #[test]
    fn another_context_or_key_fails_to_decrypt() {
        for other in [
            UnsealContext { cluster_id: vec![9; 16], ..context() },
            UnsealContext { boot_id: [9; 16], ..context() },
            UnsealContext { giver: 4, taker: 3, ..context() },
        ] {
            let key = UnsealKey::make().expect("a key");
            let reply = seal_root_key(&context(), key.public(), b"root key").expect("a valid key");
            assert!(matches!(key.open(&other, &reply), Err(UnsealError::Open)), "{other:?}");
        }
        let (key, another) = (UnsealKey::make().expect("a key"), UnsealKey::make().expect("a key"));
        let reply = seal_root_key(&context(), key.public(), b"root key").expect("a valid key");
        assert!(matches!(another.open(&context(), &reply), Err(UnsealError::Open)));
    }

    #[test]
    fn malformed_keys_and_replies_are_errors() {
        assert!(matches!(seal_root_key(&context(), b"short", b"k"), Err(UnsealError::PublicKey)));
        for reply in [
            v1::PeerUnsealReply::default(),
            v1::PeerUnsealReply {
                encapsulated: vec![0; 32].into(),
                ciphertext: vec![0; 40].into(),
            },
        ] {
            let key = UnsealKey::make().expect("a key");
            assert!(matches!(key.open(&context(), &reply), Err(UnsealError::Open)));
        }
    }
}
