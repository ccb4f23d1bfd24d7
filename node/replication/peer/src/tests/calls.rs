//! Tests the RPCs between members, their authorization, and hostile connections.

use super::*;

#[tokio::test]
async fn every_call_makes_the_round_trip() {
    let server = serve(host()).await;
    let (transport, target) = (server.member(2), server.target());
    assert!(vote(&transport, &target, 2).await.expect("a reply").granted);
    let read = transport.read_index(&target, v1::ReadIndexRequest { from: 2, term: 1 }).await;
    assert!(matches!(
        read.expect("a reply").outcome,
        Some(v1::read_index_reply::Outcome::Point(v1::ReadPoint { index: 42, .. }))
    ));
    let status =
        transport.status(&target, v1::StatusRequest { from: 2, ..Default::default() }).await;
    assert_eq!(status.expect("a reply").node_id, SERVER_ID);
    let transfer = v1::TransferRequest { from: 2, ..v1::TransferRequest::default() };
    assert_eq!(refusal(transport.transfer(&target, transfer).await), "out of order");
    let sealed = bytes::Bytes::from(vec![1; 3 << 20]);
    let forward = v1::ForwardRequest { from: 2, sealed: sealed.clone() };
    let reply = transport.forward(&target, forward, Duration::from_secs(10)).await;
    assert_eq!(reply.expect("a reply").sealed, sealed);
    let unseal = v1::PeerUnsealRequest { from: 2, ..Default::default() };
    assert_eq!(refusal(transport.peer_unseal(&target, unseal).await), "the policy says no");
}

#[tokio::test]
async fn an_append_stream_replies_in_order() {
    let server = serve(host()).await;
    let (transport, target) = (server.member(2), server.target());
    let (sender, requests) = tokio::sync::mpsc::channel(8);
    let requests = tokio_stream::wrappers::ReceiverStream::new(requests).boxed();
    let mut replies = transport.append(&target, requests).await.expect("it opens");
    for index in 1..=500 {
        sender.send(append(2, index)).await.expect("it is open");
        let expected = matched(append(2, index).prev);
        assert_eq!(replies.next().await.expect("a reply").expect("no error"), expected);
    }
    drop(sender);
    assert!(replies.next().await.is_none());
}

async fn heartbeat(
    transport: &TonicTransport,
    target: &Target,
    index: u64,
) -> Result<v1::AppendReply, PeerError> {
    let single = stream::iter([append(2, index)]).boxed();
    let mut replies = transport.append(target, single).await?;
    let reply = replies.next().await.expect("a reply");
    assert!(replies.next().await.is_none());
    reply
}

#[tokio::test]
async fn heartbeats_share_a_stream_until_one_is_cancelled() {
    let server = serve(host()).await;
    let (transport, target) = (server.member(2), server.target());
    for index in 1..=3 {
        let expected = matched(append(2, index).prev);
        assert_eq!(heartbeat(&transport, &target, index).await.expect("a reply"), expected);
    }
    assert_eq!(server.echo().streams.load(Ordering::Relaxed), 1);
    // A cancelled heartbeat may still get a reply, which the next heartbeat must not receive.
    let given_up = heartbeat(&transport, &target, 4).now_or_never();
    assert!(given_up.is_none());
    let expected = matched(append(2, 5).prev);
    assert_eq!(heartbeat(&transport, &target, 5).await.expect("a reply"), expected);
    assert_eq!(server.echo().streams.load(Ordering::Relaxed), 2);
}

#[tokio::test]
async fn a_reused_read_index_stream_authorizes_every_request() {
    let server = serve(host()).await;
    let (transport, target) = (server.member(2), server.target());
    let request = |from| transport.read_index(&target, v1::ReadIndexRequest { from, term: 1 });
    request(2).await.expect("a reply");
    assert!(refusal(request(3).await).contains("the member it claims"));
    request(2).await.expect("a reply on a new stream");
}

#[tokio::test]
async fn a_snapshot_arrives_intact() {
    let server = serve(host()).await;
    let (transport, target) = (server.member(2), server.target());
    let parts = snapshot_parts(2, 40);
    let reply = transport.snapshot(&target, stream::iter(parts.clone()).boxed()).await;
    reply.expect("installed");
    assert_eq!(*server.echo().snapshot_parts.lock().expect("no panic"), parts);
}

