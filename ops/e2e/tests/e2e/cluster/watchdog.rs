//! The harness notices what happens to the members of a real cluster.

use std::fs::File;
use std::io::Write as _;

use conclave_testkit::{Cluster, Signal, parent_of, signal, wait_until};

#[test]
#[should_panic(expected = "node-1 exited unexpectedly")]
fn a_member_that_crashes_fails_its_test() {
    let cluster = Cluster::start(1);
    let pid = cluster.nodes[0].pid;
    signal(pid, Signal::KILL).unwrap();
    wait_until("the exit", || parent_of(pid).is_none());
}

#[test]
#[should_panic(expected = "node-1 logged a panic")]
fn a_panic_in_a_members_log_fails_its_test() {
    let cluster = Cluster::start(1);
    let mut log = File::options().append(true).open(cluster.nodes[0].log_file()).unwrap();
    log.write_all(b"[ERROR] panicked at job.rs:7:1\n").unwrap();
}
