//! The leader's side of a join: looks up the secret that authenticates the joining node, and adds
//! the node to the cluster.

use std::time::Duration;

use conclave_barrier::SealRecord;
use conclave_core::{Core, Error, ErrorCode};
use conclave_proto::v1;
use conclave_raft::{AddMember, MembershipError};
use serde_json::json;
use zeroize::Zeroizing;

use super::Membership;
use super::role::Role;
use crate::audit::fields;
use crate::cluster_ca;
use crate::errors::from_membership;
use crate::peer::{JoinRefusal, SEAL_ANSWER_ID, VerifiedJoin, derive_seal_answer};
use crate::phase::Phase;
use crate::running::Running;

impl Membership {
    /// The seal record, for a node that authenticates its join by decrypting the root key in it.
    pub(crate) fn seal_challenge(&self) -> Result<SealRecord, JoinRefusal> {
        let phase = self.base.phase();
        let Some(running) = phase.running() else {
            return match phase {
                Phase::Uninitialized => Err(JoinRefusal::Refused(JoinRefusal::ALONE.into())),
                _ => Err(JoinRefusal::NotReady("it is not an active cluster member".into())),
            };
        };
        self.base.check_not_initializing().map_err(into_refusal)?;
        running.seal_record().map_err(|error| JoinRefusal::NotReady(error.to_string()))
    }

    /// The secret that a joining node must prove it knows. `token_id` selects a join token's
    /// secret, one derived from the root key, or (if empty) the configured join secret.
    pub(crate) async fn join_secret(
        &self,
        token_id: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, JoinRefusal> {
        let phase = self.base.phase();
        let (running, core) = match phase.serving() {
            Ok(serving) => serving,
            // A member that is shutting down may be uninitialized, but still has its identity.
            Err(error)
                if error.code == ErrorCode::NotInitialized && self.identities.load().is_none() =>
            {
                return Err(JoinRefusal::Refused(JoinRefusal::ALONE.into()));
            }
            Err(error) => return Err(JoinRefusal::NotReady(error.to_string())),
        };
        if !running.raft.status().is_leader {
            let leader = running.remote_leader().map(|target| target.member.cluster_addr);
            return Err(JoinRefusal::NotLeader(leader));
        }
        if token_id.is_empty() {
            return self.join_secret.clone().ok_or(JoinRefusal::UnknownToken);
        }
        if token_id == SEAL_ANSWER_ID {
            let root_key = core.barrier().root_key();
            return Ok(derive_seal_answer(&root_key, &self.seal_challenge()?.cluster_id));
        }
        core.join_token_secret(token_id).await.map_err(|_| JoinRefusal::UnknownToken)
    }

    /// Admits an authenticated node, and audits its name, addresses and type of credential.
    pub(crate) async fn admit(&self, join: VerifiedJoin) -> Result<v1::JoinReply, JoinRefusal> {
        let request = join.request();
        let by = match request.token_id.as_ref() {
            b"" => "join secret",
            SEAL_ANSWER_ID => "shares",
            _ => "join token",
        };
        let logged = json!({
            "by": by, "name": request.name, "cluster_addr": request.cluster_addr,
            "api_addr": request.api_addr, "non_voter": request.non_voter,
        });
        let audit = self.auditor.begin_for_member(&request.name, "sys/storage/raft/join", logged);
        let audit = audit.await.map_err(into_refusal)?;
        let admitted = self.add_member(&join).await;
        let outcome = admitted.as_ref().map(|reply| fields(json!({"node_id": reply.node_id})));
        audit.end(outcome).await;
        admitted.map_err(into_refusal)
    }

    /// Consumes the join token, issues a certificate for a new node ID, and adds the node as a
    /// learner. Raft promotes it once it has caught up.
    ///
    /// The membership is committed before the reply is sent, because a node that receives the reply
    /// waits for the cluster indefinitely. If the reply is lost, the node joins again and replaces
    /// the unused member.
    async fn add_member(&self, join: &VerifiedJoin) -> Result<v1::JoinReply, Error> {
        let (phase, request) = (self.base.phase(), join.request());
        let (running, core) = phase.serving()?;
        self.base.check_not_initializing()?;
        let _reservation = NameReservation::new(self, &request.name)?;
        if request.feature_level < self.feature_level() {
            // An older version could not read the cluster's data.
            return Err(Error::invalid("this node is older than the cluster; upgrade it to join"));
        }
        let replaced = self.dead_member_named(running, &request.name).await?;
        let role = self.role_of(running, join, replaced)?;
        let token_id = &request.token_id;
        let has_token = !token_id.is_empty() && token_id != SEAL_ANSWER_ID;
        let bound_role =
            if has_token { core.join_token_is_for_tiebreaker(token_id).await? } else { None };
        self.check_expected_role(join, bound_role)?;
        if has_token {
            core.consume_join_token(token_id).await?;
        }
        if let Some(replaced) = replaced {
            running.raft.remove_member(replaced).await.map_err(from_membership)?;
        }
        let mut signed = None;
        let new_member = |node_id| {
            let certificates = sign(core, join, node_id, running.cluster_id);
            signed =
                Some(certificates.map_err(|error| MembershipError::Refused(error.to_string()))?);
            let member = member(join, node_id, role);
            Ok(AddMember { voter: member.voter_wanted, member })
        };
        let member = running.raft.admit_member(Box::new(new_member)).await;
        let member = member.map_err(from_membership)?;
        let (certificate, ca_certificate) =
            signed.ok_or_else(|| Error::internal("a member was admitted without a certificate"))?;
        let (node_id, voter) = (member.node_id, member.voter_wanted);
        self.topology.on_report(node_id, join.labels().clone());
        self.store_role(running, node_id, join, role, bound_role).await?;
        tracing::info!(name = member.name, node_id, voter, "a node has joined");
        let status = running.raft.status();
        let others = status.members.into_iter().map(|view| view.member);
        let mut members: Vec<_> = others.filter(|other| other.node_id != node_id).collect();
        members.push(member);
        Ok(v1::JoinReply {
            node_id,
            cluster_id: running.cluster_id.to_vec().into(),
            certificate: certificate.into(),
            ca_certificate: ca_certificate.into(),
            membership: Some(v1::Membership { configs: Vec::new(), members }),
            recovery: status.recovery,
        })
    }

    /// The ID of the existing member with this name, if any. Fails if that member responds, because
    /// only an operator may replace a live member.
    async fn dead_member_named(&self, running: &Running, name: &str) -> Result<Option<u64>, Error> {
        let members = running.raft.status().members;
        let Some(old) = members.into_iter().find(|view| view.member.name == name) else {
            return Ok(None);
        };
        if self.is_alive(running, &old.member).await {
            return Err(Error::invalid(format!(
                "a member named {name} is alive; remove it first with `conclave operator remove-peer {name}`, or join under another name"
            )));
        }
        Ok(Some(old.member.node_id))
    }

    /// Whether another member responds. One lost packet or slow sync does not make it dead.
    pub(crate) async fn is_alive(&self, running: &Running, member: &v1::Member) -> bool {
        for _ in 0..ALIVE_CHECKS {
            if self.request_status(running, member, ALIVE_CHECK_MAX).await.is_some() {
                return true;
            }
            self.base.ports.clock.sleep(ALIVE_CHECK_PAUSE).await;
        }
        false
    }
}

/// Ensures that only one node with a given name is being admitted at a time.
struct NameReservation<'a> {
    membership: &'a Membership,
    name: &'a str,
}