#[tokio::test]
async fn a_backup_arrives_intact_after_its_request() {
    let server = serve(host()).await;
    let (transport, target) = (server.member(2), server.target());
    let parts: Vec<_> = (0..12).map(|n| bytes::Bytes::from(vec![n; 1 << 20])).collect();
    let request = v1::ForwardRequest { from: 2, sealed: vec![99; 40].into() };
    let reply = transport.restore(&target, request, stream::iter(parts.clone()).boxed()).await;
    let sent = [vec![99; 40], parts.concat()].concat();
    assert_eq!(reply.expect("a reply").sealed, digest(&sent));
}

#[tokio::test]
async fn only_a_member_can_forward_a_restore() {
    let server = serve(host()).await;
    let target = server.target();
    let none = || stream::iter([bytes::Bytes::from_static(b"backup")]).boxed();
    let forward = |from| v1::ForwardRequest { from, ..v1::ForwardRequest::default() };
    let member = server.member(2);
    let reply = member.restore(&target, forward(3), none()).await;
    assert!(forward_refusal(reply).contains("the member it claims"));
    // A certificate from the cluster CA allows Raft RPCs, but only members may forward requests.
    let identity = make_signed_identity("newcomer", &server.host.ca, 8);
    let newcomer = TonicTransport::new(identity, system::ports());
    assert!(
        forward_refusal(newcomer.restore(&target, forward(8), none()).await).contains("claims")
    );
    let non_member = TonicTransport::new(make_identity("stranger"), system::ports());
    assert!(
        forward_refusal(non_member.restore(&target, forward(2), none()).await).contains("claims")
    );
}

/// A snapshot header and `count` chunks of 256 KiB.
pub(super) fn snapshot_parts(from: u64, count: u64) -> Vec<v1::SnapshotPart> {
    let start = v1::SnapshotStart { from, ..v1::SnapshotStart::default() };
    let chunk = |number| {
        let record = v1::SnapshotRecord {
            key: vec![1].into(),
            revision: number,
            value: vec![2; 256 << 10].into(),
        };
        v1::snapshot_part::Part::Chunk(v1::SnapshotChunk {
            number,
            records: vec![record],
            digest: vec![].into(),
        })
    };
    let parts = std::iter::once(v1::snapshot_part::Part::Start(Box::new(start)))
        .chain((0..count).map(chunk));
    parts.map(|part| v1::SnapshotPart { part: Some(part) }).collect()
}

#[tokio::test]
async fn sending_as_a_member_requires_that_members_key() {
    let server = serve(host()).await;
    let target = server.target();
    let member = server.member(2);
    assert!(refusal(vote(&member, &target, 3).await).contains("the member it claims"));
    let non_member = TonicTransport::new(make_identity("stranger"), system::ports());
    assert!(refusal(vote(&non_member, &target, 2).await).contains("the member it claims"));
    let forward = v1::ForwardRequest { from: 2, ..Default::default() };
    let reply = non_member.forward(&target, forward, Duration::from_secs(5)).await;
    assert!(forward_refusal(reply).contains("the member it claims"));
}

#[tokio::test]
async fn a_stream_ends_at_the_first_message_of_another_sender() {
    let server = serve(host()).await;
    let (transport, target) = (server.member(2), server.target());
    let requests = stream::iter([append(2, 1), append(3, 2), append(2, 3)]).boxed();
    let replies = transport.append(&target, requests).await.expect("it opens");
    let replies: Vec<_> = replies.collect().await;
    assert!(replies[0].is_ok());
    assert!(matches!(&replies[1], Err(PeerError::Refused { .. })), "{replies:?}");
    assert_eq!(replies.len(), 2);
    let headless = snapshot_parts(2, 2).split_off(1);
    let reply = transport.snapshot(&target, stream::iter(headless).boxed()).await;
    assert!(refusal(reply).contains("begin with its header"));
    let foreign = snapshot_parts(3, 1);
    let reply = transport.snapshot(&target, stream::iter(foreign).boxed()).await;
    assert!(refusal(reply).contains("the member it claims"));
    assert!(server.echo().snapshot_parts.lock().expect("no panic").is_empty());
}

