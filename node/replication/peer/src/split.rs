//! Both ends of the `Split` service, and the proof of a promotion.
//!
//! ```text
//! proof = HMAC-SHA256(HKDF-SHA256(salt = cluster id, key = root key, info = DOMAIN), record)
//! ```

use std::sync::Arc;

use conclave_barrier::RootKey;
use conclave_ports::Ports;
use conclave_proto::v1;
use conclave_proto::v1::split_client::SplitClient;
use conclave_proto::v1::split_server::Split;
use conclave_tls::{Expect, NodeIdentity, SpkiPin};
use ring::{hkdf, hmac};
use tonic::{Request, Response, Status};

use crate::connect::{dial, single_channel};
use crate::service::{PeerService, caller_of};

/// Proves to a node that no longer knows the survivors that they had the root key.
pub struct PromotionKey(hmac::Key);

impl PromotionKey {
    /// Derives the key.
    #[must_use]
    pub fn derive(root_key: &RootKey, cluster_id: &[u8; 16]) -> Self {
        let key = hkdf::Salt::new(hkdf::HKDF_SHA256, cluster_id).extract(root_key.danger_expose());
        Self(key.expand(&[DOMAIN], hmac::HMAC_SHA256).expect("HKDF-SHA256 gives 32 bytes").into())
    }

    /// Returns the proof of an encoded promotion record.
    #[must_use]
    pub fn prove(&self, record: &[u8]) -> Vec<u8> {
        hmac::sign(&self.0, record).as_ref().to_vec()
    }

    /// Checks a proof in constant time.
    #[must_use]
    pub fn verify(&self, record: &[u8], proof: &[u8]) -> bool {
        hmac::verify(&self.0, record, proof).is_ok()
    }
}

/// Exchanges notices with `peer`. It opens a connection of its own, because the transport keeps its
/// connections by node ID, and the parts of a split cluster allocate the same IDs.
pub async fn exchange_notices(
    identity: &Arc<NodeIdentity>,
    ports: &Ports,
    peer: &v1::Member,
    notice: v1::SplitNotice,
) -> Option<v1::SplitNotice> {
    let expect = Expect::Pin(SpkiPin::from_bytes(&peer.spki_pin)?);
    let connection = dial(identity, ports, &peer.cluster_addr, expect).await.ok()?;
    let reply = SplitClient::new(single_channel(connection)).exchange(notice).await;
    reply.ok().map(Response::into_inner)
}

#[tonic::async_trait]
impl Split for PeerService {
    async fn exchange(
        &self,
        request: Request<v1::SplitNotice>,
    ) -> Result<Response<v1::SplitNotice>, Status> {
        let caller = caller_of(&request)?;
        self.access.check_ever_admitted(&caller)?;
        let reply = self.handler.split_notice(&caller.pin, request.get_ref());
        reply.map(Response::new).ok_or_else(|| Status::unavailable("it is not an active member"))
    }
}

const DOMAIN: &[u8] = b"conclave promotion proof v1";
