//! Tests slow and silent links, and resumed fetches.

use conclave_ports::{Clock, Ports};
use conclave_proto::v1::snapshot_part::Part;

use super::*;
use crate::liveness::{Monitored, Receipts};

/// Relays one connection to the server, at 80 kB/s toward it.
async fn slow_link(server: &Running) -> Target {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let (mut target, address) = (server.target(), server.address);
    target.member.cluster_addr = listener.local_addr().expect("it is bound").to_string();
    let Ports { clock, spawn, .. } = system::ports();
    let relay = async move {
        let (mut from_client, mut to_client) = listener.accept().await?.0.into_split();
        let (mut from_server, mut to_server) = TcpStream::connect(address).await?.into_split();
        let throttled = async {
            let mut bytes = vec![0; 8_000];
            while let length @ 1.. = from_client.read(&mut bytes).await? {
                to_server.write_all(&bytes[..length]).await?;
                clock.sleep(Duration::from_millis(100)).await;
            }
            Ok(())
        };
        futures::future::try_join(throttled, tokio::io::copy(&mut from_server, &mut to_client))
            .await
    };
    spawn.spawn_contained("slow link", relay.map(drop).boxed());
    target
}

#[tokio::test]
async fn an_entry_that_takes_longer_than_every_timeout_is_acknowledged() {
    let server = serve(host()).await;
    let (transport, target) = (server.member(2), slow_link(&server).await);
    let payload = Some(v1::entry::Payload::Command(vec![7; 930_000].into()));
    let request =
        v1::AppendRequest { entries: vec![v1::Entry { id: None, payload }], ..append(2, 1) };
    let requests = stream::iter([request, append(2, 2)]).boxed();
    let mut replies = transport.append(&target, requests).await.expect("it opens");
    let reply = replies.next().await.expect("a reply").expect("no timeout");
    assert_eq!(reply, matched(append(2, 1).prev));
    assert!(transport.delivery_count(SERVER_ID) > 0);
}

/// A clock on which each sleep ends at its second poll.
#[derive(Default)]
struct VirtualClock(Arc<Mutex<Duration>>);

impl Clock for VirtualClock {
    fn wall_ms(&self) -> u64 {
        0
    }
    fn monotonic(&self) -> Duration {
        *self.0.lock().expect("no panic")
    }
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        let now = Arc::clone(&self.0);
        conclave_ports::yield_once()
            .map(move |()| *now.lock().expect("no panic") += duration)
            .boxed()
    }
}

#[tokio::test]
async fn silence_ends_a_read_or_a_blocked_write_within_three_seconds() {
    for writes in [false, true] {
        let ((near, mut far), clock) = (tokio::io::duplex(64), Arc::new(VirtualClock::default()));
        let mut near = Monitored::client(near, clock.clone(), Receipts::default());
        let mut received = Vec::new();
        let mut waiting = match writes {
            true => async { near.write_all(&[0; 100]).await }.boxed(),
            false => async { near.read_to_end(&mut received).await.map(drop) }.boxed(),
        };
        for byte in 0..50 {
            far.write_all(&[byte]).await.expect("there is room");
            assert!(futures::poll!(&mut waiting).is_pending(), "one byte is a sign of life");
            tokio::task::yield_now().await;
        }
        let last_byte = clock.monotonic();
        assert_eq!(waiting.await.expect_err("silence").kind(), std::io::ErrorKind::TimedOut);
        assert_eq!(clock.monotonic() - last_byte, Duration::from_millis(2_750));
        near.read_to_end(&mut received).await.expect_err("it stays silent");
        assert_eq!(received, Vec::from_iter(0..50));
    }
}

#[tokio::test]
async fn a_resumed_fetch_omits_stored_chunks_of_the_same_snapshot_only() {
    let server = serve(host()).await;
    let (transport, target) = (server.member(2), server.target());
    let fetch = |from, header| {
        let request = Some(v1::FetchSnapshotRequest { from, reach_index: 4 });
        transport.resume_fetch(&target, v1::ResumeFetchRequest { request, header, chunks: 2 })
    };
    for (header, expected) in
        [(None, vec![2]), (Some(v1::SnapshotHeader::default()), vec![0, 1, 2])]
    {
        let parts: Vec<_> = fetch(2, header).await.expect("it opens").collect().await;
        let numbers = parts.into_iter().filter_map(|part| match part.expect("a part").part? {
            Part::Chunk(chunk) => Some(chunk.number),
            Part::Start(_) => None,
        });
        assert_eq!(numbers.collect::<Vec<_>>(), expected);
    }
    assert!(refusal(fetch(3, None).await).contains("the member it claims"));
    let start = Some(v1::SnapshotStart { from: 3, ..v1::SnapshotStart::default() });
    let offer = transport.offer_snapshot(&target, v1::SnapshotOffer { start, file_bytes: 1 });
    assert!(refusal(offer.await).contains("the member it claims"));
}