#[tokio::test]
async fn a_certified_node_may_send_raft_rpcs_until_it_is_removed() {
    let server = serve(host()).await;
    let target = server.target();
    let identity = make_signed_identity("newcomer", &server.host.ca, 8);
    let transport = TonicTransport::new(identity, system::ports());
    assert!(vote(&transport, &target, 8).await.expect("a reply").granted);
    assert!(refusal(vote(&transport, &target, 7).await).contains("claims"));
    let forward = v1::ForwardRequest { from: 8, ..Default::default() };
    let reply = transport.forward(&target, forward, Duration::from_secs(5)).await;
    assert!(forward_refusal(reply).contains("claims"), "only known members forward");
    server.host.removed.lock().expect("no panic").push(8);
    assert!(refusal(vote(&transport, &target, 8).await).contains("claims"));
}

/// A node that rejoins keeps its key but gets a new ID. A lagging peer knows only the old ID, and
/// would never catch up if it rejected that node as leader.
#[tokio::test]
async fn a_rejoined_node_may_send_raft_rpcs_to_a_peer_that_knows_its_old_id() {
    let server = serve(host()).await;
    let target = server.target();
    let identity = make_signed_identity("again", &server.host.ca, 8);
    server.host.members.lock().expect("no panic").insert(identity.pin(), 7);
    let transport = TonicTransport::new(identity, system::ports());
    assert!(vote(&transport, &target, 8).await.expect("a reply").granted);
    let own = Some(v1::Seen { node_id: 8, ..v1::Seen::default() });
    let reply = transport.greet(&target, v1::GreetRequest { own, epoch: 1 }).await;
    assert!(!reply.expect("a reply").removed);
    let forward = v1::ForwardRequest { from: 8, ..Default::default() };
    let reply = transport.forward(&target, forward, Duration::from_secs(5)).await;
    assert!(forward_refusal(reply).contains("claims"), "only known members forward");
    assert!(refusal(vote(&transport, &target, 9).await).contains("claims"));
}

/// A leader can connect to a newly admitted node before that node knows the membership.
#[tokio::test]
async fn non_member_limits_end_when_the_caller_becomes_a_member() {
    let server = serve(host()).await;
    let target = server.target();
    let identity = make_identity("leader");
    let transport = TonicTransport::new(Arc::clone(&identity), system::ports());
    let request = |bytes| v1::ForwardRequest { from: 2, sealed: vec![7; bytes].into() };
    let limit = Duration::from_secs(5);
    let early = transport.forward(&target, request(1), limit).await;
    assert!(forward_refusal(early).contains("claims"));
    let longer = transport.forward(&target, request(1 << 20), limit).await;
    assert!(longer.is_err(), "a non-member may not send this much");
    let early = transport.forward(&target, request(1), limit).await;
    assert!(forward_refusal(early).contains("claims"));
    server.host.members.lock().expect("no panic").insert(identity.pin(), 2);
    let reply = transport.forward(&target, request(1 << 20), limit).await.expect("a reply");
    assert_eq!(reply.sealed.len(), 1 << 20);
}

/// Two clusters share a CA after one restores the other's backup.
#[tokio::test]
async fn a_node_of_another_cluster_with_the_same_ca_is_refused() {
    let server = serve(host()).await;
    let target = server.target();
    let directory = tempfile::tempdir().expect("a temporary directory");
    let identity = NodeIdentity::load_or_make(directory.path(), "other").expect("an identity");
    let csr = identity.make_csr("other").expect("a request");
    let ca = &server.host.ca;
    let certificate = ca.sign(&csr, 8, "other", &[6; 16]).expect("signed");
    identity.install(&certificate, ca.certificate_der()).expect("it fits");
    let transport = TonicTransport::new(identity, system::ports());
    assert!(refusal(vote(&transport, &target, 8).await).contains("claims"));
    let own = Some(v1::Seen { node_id: 8, ..v1::Seen::default() });
    let handshake = v1::GreetRequest { own, epoch: 1 };
    assert!(refusal(transport.greet(&target, handshake).await).contains("claims"));
}

