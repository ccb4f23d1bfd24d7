//! Tests the join handshake.

use super::*;

fn joiner(server: &Running) -> JoinOptions {
    JoinOptions {
        identity: make_identity("joiner"),
        ports: system::ports(),
        addresses: vec![server.address.to_string()],
        token_id: Vec::new(),
        secret: Zeroizing::new(vec![5; 32]),
        name: "joiner".to_owned(),
        cluster_addr: "127.0.0.1:8201".to_owned(),
        api_addr: "https://127.0.0.1:8200".to_owned(),
        non_voter: true,
        feature_level: 1,
        labels: Labels::default(),
    }
}

async fn join_error(params: &JoinOptions) -> JoinError {
    join_cluster(params).await.expect_err("it must be refused")
}

#[tokio::test]
async fn a_node_that_knows_the_secret_joins() {
    let server = serve(host()).await;
    for token_id in [&b""[..], b"token"] {
        let params = JoinOptions { token_id: token_id.to_vec(), ..joiner(&server) };
        let reply = join_cluster(&params).await.expect("the node is admitted");
        assert_eq!(reply.node_id, 9);
        let admitted = server.host.admitted.lock().expect("no panic").pop().expect("one");
        assert_eq!((admitted.name.as_str(), admitted.non_voter), ("joiner", true));
        assert_eq!(admitted.token_id, token_id);
    }
}

#[tokio::test]
async fn a_cluster_that_does_not_know_the_secret_gets_no_proof() {
    let server = serve(host()).await;
    let params = JoinOptions { secret: Zeroizing::new(vec![6; 32]), ..joiner(&server) };
    let error = join_error(&params).await;
    assert!(matches!(error, JoinError::NotTheCluster { .. }), "{error}");
    assert!(server.host.admitted.lock().expect("no panic").is_empty());
}

#[tokio::test]
async fn an_unknown_token_is_refused() {
    let server = serve(host()).await;
    let params = JoinOptions { token_id: b"other".to_vec(), ..joiner(&server) };
    assert!(matches!(join_error(&params).await, JoinError::NotAccepted { .. }));
    let params = JoinOptions { token_id: vec![1; 1000], ..joiner(&server) };
    assert!(matches!(join_error(&params).await, JoinError::NotAccepted { .. }));
}

#[tokio::test]
async fn names_and_addresses_are_checked_after_the_proof() {
    let server = serve(host()).await;
    for (params, field) in [
        (JoinOptions { name: "a/b".to_owned(), ..joiner(&server) }, "name"),
        (
            JoinOptions { cluster_addr: "0.0.0.0:1".to_owned(), ..joiner(&server) },
            "cluster address",
        ),
        (JoinOptions { api_addr: "no-scheme".to_owned(), ..joiner(&server) }, "API address"),
    ] {
        let error = join_error(&params).await;
        assert!(
            matches!(&error, JoinError::Refused { reason, .. } if reason.contains(field)),
            "{error}"
        );
    }
    assert!(server.host.admitted.lock().expect("no panic").is_empty());
}

#[tokio::test]
async fn a_joiner_follows_a_limited_number_of_redirects() {
    let leader = serve(host()).await;
    let follower = follower_of(leader.address).await;
    assert_eq!(join_cluster(&joiner(&follower)).await.expect("it follows").node_id, 9);
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let dead = listener.local_addr().expect("it is bound");
    drop(listener);
    let lost = follower_of(dead).await;
    let mut both = joiner(&lost);
    both.addresses.insert(0, dead.to_string());
    let error = join_error(&both).await.to_string();
    let parts = [JoinRefusal::NO_LINK_TO_LEADER, &dead.to_string(), &lost.address.to_string()];
    assert!(parts.iter().all(|part| error.contains(part)), "{error}");
    let far = follower_of(follower.address).await;
    assert!(join_cluster(&joiner(&far)).await.is_ok(), "two hops are fine");
    let (one, other) = (follower_of(dead).await, follower_of(dead).await);
    one.point_to(other.address);
    other.point_to(one.address);
    assert!(matches!(join_error(&joiner(&one)).await, JoinError::NoLeader { .. }));
    // If the first address is unreachable, the next one is tried.
    let mut params = joiner(&leader);
    params.addresses.insert(0, dead.to_string());
    assert!(join_cluster(&params).await.is_ok());
    // A refusal is reported in preference to an unreachable address, in any order.
    params.name = "a/b".to_owned();
    params.addresses.push(dead.to_string());
    assert!(matches!(join_error(&params).await, JoinError::Refused { .. }));
    params.addresses.clear();
    assert!(matches!(join_error(&params).await, JoinError::NoAddress));
}

