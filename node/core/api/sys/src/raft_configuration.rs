//! `sys/storage/raft/configuration`: the members, for `raft list-peers`.

use conclave_kernel::Error;
use conclave_kernel::cluster_secrets::{self, BACKUP_PUBLIC_KEY};
use conclave_kernel::endpoint::{Context, Endpoint};
use conclave_kernel::internal::{Data, typed};
use conclave_kernel::operator::{Member, MemberHealth};
use conclave_mount::effects::SHOWS;
use conclave_routes::status::{Peer, PeerHealth, Peers, RAFT_CONFIGURATION, RaftConfiguration};

pub(crate) fn route() -> Endpoint {
    typed(RAFT_CONFIGURATION, "List the cluster's members.", read).does(SHOWS)
}

async fn read(cx: &mut Context<'_>) -> Result<Data<RaftConfiguration>, Error> {
    let backup_key = cluster_secrets::get(cx.tx, BACKUP_PUBLIC_KEY)?.unwrap_or_default();
    let list = cx.kernel.operator.members().await?;
    let config = Peers {
        index: list.index,
        epoch: list.epoch,
        backup_key: hex::encode(&backup_key[..]),
        servers: list.members.iter().map(peer).collect(),
    };
    Data::new(&RaftConfiguration { config })
}

fn peer(member: &Member) -> Peer {
    Peer {
        address: member.cluster_addr.clone(),
        api_addr: member.api_addr.clone(),
        health: member.health.as_ref().map(health),
        leader: member.leader,
        node_id: member.name.clone(),
        protocol_version: "3".into(),
        raft_id: member.node_id,
        voter: member.voter,
    }
}

fn health(health: &MemberHealth) -> PeerHealth {
    PeerHealth {
        applied_index: health.applied_index,
        sealed: health.sealed,
        state_hash: hex::encode(&health.state_hash),
        unfit: health.unfit,
    }
}