#[tokio::test]
async fn the_start_up_handshake_accepts_a_removed_node_but_no_impostor() {
    let server = serve(Host { echo: None, ..host() }).await;
    let target = server.target();
    server.host.removed.lock().expect("no panic").push(8);
    let handshake = |node_id| v1::GreetRequest {
        own: Some(v1::Seen { node_id, boot_counter: 4, ..v1::Seen::default() }),
        epoch: 1,
    };
    let identity = make_signed_identity("gone", &server.host.ca, 8);
    let removed = TonicTransport::new(identity, system::ports());
    let reply = removed.greet(&target, handshake(8)).await.expect("a reply");
    assert_eq!((reply.seen.map(|seen| seen.boot_counter), reply.epoch), (Some(4), 7));
    assert!(refusal(removed.greet(&target, handshake(7)).await).contains("claims"));
    let fetch = v1::FetchSnapshotRequest { from: 8, reach_index: 3 };
    assert!(refusal(removed.fetch_snapshot(&target, fetch).await.map(drop)).contains("claims"));
    let non_member = TonicTransport::new(make_identity("nobody"), system::ports());
    assert!(refusal(non_member.greet(&target, handshake(8)).await).contains("claims"));
}

/// Otherwise its progress would be recorded for the real member, which would then seem rolled back.
#[tokio::test]
async fn an_old_cluster_node_with_a_conflicting_id_is_reported_as_removed() {
    let server = serve(Host { echo: None, ..host() }).await;
    let (member, target) = (server.member(8), server.target());
    let identity = make_signed_identity("old", &server.host.ca, 8);
    let other = TonicTransport::new(identity, system::ports());
    let own = Some(v1::Seen { node_id: 8, boot_counter: 99, ..v1::Seen::default() });
    let handshake = |epoch| v1::GreetRequest { own, epoch };
    let removal = v1::GreetReply { seen: None, epoch: 7, removed: true };
    assert_eq!(other.greet(&target, handshake(6)).await.expect("a reply"), removal);
    let refused = refusal(other.greet(&target, handshake(7)).await);
    assert!(refused.contains("claims"), "the server may be of the old cluster: {refused}");
    let reply = member.greet(&target, handshake(6)).await.expect("a reply");
    assert_eq!((reply.seen, reply.removed), (own, false));
}

#[tokio::test]
async fn a_fetched_snapshot_arrives_part_by_part() {
    let server = serve(Host { echo: None, ..host() }).await;
    let (transport, target) = (server.member(2), server.target());
    let fetch = v1::FetchSnapshotRequest { from: 2, reach_index: 3 };
    let parts = transport.fetch_snapshot(&target, fetch).await.expect("a reply");
    assert_eq!(parts.filter_map(|part| std::future::ready(part.ok())).count().await, 3);
}

#[tokio::test]
async fn raft_rpcs_are_refused_while_raft_is_not_running() {
    let server = serve(Host { echo: None, ..host() }).await;
    let (transport, target) = (server.member(2), server.target());
    assert!(refusal(vote(&transport, &target, 2).await).contains("Raft is not running"));
}

#[tokio::test]
async fn a_peer_with_another_key_is_unreachable_and_a_changed_pin_opens_new_connections() {
    let server = serve(host()).await;
    let transport = server.member(2);
    let mut wrong = server.target();
    wrong.member.spki_pin = vec![9; 32].into();
    let error = vote(&transport, &wrong, 2).await.expect_err("it is another key");
    assert!(matches!(error, PeerError::Unreachable { .. }), "{error}");
    assert!(vote(&transport, &server.target(), 2).await.is_ok());
    wrong.member.spki_pin = vec![].into();
    assert!(refusal(vote(&transport, &wrong, 2).await).contains("no key"));
}

#[tokio::test]
async fn an_absent_peer_is_unreachable_at_once() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it is bound");
    drop(listener);
    let server = serve(host()).await;
    let (transport, mut target) = (server.member(2), server.target());
    target.member.cluster_addr = address.to_string();
    let error = vote(&transport, &target, 2).await.expect_err("nobody listens");
    let PeerError::Unreachable { reason, .. } = error else { panic!("{error}") };
    assert!(reason.to_lowercase().contains("refused"), "the cause is named: {reason}");
}

#[tokio::test]
async fn only_a_closed_port_counts_as_refusing_connections() {
    let server = serve(host()).await;
    let (transport, target) = (server.member(2), server.target());
    let mut wrong = server.target();
    wrong.member.spki_pin = vec![9; 32].into();
    assert!(!transport.refuses_connections(&wrong, 2).await, "the TLS handshake fails");
    assert!(!transport.refuses_connections(&target, 2).await);
    server.stop.send(()).expect("it runs");
    server.ended.await.expect("it reports").expect("it ends well");
    // The first request may still use the broken connection.
    transport.refuses_connections(&target, 2).await;
    assert!(transport.refuses_connections(&target, 2).await);
}

