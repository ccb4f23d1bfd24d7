//! The staleness bound, and what clients see within it.

#![expect(clippy::disallowed_methods, reason = "ages are compared with real time")]

use std::time::Instant;

use conclave_testkit::{Node, Signal};

use super::*;

#[test]
fn plain_http_clients_read_their_writes_and_new_tokens_work_at_once() {
    let cluster = start_connected();
    let (east, west) = (cluster.api("east"), cluster.api("west"));
    delay_replication(&cluster);

    wait_until("a stale read", || write(&east).0 > version(&read(&west)));
    for _ in 0..3 {
        assert_eq!(write(&west).0, version(&read(&west)));
        let (written, index) = write(&east);
        assert_eq!(written, version(&read(&west.with_header("X-Vault-Index", &index))));

        let created = east.post("auth/token/create", json!({}));
        let response = read(&west.with_token(token(&created)));
        assert_eq!(response.status, 200, "{response}");
    }
    for strict in
        [linearizable(&west), west.with_header("X-Vault-Forward", "active-node"), east.clone()]
    {
        let (written, response) = (write(&east).0, read(&strict));
        assert_eq!((version(&response), age(&response)), (written, None));
    }

    let once = west.with_token(token(&east.post("auth/token/create", json!({"num_uses": 1}))));
    catch_up(&cluster);
    assert_eq!([read(&once).status, read(&once).status], [200, 403]);

    assert_eq!(read(&west.with_header("X-Conclave-Consistency", "eventual")).status, 400);
    assert_eq!(read(&west.with_header("X-Vault-Index", "999999")).status, 400);
    assert_eq!(read(&west.with_header("X-Conclave-Last-Write", "999999")).status, 200);
}

#[test]
fn messages_that_arrive_late_do_not_make_the_state_look_young() {
    let cluster = start("500ms", "10m");
    let (east, west) = (cluster.api("east"), cluster.api("west"));
    // With the first delay the leader's responses arrive in time; with the second, only heartbeats do.
    for delay_ms in [200, 1_000] {
        cluster.links.delay(0, 1, Duration::from_millis(delay_ms));
        for _ in 0..2 {
            let (written, acknowledged) = (write(&east).0, Instant::now());
            wait_until("the new version", || {
                let (overdue, response) = (acknowledged.elapsed(), read(&west));
                let is_current = version(&response) == written;
                assert!(is_current || age(&response) >= Some(overdue), "{overdue:?}: {response}");
                is_current
            });
        }
    }
}

#[test]
fn a_deposed_leader_keeps_neither_itself_nor_a_replica_fresh() {
    let limits = json!({"local_reads": {"max_staleness": "1s"}});
    let builder = Regions::builder().voters("east", 3).replicas("west", 1);
    let cluster = builder.configure("", limits).start();
    write(&cluster.api("east"));
    catch_up(&cluster);

    let leader = Node::leader(&cluster.nodes);
    cluster.links.isolate(&[leader, 3]);
    let (written, _) = write(&cluster.nodes[(leader + 1) % 3].api);
    std::thread::sleep(Duration::from_secs(1));
    for node in [leader, 3] {
        // Every read fails, but names the outage only once the node has detected it.
        cluster.nodes[node].api.retrying(&[503]).until("GET", SECRET, Value::Null, |response| {
            assert_eq!(response.status, 503, "{response}");
            response.text().contains("this node is cut off")
        });
    }
    cluster.links.heal();
    assert_eq!(version(&read(&cluster.api("west"))), written);
}

#[test]
fn the_time_that_a_replica_was_suspended_counts() {
    let cluster = start("500ms", "2s");
    cluster.nodes[1].signal(Signal::STOP).unwrap();
    cluster.isolate("west");
    std::thread::sleep(Duration::from_secs(3));
    cluster.nodes[1].signal(Signal::CONT).unwrap();
    let west = cluster.api("west");
    west.expect(503, "GET", SECRET, Value::Null);
    west.retrying(&[503]).wait_for(SECRET, |body| body.to_string().contains("is older than"));
    west.retrying(&[474, 501, 503]).wait_for_status("sys/health?standbyok", 474);
}
