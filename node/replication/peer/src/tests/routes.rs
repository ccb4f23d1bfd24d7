//! Finding a member despite slow, failing or outdated DNS, and over a slow link.

use std::io;
use std::sync::mpsc;

use conclave_resolver::Resolver;

use super::*;
use crate::route::Origin;

/// A transport of member 2 with its own resolver, and the server under the name `node.test`.
fn by_name(
    server: &Running,
    look_up: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static,
) -> (Arc<TonicTransport>, Target) {
    let identity = make_identity("member");
    server.host.members.lock().expect("no panic").insert(identity.pin(), 2);
    let origin = Origin { identity, ports: system::ports(), resolver: Resolver::new(look_up) };
    let mut target = server.target();
    target.member.cluster_addr = format!("node.test:{}", server.address.port());
    (TonicTransport::with_origin(origin), target)
}

/// Retries as Raft does.
async fn wait_until_reachable(transport: &TonicTransport, target: &Target) {
    let ports = system::ports();
    let retrying = async {
        while vote(transport, target, 2).await.is_err() {
            ports.clock.sleep(Duration::from_millis(20)).await;
        }
    };
    ports.within(Duration::from_secs(60), retrying).await.expect("it becomes reachable");
}

async fn failure(transport: &TonicTransport, target: &Target) -> String {
    vote(transport, target, 2).await.expect_err("it is unreachable").to_string()
}

#[tokio::test]
async fn a_slow_look_up_is_shared_and_its_address_outlasts_the_name_server() {
    let server = serve(host()).await;
    let (answer, answers) = mpsc::channel();
    let (answers, queries) = (Mutex::new(answers), Arc::new(AtomicUsize::new(0)));
    let counter = Arc::clone(&queries);
    let (transport, target) = by_name(&server, move |_| {
        counter.fetch_add(1, Ordering::Relaxed);
        answers.lock().expect("no panic").recv().map_err(io::Error::other)
    });
    for _ in 0..2 {
        let reason = failure(&transport, &target).await;
        assert!(reason.contains("the name look-up has not finished"), "{reason}");
    }
    assert_eq!(queries.load(Ordering::Relaxed), 1);

    // Nothing listens at the first address, and the name server never answers again.
    answer.send(vec![([127, 0, 0, 2], 0).into(), server.address]).expect("it waits");
    wait_until_reachable(&transport, &target).await;
    server.stop.send(()).expect("it runs");
    server.ended.await.expect("it reports").expect("it ends well");
    // Fast failover depends on seeing the refusal. The first request may use the old connection.
    failure(&transport, &target).await;
    let reason = failure(&transport, &target).await;
    assert!(reason.contains("refused"), "{reason}");
}

#[tokio::test]
async fn a_hint_replaces_an_outdated_address_only_if_the_key_matches() {
    let (server, stranger) = (serve(host()).await, serve(host()).await);
    let (transport, target) = by_name(&server, |_| Ok(vec![([127, 0, 0, 2], 0).into()]));
    transport.add_hint(&target, stranger.address);
    for _ in 0..2 {
        failure(&transport, &target).await;
    }
    assert_eq!(transport.address_of(SERVER_ID), None);
    transport.add_hint(&target, server.address);
    wait_until_reachable(&transport, &target).await;
    assert_eq!(transport.address_of(SERVER_ID), Some(server.address));
}

#[tokio::test]
async fn an_announcement_locates_its_sender_and_the_members_that_it_reaches() {
    let server = serve(host()).await;
    let request = v1::AnnounceRequest {
        from: 2,
        cluster_addr: "node.test:8201".to_owned(),
        api_addr: "https://node.test:8200".to_owned(),
        ..Default::default()
    };
    let transport = server.member(2);
    vote(&transport, &server.target(), 2).await.expect("a reply");
    transport.send_announcement(&server.target(), request.clone().into()).await.expect("a reply");
    let announcement = Announcement { request, reached: vec![SERVER_ID] };
    transport.send_announcement(&server.target(), announcement).await.expect("a reply");
    let sightings = server.host.sightings.lock().expect("no panic");
    assert_eq!(sightings[0].address, Some(([127, 0, 0, 1], 8201).into()));
    assert_eq!(sightings[0].reached, Some(BTreeMap::new()));
    assert_eq!(sightings[1].reached, Some(BTreeMap::from([(SERVER_ID, server.address)])));
}

#[tokio::test]
async fn a_member_is_reached_although_every_handshake_takes_over_a_second() {
    let server = serve(host()).await;
    let relay = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let (transport, mut target) = (server.member(2), server.target());
    target.member.cluster_addr = relay.local_addr().expect("it is bound").to_string();
    let (ports, address) = (system::ports(), server.address);
    let relaying = async move {
        while let Ok((mut client, _)) = relay.accept().await {
            let delay = ports.clock.sleep(Duration::from_millis(1200));
            let connection = async move {
                delay.await;
                let mut server = TcpStream::connect(address).await.expect("it listens");
                tokio::io::copy_bidirectional(&mut client, &mut server).await.ok();
            };
            ports.spawn.spawn("test connection", connection.boxed());
        }
    };
    system::ports().spawn.spawn("test relay", relaying.boxed());
    wait_until_reachable(&transport, &target).await;
}