async fn forward(transport: &TonicTransport, target: &Target) -> Result<(), ForwardError> {
    let request = v1::ForwardRequest { from: 2, ..Default::default() };
    transport.forward(target, request, Duration::from_secs(5)).await.map(|_| ())
}

#[tokio::test]
async fn a_forward_to_a_closed_port_or_wrong_key_is_reported_as_not_sent() {
    let server = serve(host()).await;
    let (transport, target) = (server.member(2), server.target());
    let mut wrong = server.target();
    wrong.member.spki_pin = vec![9; 32].into();
    let sent = forward(&transport, &wrong).await;
    assert!(matches!(sent, Err(ForwardError::NotSent { .. })), "TLS: {sent:?}");
    wrong.member.spki_pin = vec![].into();
    let sent = forward(&transport, &wrong).await;
    assert!(matches!(sent, Err(ForwardError::NotSent { .. })), "no key: {sent:?}");
    forward(&transport, &target).await.expect("it is served");
    // Stop the server while the client has an established connection.
    server.stop.send(()).expect("it runs");
    server.ended.await.expect("it reports").expect("it ends well");
    let mut sent = forward(&transport, &target).await;
    if matches!(sent, Err(ForwardError::Lost { .. })) {
        // The first request may still use the broken connection.
        sent = forward(&transport, &target).await;
    }
    let Err(ForwardError::NotSent { reason, .. }) = sent else { panic!("TCP: {sent:?}") };
    assert!(reason.to_lowercase().contains("refused"), "the cause is named: {reason}");
}

/// The server completes TLS with the right key, then closes the connection during the request.
#[tokio::test]
async fn a_forward_whose_connection_breaks_may_have_been_executed() {
    let ca = ClusterCa::make(&CLUSTER).expect("a CA");
    let identity = make_signed_identity("server", &ca, SERVER_ID);
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it is bound");
    let config = conclave_tls::peer_server_config(&identity).expect("a configuration");
    let acceptor = tokio_rustls::TlsAcceptor::from(config);
    let accept = async move {
        let (tcp, _) = listener.accept().await.expect("somebody connects");
        let mut tls = acceptor.accept(tcp).await.expect("a handshake");
        let mut first = [0; 64];
        tls.read_exact(&mut first).await.expect("a request begins");
    };
    system::ports().spawn.spawn("test breaker", accept.boxed());
    let member = v1::Member {
        node_id: SERVER_ID,
        cluster_addr: address.to_string(),
        spki_pin: identity.pin().as_bytes().to_vec().into(),
        ..v1::Member::default()
    };
    let target = Target { node_id: SERVER_ID, member };
    let transport = TonicTransport::new(make_identity("member"), system::ports());
    let sent = forward(&transport, &target).await;
    assert!(matches!(sent, Err(ForwardError::Lost { .. })), "{sent:?}");
}

#[tokio::test]
async fn the_recorder_captures_decrypted_traffic() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("frames.bin");
    let recorder = FrameRecorder::open(&path).expect("writable");
    let server = serve_recorded(host(), Some(recorder)).await;
    let (transport, target) = (server.member(2), server.target());
    let request = v1::ForwardRequest { from: 2, sealed: b"said above TLS".to_vec().into() };
    transport.forward(&target, request, Duration::from_secs(5)).await.expect("it is served");
    let recorded = std::fs::read(&path).expect("it was recorded");
    let occurrences = recorded.windows(14).filter(|window| window == b"said above TLS").count();
    assert_eq!(occurrences, 2, "the request and the response");
}

#[tokio::test]
async fn overdue_acknowledgements_end_a_stream_but_idling_does_not() {
    let server = serve(host()).await;
    let (transport, target) = (server.member(2), server.target());
    let (_idle, requests) = tokio::sync::mpsc::channel(8);
    let requests = tokio_stream::wrappers::ReceiverStream::new(requests).boxed();
    let mut idle = transport.append(&target, requests).await.expect("it opens");
    server.echo().mute.store(true, Ordering::Relaxed);
    let busy = stream::iter([append(2, 1), append(2, 2)]).chain(stream::pending()).boxed();
    let mut busy = transport.append(&target, busy).await.expect("it opens");
    let error = busy
        .next()
        .await
        .expect("a result before the timeout")
        .expect_err("nothing was acknowledged");
    assert!(error.to_string().contains("timed out"), "{error}");
    assert!(busy.next().await.is_none());
    assert!(idle.next().now_or_never().is_none(), "an idle stream stays open");
}

