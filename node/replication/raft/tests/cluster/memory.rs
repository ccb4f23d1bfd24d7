//! Tests that replaying a log takes bounded memory. A simulated cluster runs in one thread, so
//! counting that thread's allocations is deterministic.
#![allow(unsafe_code, reason = "an allocator has no safe interface")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

use conclave_proto::v1;
use conclave_proto::v1::entry::Payload;
use prost::Message;

use crate::support::{Cluster, key, put, simulate};

const REPLAY_BYTES_MAX: isize = 4 << 20;

#[test]
fn a_leader_replays_large_or_many_entries_in_bounded_memory() {
    let large = Payload::Command(large_command().encode_to_vec().into());
    for (payload, count) in [(large, 100), (Payload::Blank(v1::Blank {}), 100_000)] {
        simulate(870, async |mut cluster| {
            cluster.form(1).await;
            cluster.stop(1).await;
            let log = cluster.open_log(1);
            let last = log.state().last.expect("entries");
            let entry = |offset| v1::Entry {
                id: Some(v1::LogId { index: last.index + offset, ..last }),
                payload: Some(payload.clone()),
            };
            let (done, stored) = crate::durable();
            log.append((1..=count).map(entry).collect(), done);
            stored.await.expect("the writer ran").expect("it is on disk");
            log.close();
            check_replay(&mut cluster, 1, last.index + count).await;
        });
    }
}

#[test]
fn a_follower_catches_up_with_its_log_in_bounded_memory() {
    simulate(871, async |mut cluster| {
        cluster.form(3).await;
        let leader = cluster.raft(cluster.leader().await);
        for _ in 0..60 {
            leader.propose(large_command()).await.expect("the command commits");
        }
        let last = cluster.write("a", "1").await.revision;
        wait_for_apply(&cluster, 3, last).await;
        cluster.stop(3).await;
        check_replay(&mut cluster, 3, last).await;
        assert_eq!(cluster.read(3, "a").await.as_deref(), Some("1"));
    });
}

/// A write whose condition fails. The state's simulated disk is in memory too, and must not grow.
fn large_command() -> v1::Command {
    let kind = v1::condition::Kind::Key(v1::KeyCondition { key: Some(key("absent")), revision: 1 });
    let conditions = vec![v1::Condition { kind: Some(kind) }];
    v1::Command { conditions, ..put("a", &"x".repeat(250_000)) }
}

/// Starts a node with an empty state, and checks its peak memory until it has applied `last`.
async fn check_replay(cluster: &mut Cluster, id: u64, last: u64) {
    let opened = cluster.open(id);
    HELD_AND_PEAK.set((0, 0));
    cluster.start_opened(opened).await.expect("the node starts");
    wait_for_apply(cluster, id, last).await;
    let (_, peak) = HELD_AND_PEAK.get();
    println!("replaying {last} entries held {peak} bytes");
    assert!(peak < REPLAY_BYTES_MAX);
}

async fn wait_for_apply(cluster: &Cluster, id: u64, last: u64) {
    let has_applied = |cluster: &Cluster| cluster.raft(id).status().applied_index >= last;
    cluster.eventually("the last entry", |cluster| has_applied(cluster).then_some(())).await;
}

thread_local! {
    /// The bytes that this thread has allocated and not freed since the last reset, and their peak.
    static HELD_AND_PEAK: Cell<(isize, isize)> = const { Cell::new((0, 0)) };
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

struct Counting;

fn count(bytes: isize) {
    let (held, peak) = HELD_AND_PEAK.get();
    HELD_AND_PEAK.set((held + bytes, peak.max(held + bytes)));
}

// SAFETY: Every call is forwarded to `System` unchanged, and counting does not allocate.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size().cast_signed());
        // SAFETY: The caller upholds the contract of `alloc`.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        count(-layout.size().cast_signed());
        // SAFETY: `pointer` came from `System` with this layout.
        unsafe { System.dealloc(pointer, layout) }
    }
}
