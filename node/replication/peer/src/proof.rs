//! The proofs of the join handshake.
//!
//! ```text
//! cluster proof = HMAC-SHA256(secret, m("conclave join cluster v1", exporter, cluster pin, joiner pin, joiner nonce))
//! node proof    = HMAC-SHA256(secret, m("conclave join node v1",    exporter, cluster pin, joiner pin, joiner nonce, cluster nonce))
//! m(a, b, …)    = len(a) ‖ a ‖ len(b) ‖ b ‖ …        each length 32 bits, big-endian
//! ```
//!
//! The exporter (RFC 8446 §7.5) and the pins bind a proof to one TLS session, so it cannot be
//! relayed. **The secret must have at least 256 random bits**, because any client can obtain a
//! cluster proof and attack it offline.

use conclave_tls::SpkiPin;
use ring::hmac;

/// The TLS session to which a proof is bound. Both ends compute the same values.
pub(crate) struct Session {
    pub(crate) exporter: [u8; EXPORTER_BYTES],
    pub(crate) cluster_pin: SpkiPin,
    pub(crate) joiner_pin: SpkiPin,
}

/// A nonce of either side.
pub(crate) type Nonce = [u8; NONCE_BYTES];

impl Session {
    pub(crate) fn cluster_proof(&self, secret: &[u8], joiner: &Nonce) -> [u8; PROOF_BYTES] {
        sign(secret, &self.message(CLUSTER_DOMAIN, &[joiner]))
    }

    /// Verifies the cluster's proof in constant time.
    pub(crate) fn verify_cluster_proof(&self, proof: &[u8], secret: &[u8], joiner: &Nonce) -> bool {
        verify(secret, &self.message(CLUSTER_DOMAIN, &[joiner]), proof)
    }

    pub(crate) fn node_proof(
        &self,
        secret: &[u8],
        joiner: &Nonce,
        cluster: &Nonce,
    ) -> [u8; PROOF_BYTES] {
        sign(secret, &self.message(NODE_DOMAIN, &[joiner, cluster]))
    }

    /// Verifies the joining node's proof in constant time.
    pub(crate) fn verify_node_proof(
        &self,
        proof: &[u8],
        secret: &[u8],
        joiner: &Nonce,
        cluster: &Nonce,
    ) -> bool {
        verify(secret, &self.message(NODE_DOMAIN, &[joiner, cluster]), proof)
    }

    /// Derives the cluster's nonce with a per-process HMAC key, so a handshake needs no state.
    pub(crate) fn derive_cluster_nonce(
        &self,
        process_key: &[u8; 32],
        token_id: &[u8],
        joiner: &Nonce,
    ) -> Nonce {
        sign(process_key, &self.message(NONCE_DOMAIN, &[token_id, joiner]))
    }

    fn message(&self, domain: &str, rest: &[&[u8]]) -> Vec<u8> {
        let fixed: [&[u8]; 4] = [
            domain.as_bytes(),
            &self.exporter,
            self.cluster_pin.as_bytes(),
            self.joiner_pin.as_bytes(),
        ];
        length_prefixed(fixed.iter().chain(rest).copied())
    }
}

/// Concatenates the parts, each after its length as a big-endian `u32`.
pub(crate) fn length_prefixed<'a>(parts: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut message = Vec::new();
    for part in parts {
        let length = u32::try_from(part.len()).expect("parts are shorter than 4 GiB");
        message.extend_from_slice(&length.to_be_bytes());
        message.extend_from_slice(part);
    }
    message
}

fn sign(secret: &[u8], message: &[u8]) -> [u8; PROOF_BYTES] {
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), message);
    tag.as_ref().try_into().expect("HMAC-SHA256 has 32 bytes")
}

fn verify(secret: &[u8], message: &[u8], proof: &[u8]) -> bool {
    hmac::verify(&hmac::Key::new(hmac::HMAC_SHA256, secret), message, proof).is_ok()
}

pub(crate) const EXPORTER_BYTES: usize = 32;
pub(crate) const EXPORTER_LABEL: &[u8] = b"EXPORTER-conclave-join-v1";
pub(crate) const NONCE_BYTES: usize = 32;
const PROOF_BYTES: usize = 32;
const CLUSTER_DOMAIN: &str = "conclave join cluster v1";
const NODE_DOMAIN: &str = "conclave join node v1";
const NONCE_DOMAIN: &str = "conclave join nonce v1";

#[cfg(test)]
mod tests {
    use super::*;

    fn session() -> Session {
        Session {
            exporter: [1; 32],
            cluster_pin: SpkiPin::from_bytes(&[2; 32]).expect("32 bytes"),
            joiner_pin: SpkiPin::from_bytes(&[3; 32]).expect("32 bytes"),
        }
    }

    /// The expected values were computed by another implementation of HMAC, from the formula in
    /// this module's documentation.
    #[test]
    fn proofs_match_the_golden_vectors() {
        let session = session();
        let (secret, joiner, cluster) = ([4; 32], [5; 32], [6; 32]);
        assert_eq!(
            hex::encode(session.cluster_proof(&secret, &joiner)),
            "ac5522a48fc9a2f2d117ea423e98c56beca660c3f53ce6b93164310680c78c9a"
        );
        assert_eq!(
            hex::encode(session.node_proof(&secret, &joiner, &cluster)),
            "6b7c5046cf8b79ee9dce2e02e52e44b5906b0303cbab85dc77f773479ccdccb5"
        );
    }

    #[test]
    fn every_input_changes_both_proofs() {
        let (secret, joiner, cluster) = ([4; 32], [5; 32], [6; 32]);
        let cluster_proof = session().cluster_proof(&secret, &joiner);
        let node_proof = session().node_proof(&secret, &joiner, &cluster);
        assert!(session().verify_cluster_proof(&cluster_proof, &secret, &joiner));
        assert!(session().verify_node_proof(&node_proof, &secret, &joiner, &cluster));
        let other_pin = SpkiPin::from_bytes(&[9; 32]).expect("32 bytes");
        for changed in [
            Session { exporter: [9; 32], ..session() },
            Session { cluster_pin: other_pin, ..session() },
            Session { joiner_pin: other_pin, ..session() },
            Session {
                cluster_pin: session().joiner_pin,
                joiner_pin: session().cluster_pin,
                ..session()
            },
        ] {
            assert!(!changed.verify_cluster_proof(&cluster_proof, &secret, &joiner));
            assert!(!changed.verify_node_proof(&node_proof, &secret, &joiner, &cluster));
        }
        assert!(!session().verify_cluster_proof(&cluster_proof, &[9; 32], &joiner));
        assert!(!session().verify_cluster_proof(&cluster_proof, &secret, &[9; 32]));
        assert!(!session().verify_node_proof(&node_proof, &secret, &cluster, &joiner));
        assert!(!session().verify_node_proof(&cluster_proof, &secret, &joiner, &cluster));
        assert!(!session().verify_cluster_proof(&cluster_proof[..31], &secret, &joiner));
        assert!(!session().verify_cluster_proof(&[], &secret, &joiner));
    }

    #[test]
    fn length_prefixes_make_the_encoding_unambiguous() {
        let split = |parts: &[&[u8]]| length_prefixed(parts.iter().copied());
        assert_ne!(split(&[b"ab", b"c"]), split(&[b"a", b"bc"]));
        assert_ne!(split(&[b"ab"]), split(&[b"ab", b""]));
    }
}