#[tokio::test]
async fn garbage_resets_and_idle_connections_do_not_end_the_accept_loop() {
    let server = serve(host()).await;
    let target = server.target();
    let mut silent = Vec::new();
    for round in 0..40_u8 {
        let mut tcp = TcpStream::connect(server.address).await.expect("it accepts");
        match round % 4 {
            0 => silent.push(tcp),
            1 => tcp.write_all(&[round; 300]).await.expect("it takes bytes"),
            2 => tcp.write_all(b"GET / HTTP/1.1\r\n\r\n").await.expect("it takes bytes"),
            _ => tcp.set_zero_linger().expect("closing sends a reset"),
        }
    }
    let mut garbage = TcpStream::connect(server.address).await.expect("it accepts");
    garbage.write_all(&[0xff; 64]).await.expect("it takes bytes");
    let mut rest = Vec::new();
    // The server sends a TLS alert and closes the connection, or resets it.
    garbage.read_to_end(&mut rest).await.ok();
    let transport = server.member(2);
    assert!(vote(&transport, &target, 2).await.expect("members are served").granted);
}

#[tokio::test]
async fn an_oversized_message_is_refused_and_the_server_keeps_running() {
    let server = serve(host()).await;
    let (transport, target) = (server.member(2), server.target());
    let sealed = vec![0; MESSAGE_BYTES_MAX + 1].into();
    let forward = v1::ForwardRequest { from: 2, sealed };
    let reply = transport.forward(&target, forward, Duration::from_secs(5)).await;
    assert!(reply.is_err());
    assert!(vote(&transport, &target, 2).await.is_ok());
}

#[tokio::test]
async fn stopping_ends_the_server_even_while_a_stream_is_open() {
    let server = serve(host()).await;
    let (transport, target) = (server.member(2), server.target());
    let open = stream::iter([append(2, 1)]).chain(stream::pending()).boxed();
    let mut replies = transport.append(&target, open).await.expect("it opens");
    assert!(replies.next().await.expect("a reply").is_ok());
    server.stop.send(()).expect("it runs");
    assert!(server.ended.await.expect("it reports").is_ok());
    assert!(TcpStream::connect(server.address).await.is_err(), "the port is closed");
}

#[tokio::test]
async fn idle_connections_do_not_keep_a_member_waiting() {
    let server = serve(host()).await;
    let mut idle = Vec::new();
    for _ in 0..crate::handshakes::HANDSHAKES_MAX + 64 {
        idle.push(tokio::net::TcpStream::connect(server.address).await.expect("it connects"));
    }
    let (transport, target) = (server.member(2), server.target());
    assert!(vote(&transport, &target, 2).await.expect("a reply").granted);
    let newest = idle.last().expect("there are some").try_read(&mut [0]);
    let still_open = newest.is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock);
    assert!(still_open, "the member was served only after the idle connections timed out");
}

#[tokio::test]
async fn only_a_member_announces_its_own_valid_addresses() {
    let server = serve(host()).await;
    let (transport, mut target) = (server.member(2), server.target());
    let _other = server.member(3);
    let request = |from, cluster_addr: &str| v1::AnnounceRequest {
        from,
        cluster_addr: cluster_addr.to_owned(),
        api_addr: "https://node.example:8200".to_owned(),
        ..Default::default()
    };
    // An announced address takes precedence over the membership's.
    transport.set_address(SERVER_ID, &std::mem::take(&mut target.member.cluster_addr));
    transport
        .send_announcement(&target, request(2, "node.example:8201").into())
        .await
        .expect("a reply");
    let for_another =
        transport.send_announcement(&target, request(3, "node.example:8201").into()).await;
    assert!(refusal(for_another).contains("key"));
    let unspecified = transport.send_announcement(&target, request(2, "0.0.0.0:8201").into()).await;
    assert!(refusal(unspecified).contains("cluster_addr"));
}
