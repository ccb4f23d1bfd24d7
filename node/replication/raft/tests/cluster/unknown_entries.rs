//! Tests that a node stops at an entry from a newer version, rather than skipping any of it.

use conclave_proto::v1;
use conclave_proto::v1::entry::Payload;
use prost::Message;

use crate::support::{Cluster, put, simulate};

/// Leaves node 1 stopped, with a last log entry that a newer version wrote. Returns its index.
async fn downgraded(cluster: &mut Cluster, payload: Option<Payload>) -> u64 {
    cluster.form(1).await;
    cluster.write("a", "1").await;
    cluster.stop(1).await;
    let log = cluster.open_log(1);
    let last = log.state().last.expect("entries");
    let id = v1::LogId { index: last.index + 1, ..last };
    let (done, stored) = crate::durable();
    log.append(vec![v1::Entry { id: Some(id), payload }], done);
    stored.await.expect("the writer ran").expect("it is on disk");
    log.close();
    id.index
}

#[test]
fn a_node_stops_at_a_command_with_an_unknown_field() {
    simulate(860, async |mut cluster| {
        // Append protobuf field 15, an unknown varint.
        let command = [put("a", "2").encode_to_vec(), vec![15 << 3, 1]].concat();
        let unknown = downgraded(&mut cluster, Some(Payload::Command(command.into()))).await;
        cluster.start(1).await;
        let fatal = |cluster: &Cluster| cluster.raft(1).status().fatal;
        let fatal = cluster.eventually("a fatal error", fatal).await;
        assert!(fatal.contains("unknown"), "{fatal}");
        assert_eq!(cluster.nodes[&1].state.applied_id().map(|id| id.index), Some(unknown - 1));
    });
}

#[test]
fn a_node_does_not_start_on_an_entry_of_an_unknown_kind() {
    simulate(861, async |mut cluster| {
        downgraded(&mut cluster, None).await;
        let refused =
            cluster.try_start(1).await.map(|_| ()).expect_err("the entry cannot be decoded");
        assert!(refused.to_string().contains("without payload"), "{refused}");
    });
}
