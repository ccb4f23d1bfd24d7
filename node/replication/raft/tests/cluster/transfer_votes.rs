//! Tests that the votes of a leadership transfer keep the wire format of version 0.2.0.

use conclave_proto::v1;
use prost::Message;

use crate::support::{HEARTBEAT, simulate};

/// The request with which version 0.2.0 campaigns as node 2 in `term`.
fn released_request(term: u64, last: v1::LogId, is_transfer: bool) -> v1::VoteRequest {
    let [term, last_term, last_index] = [term, last.term, last.index].map(|number| number as u8);
    let mut bytes = vec![8, 2, 18, 4, 8, term, 16, 2, 26, 4, 8, last_term, 24, last_index];
    bytes.extend(if is_transfer { &[40, 1][..] } else { &[] });
    v1::VoteRequest::decode(&bytes[..]).expect("it decodes")
}

#[test]
fn only_a_transfer_from_the_current_leader_overrides_its_lease() {
    for voter in [1, 3] {
        simulate(996, async |mut cluster| {
            cluster.form(3).await;
            cluster.sleep(HEARTBEAT * 3).await;
            let last = cluster.nodes[&1].log.state().last.expect("a log");
            for (terms_ahead, is_transfer, granted) in
                [(1, false, false), (0, true, false), (2, true, false), (1, true, true)]
            {
                let request = released_request(last.term + terms_ahead, last, is_transfer);
                let reply = cluster.raft(voter).on_vote(request).await.expect("a reply");
                assert_eq!(reply.granted, granted, "node {voter}: {request:?}");
            }
        });
    }
}

#[test]
fn a_successor_campaigns_with_the_released_request() {
    simulate(997, async |mut cluster| {
        cluster.form(3).await;
        cluster.sleep(HEARTBEAT * 3).await;
        let last = cluster.nodes[&1].log.state().last.expect("a log");
        cluster.raft(1).transfer_leadership_to(2).await.expect("node 2 takes over");
        assert_eq!(cluster.router.last_vote(), Some(released_request(last.term + 1, last, true)));
    });
}
