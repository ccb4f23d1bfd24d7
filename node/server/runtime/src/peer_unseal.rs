//! Peer unseal: a sealed member obtains the root key from the leader, encrypted to an ephemeral
//! HPKE key of the member.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use conclave_barrier::RootKey;
use conclave_core::{Core, Error, ErrorCode};
use conclave_memory::SecretKey;
use conclave_proto::v1;
use serde_json::json;

use crate::audit::fields;
use crate::auditor::Auditor;
use crate::base::Base;
use crate::peer::{TonicTransport, UnsealContext, UnsealKey, seal_root_key};
use crate::running::Running;
use crate::topology::Topology;

/// Requests the root key on a sealed member, and serves such requests on the leader.
pub(crate) struct PeerUnsealer {
    base: Arc<Base>,
    topology: Arc<Topology>,
    transport: Arc<TonicTransport>,
    auditor: Arc<Auditor>,
    /// A random ID for this process, by which the leader distinguishes a restart from a retry.
    process_id: [u8; 16],
    /// The key pair for this node's requests. The leader accepts one per process, so it is reused
    /// for every retry until the node is unsealed.
    request_key: Mutex<Option<Arc<UnsealKey>>>,
    /// For each member that was sent the root key, by node ID: the process and public key of its
    /// latest request.
    grants: Mutex<BTreeMap<u64, Grant>>,
}

struct Grant {
    process_id: [u8; 16],
    public_key: Vec<u8>,
}

impl PeerUnsealer {
    pub(crate) fn new(
        base: &Arc<Base>,
        topology: &Arc<Topology>,
        transport: &Arc<TonicTransport>,
        auditor: &Arc<Auditor>,
    ) -> Arc<Self> {
        Arc::new(Self {
            base: base.clone(),
            topology: topology.clone(),
            transport: transport.clone(),
            auditor: auditor.clone(),
            process_id: base.ports.random(),
            request_key: Mutex::default(),
            grants: Mutex::default(),
        })
    }

    /// Requests the root key from the leader.
    pub(crate) async fn fetch_root_key(&self, running: &Running) -> Option<RootKey> {
        let leader = running.remote_leader()?;
        let key = {
            let mut slot = self.request_key();
            if slot.is_none() {
                *slot = UnsealKey::make().ok().map(Arc::new);
            }
            slot.clone()?
        };
        let request = v1::PeerUnsealRequest {
            from: running.node_id,
            boot_id: self.process_id.to_vec().into(),
            hpke_public_key: key.public().to_vec().into(),
        };
        let context = unseal_context(running, &request, leader.node_id).ok()?;
        let reply = match self.transport.peer_unseal(&leader, request).await {
            Ok(reply) => reply,
            Err(error) => {
                tracing::debug!(%error, "no root key from the leader yet");
                return None;
            }
        };
        let plaintext = key
            .open(&context, &reply)
            .inspect_err(
                |error| tracing::warn!(%error, "cannot decrypt the root key from the leader"),
            )
            .ok()?;
        let bytes: &[u8; 32] = plaintext.as_slice().try_into().ok()?;
        Some(RootKey::new(SecretKey::fill_with(|key| key.copy_from_slice(bytes))))
    }

    pub(crate) fn discard_request_key(&self) {
        *self.request_key() = None;
    }

    /// Sends the root key to a member, if the configuration allows. Each process of the member may
    /// request it for only one public key.
    pub(crate) async fn serve(
        &self,
        request: v1::PeerUnsealRequest,
    ) -> Result<v1::PeerUnsealReply, Error> {
        let (phase, policy) = (self.base.phase(), &self.base.config.peer_unseal);
        let (running, core) = phase.serving()?;
        if !policy.allow {
            return Err(denied("peer unseal is not allowed by this cluster's configuration"));
        }
        // The read barrier ensures that a member removed by another leader gets nothing.
        running
            .raft
            .read_barrier()
            .await
            .map_err(|e| Error::new(ErrorCode::Unavailable, format!("{e}; try again")))?;
        // This node may have been sealed meanwhile.
        self.base.phase().serving()?;
        let members = running.raft.status().members;
        let Some(requester) = members.iter().find(|view| view.member.node_id == request.from)
        else {
            return Err(denied("peer unseal is only for members"));
        };
        if self.topology.record()?.labels.get(&request.from).is_some_and(|labels| labels.tiebreaker)
        {
            return Err(denied("a tiebreaker never receives the root key"));
        }
        if !requester.member.approved && !policy.allow_join_secret_members {
            return Err(denied("peer unseal is only for members that joined with a join token"));
        }
        let logged = json!({"by": "peer unseal", "node_id": request.from});
        let name = &requester.member.name;
        let audit = self.auditor.begin_for_member(name, "sys/unseal", logged).await?;
        let reply = self.encrypt_root_key(&request, running, core);
        audit.end(reply.as_ref().map(|_| fields(json!({"given": true})))).await;
        reply
    }

    fn encrypt_root_key(
        &self,
        request: &v1::PeerUnsealRequest,
        running: &Running,
        core: &Core,
    ) -> Result<v1::PeerUnsealReply, Error> {
        let context = unseal_context(running, request, running.node_id)?;
        let root_key = core.barrier().root_key();
        let reply = seal_root_key(&context, &request.hpke_public_key, root_key.danger_expose())
            .map_err(|error| Error::invalid(error.to_string()))?;
        let public_key = request.hpke_public_key.to_vec();
        self.record_grant(request.from, Grant { process_id: context.boot_id, public_key })?;
        tracing::info!(node_id = request.from, "the root key was given to a member by peer unseal");
        Ok(reply)
    }

    /// Records that a member was sent the root key. Fails if the same process has already used
    /// another public key. A retry with the same key is allowed, because the reply may have been
    /// lost.
    fn record_grant(&self, node_id: u64, grant: Grant) -> Result<(), Error> {
        let mut grants = self.grants.lock().expect("no code panics while it holds this");
        if let Some(last) = grants.get(&node_id)
            && last.process_id == grant.process_id
            && last.public_key != grant.public_key
        {
            return Err(denied("this node has already received the key since it started"));
        }
        grants.insert(node_id, grant);
        Ok(())
    }

    fn request_key(&self) -> MutexGuard<'_, Option<Arc<UnsealKey>>> {
        self.request_key.lock().expect("no code panics while it holds this")
    }
}

/// The values that the encrypted root key is bound to.
fn unseal_context(
    running: &Running,
    request: &v1::PeerUnsealRequest,
    sender: u64,
) -> Result<UnsealContext, Error> {
    let boot_id = request.boot_id.as_ref().try_into();
    Ok(UnsealContext {
        cluster_id: running.cluster_id.to_vec(),
        boot_id: boot_id.map_err(|_| Error::invalid("the boot id is not 16 bytes long"))?,
        giver: sender,
        taker: request.from,
    })
}

fn denied(why: &str) -> Error {
    Error::new(ErrorCode::PermissionDenied, why)
}