impl<'a> NameReservation<'a> {
    fn new(membership: &'a Membership, name: &'a str) -> Result<Self, Error> {
        if membership.admitting().insert(name.to_owned()) {
            return Ok(Self { membership, name });
        }
        Err(Error::new(
            ErrorCode::Unavailable,
            "a node of this name is being admitted; try again once it is a member",
        ))
    }
}

impl Drop for NameReservation<'_> {
    fn drop(&mut self) {
        self.membership.admitting().remove(self.name);
    }
}

fn member(join: &VerifiedJoin, node_id: u64, role: Role) -> v1::Member {
    let request = join.request();
    v1::Member {
        node_id,
        name: request.name.clone(),
        cluster_addr: request.cluster_addr.clone(),
        api_addr: request.api_addr.clone(),
        spki_pin: join.pin().as_bytes().to_vec().into(),
        voter_wanted: role == Role::Voter,
        approved: !request.token_id.is_empty() && !join.labels().tiebreaker,
    }
}

/// Signs the joining node's CSR. Returns its certificate and the CA certificate.
fn sign(
    core: &Core,
    join: &VerifiedJoin,
    node_id: u64,
    cluster_id: [u8; 16],
) -> Result<(Vec<u8>, Vec<u8>), Error> {
    let ca = cluster_ca::load(core)?;
    let certificate = ca
        .sign(&join.request().csr, node_id, &join.request().name, &cluster_id)
        .map_err(|e| Error::invalid(format!("the certificate request was refused: {e}")))?;
    Ok((certificate, ca.certificate_der().to_vec()))
}

fn into_refusal(error: Error) -> JoinRefusal {
    match error.code {
        ErrorCode::InvalidRequest | ErrorCode::PermissionDenied => {
            JoinRefusal::Refused(error.to_string())
        }
        _ => JoinRefusal::NotReady(error.to_string()),
    }
}

const ALIVE_CHECKS: u32 = 3;
const ALIVE_CHECK_MAX: Duration = Duration::from_secs(2);
const ALIVE_CHECK_PAUSE: Duration = Duration::from_millis(500);