async fn follower_of(leader: SocketAddr) -> Running {
    let follower = serve(host()).await;
    follower.point_to(leader);
    follower
}

/// Performs the handshake manually, so that each test can alter one input.
mod tampered {
    use super::*;
    use crate::connect::{dial, single_channel};
    use crate::proof::{EXPORTER_BYTES, EXPORTER_LABEL, Session};
    use conclave_proto::v1::join_client::JoinClient;
    use conclave_tls::Expect;
    use tonic::Code;
    use tonic::transport::Channel;

    struct ManualJoin {
        client: JoinClient<Channel>,
        session: Session,
        identity: Arc<NodeIdentity>,
        nonce: [u8; 32],
        cluster_nonce: [u8; 32],
    }

    async fn manual_join(server: &Running) -> ManualJoin {
        let identity = make_identity("joiner");
        let address = server.address.to_string();
        let tls = dial(&identity, &system::ports(), &address, Expect::AnyoneWhoProvesLater).await;
        let tls = tls.expect("it connects");
        let exporter =
            tls.get_ref().1.export_keying_material([0; EXPORTER_BYTES], EXPORTER_LABEL, None);
        let session = Session {
            exporter: exporter.expect("it is complete"),
            cluster_pin: server.identity.pin(),
            joiner_pin: identity.pin(),
        };
        let mut client = JoinClient::new(single_channel(tls));
        let nonce = [1; 32];
        let hello = v1::JoinHello { token_id: Vec::new().into(), nonce: nonce.to_vec().into() };
        let challenge = client.hello(hello).await.expect("a challenge").into_inner();
        assert!(session.verify_cluster_proof(&challenge.proof, &server.host.secret, &nonce));
        let cluster_nonce = challenge.nonce.as_ref().try_into().expect("32 bytes");
        ManualJoin { client, session, identity, nonce, cluster_nonce }
    }

    impl ManualJoin {
        fn request(&self, secret: &[u8]) -> v1::JoinRequest {
            let proof = self.session.node_proof(secret, &self.nonce, &self.cluster_nonce);
            v1::JoinRequest {
                proof: proof.to_vec().into(),
                nonce: self.nonce.to_vec().into(),
                name: "joiner".to_owned(),
                cluster_addr: "127.0.0.1:8201".to_owned(),
                api_addr: "https://127.0.0.1:8200".to_owned(),
                csr: self.identity.make_csr("joiner").expect("a request").into(),
                ..v1::JoinRequest::default()
            }
        }

        async fn code(&mut self, request: v1::JoinRequest) -> Code {
            match self.client.join(request).await {
                Ok(_) => Code::Ok,
                Err(status) => status.code(),
            }
        }
    }

    #[tokio::test]
    async fn a_proof_with_anything_changed_is_refused() {
        let server = serve(host()).await;
        let mut manual_join = manual_join(&server).await;
        let good = manual_join.request(&server.host.secret);
        let mut flipped = good.clone();
        let mut proof = flipped.proof.to_vec();
        proof[0] ^= 1;
        flipped.proof = proof.into();
        let wrong = [
            manual_join.request(&[6; 32]),
            flipped,
            v1::JoinRequest { nonce: vec![2; 32].into(), ..good.clone() },
            v1::JoinRequest { proof: Vec::new().into(), ..good.clone() },
            v1::JoinRequest { token_id: b"token".to_vec().into(), ..good.clone() },
        ];
        for request in wrong {
            assert_eq!(manual_join.code(request).await, Code::Unauthenticated);
        }
        let short = v1::JoinRequest { nonce: vec![2; 31].into(), ..good.clone() };
        assert_eq!(manual_join.code(short).await, Code::InvalidArgument);
        assert!(server.host.admitted.lock().expect("no panic").is_empty());
        assert_eq!(manual_join.code(good).await, Code::Ok);
    }

    #[tokio::test]
    async fn a_proof_cannot_be_replayed_on_another_connection() {
        let server = serve(host()).await;
        let first = manual_join(&server).await;
        let stolen = first.request(&server.host.secret);
        let mut second = manual_join(&server).await;
        assert_eq!(second.code(stolen).await, Code::Unauthenticated);
    }

    #[tokio::test]
    async fn another_nodes_certificate_request_is_refused() {
        let server = serve(host()).await;
        let mut manual_join = manual_join(&server).await;
        let csr = make_identity("other").make_csr("other").expect("a request");
        let request =
            v1::JoinRequest { csr: csr.into(), ..manual_join.request(&server.host.secret) };
        assert_eq!(manual_join.code(request).await, Code::InvalidArgument);
        assert!(server.host.admitted.lock().expect("no panic").is_empty());
    }
}
