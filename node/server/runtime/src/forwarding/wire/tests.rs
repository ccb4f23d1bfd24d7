use std::collections::BTreeMap;

use conclave_memory::SecretKey;

use super::*;

const TO_LEADER: Route = Route { from: 2, to: 5 };

fn cipher(secret: u8, salt: u8) -> PeerCipher {
    let secret = SecretKey::fill_with(|key| key.fill(secret));
    PeerCipher::danger_from_secret(&secret, [7; 16], [salt; 16])
}

fn request() -> Request {
    Request {
        id: "the-id".to_owned(),
        operation: Operation::Write,
        path: "secret/data/canary".to_owned(),
        namespace: "team".to_owned(),
        token: Some(Token::new("hvs.canary".to_owned())),
        body: Bytes::from_static(br#"{"data":{"canary":1}}"#),
        query: BTreeMap::from([("version".to_owned(), "3".to_owned())]),
        client: Some([192, 0, 2, 7].into()),
        headers: BTreeMap::from([("x-team".to_owned(), vec!["a".to_owned(), "b".to_owned()])]),
        forwarded_from: String::new(),
        idempotency: Some(Idempotency::Numbered(RequestNumber {
            session: Bytes::from_static(b"session"),
            sequence: 9,
            low_water: 4,
        })),
        read_level: ReadLevel::AtRevision(77),
        wrap: Some(Wrap { ttl_ms: 60_000, format: WrapFormat::Jwt }),
        codes: PassCodes::new(["phone:canary", "key:7"]).expect("they are valid"),
        kv_mount: "secret/".to_owned(),
        time_limit: Duration::from_millis(1234),
    }
}

/// The request as the leader receives it.
fn round_trip(request: &Request) -> Request {
    let (follower, leader) = (cipher(1, 1), cipher(1, 2));
    let (message, _) = encrypt_request(&follower, TO_LEADER, request).expect("it is small");
    let (decrypted, _) = decrypt_request(&leader, TO_LEADER, &message.sealed).expect("it decrypts");
    decrypted.expect("it is understood")
}

#[test]
fn every_field_of_a_request_is_forwarded() {
    let (sent, received) = (request(), round_trip(&request()));
    assert_eq!(received.id, sent.id);
    assert_eq!(received.operation as u32, sent.operation as u32);
    assert_eq!((&received.path, &received.namespace), (&sent.path, &sent.namespace));
    assert_eq!(received.token.expect("it has one").expose(), "hvs.canary");
    assert_eq!(
        (&received.body, &received.query, received.client),
        (&sent.body, &sent.query, sent.client)
    );
    assert_eq!(received.idempotency, sent.idempotency);
    assert_eq!(received.headers, sent.headers);
    assert_eq!((received.read_level, received.time_limit), (sent.read_level, sent.time_limit));
    assert_eq!(received.wrap, sent.wrap);
    assert_eq!(received.kv_mount, sent.kv_mount);
    assert_eq!(received.codes.expose().collect::<Vec<_>>(), ["phone:canary", "key:7"]);
}

#[test]
fn transport_details_are_sent_as_older_members_expect_and_arrive_as_fields() {
    let (follower, leader) = (cipher(1, 1), cipher(1, 2));
    let mut sent = ClientRequest::new(request(), conclave_core::Client::default());
    (sent.details.is_head, sent.details.certificates) = (true, vec![vec![1]]);
    sent.awaits_commit = true;
    let names = Vec::from_iter(packed::pack_headers(&sent).into_keys());
    assert_eq!(names, [":awaits-commit", ":client-certificates", ":head", "x-team"]);

    let (message, _) = encrypt_client_request(&follower, TO_LEADER, &sent).expect("it is small");
    let (received, _) =
        decrypt_forwarded(&leader, TO_LEADER, &message.sealed).expect("it decrypts");
    let Ok(Forwarded::Request(received)) = received else { panic!("it is not a request") };
    assert!(received.awaits_commit && received.details.is_head);
    assert_eq!(received.details.certificates, sent.details.certificates);
    assert_eq!(received.headers, sent.headers);
}

#[test]
fn an_idempotency_key_is_forwarded_and_ignored_by_older_versions() {
    let keyed = Some(Idempotency::Keyed(IdempotencyKey::new("k-1").expect("it is a key")));
    let sent = Request { idempotency: keyed.clone(), ..request() };
    assert_eq!(round_trip(&sent).idempotency, keyed);
    let tag = into_wire(&sent).idempotency;
    assert_eq!(tag, Some(v1::RequestTag::default()), "an empty session");

    let bad = v1::ForwardedRequest { idempotency_key: "a b".to_owned(), ..into_wire(&sent) };
    assert!(from_wire(bad).is_err());
}

#[test]
fn absent_fields_stay_absent() {
    for read_level in [ReadLevel::Linearizable, ReadLevel::Stale, ReadLevel::AtRevision(0)] {
        let sent = Request {
            token: None,
            client: None,
            idempotency: None,
            wrap: None,
            read_level,
            ..request()
        };
        let received = round_trip(&sent);
        assert!(
            received.token.is_none() && received.client.is_none() && received.idempotency.is_none()
        );
        assert!(received.wrap.is_none());
        assert_eq!(received.read_level, read_level);
    }
}

#[test]
fn messages_contain_no_plaintext() {
    let (follower, leader) = (cipher(1, 1), cipher(1, 2));
    let (message, id) = encrypt_request(&follower, TO_LEADER, &request()).expect("it is small");
    let served = Err(Error::invalid("about the canary"));
    let reply = encrypt_reply(&leader, TO_LEADER.back(), id, served).expect("it encrypts");
    for bytes in [message.encode_to_vec(), reply.encode_to_vec()] {
        assert!(!bytes.windows(6).any(|window| window == b"canary"));
    }
    let text = format!("{message:?} {reply:?}");
    assert!(!text.contains("canary"), "{text}");
}

#[test]
fn every_field_of_a_reply_is_forwarded() {
    let (follower, leader) = (cipher(1, 1), cipher(1, 2));
    let (_, id) = encrypt_request(&follower, TO_LEADER, &request()).expect("it is small");
    let round_trip = |served| {
        let reply = encrypt_reply(&leader, TO_LEADER.back(), id, served).expect("it encrypts");
        decrypt_reply(&follower, TO_LEADER.back(), id, &reply)
    };
    let (data, warnings) = (Some(Bytes::from_static(b"{}")), vec!["beware".to_owned()]);
    let served = Response {
        status: Some(207),
        has_more: false,
        data: data.clone(),
        warnings: warnings.clone(),
        auth: data.clone(),
        lease_id: "db/creds/app/x".to_owned(),
        renewable: true,
        lease_duration_s: 9,
        wrap_info: data.clone(),
        goes_on: true,
        mount_type: "database".into(),
        revision: 8,
    };
    let received = round_trip(Ok(served)).expect("a success");
    assert_eq!((received.lease_id.as_str(), received.lease_duration_s), ("db/creds/app/x", 9));
    assert!(received.renewable && received.goes_on);
    assert_eq!(received.mount_type, "database");
    assert_eq!((received.data, received.warnings, received.revision), (data.clone(), warnings, 8));
    assert_eq!((received.auth, received.wrap_info), (data.clone(), data.clone()));
    let mut refused = Error::new(ErrorCode::CasMismatch, "another version");
    refused.data = data.clone();
    let received = round_trip(Err(refused)).expect_err("a refusal");
    assert_eq!(
        (received.code, received.message.as_str()),
        (ErrorCode::CasMismatch, "another version")
    );
    assert_eq!(received.data, data);
}

/// A node without the keyring's secret, whether sealed or in another cluster, cannot get a request
/// executed. A reply that does not decrypt leaves the outcome unknown.
#[test]
fn nothing_decrypts_without_the_secret() {
    let (follower, leader, outsider) = (cipher(1, 1), cipher(1, 2), cipher(9, 3));
    let (message, id) = encrypt_request(&follower, TO_LEADER, &request()).expect("it is small");
    assert!(decrypt_request(&outsider, TO_LEADER, &message.sealed).is_err());
    let other = Route { from: 3, ..TO_LEADER };
    assert!(decrypt_request(&leader, other, &message.sealed).is_err(), "another member replays it");
    let served = || Ok(Response::default());
    for reply in [
        encrypt_reply(&outsider, TO_LEADER.back(), id, served()).expect("it encrypts"),
        v1::ForwardReply::default(),
    ] {
        let error = decrypt_reply(&follower, TO_LEADER.back(), id, &reply)
            .expect_err("it does not decrypt");
        assert_eq!(error.code, ErrorCode::OutcomeUnknown);
    }
}

#[test]
fn an_undecodable_request_is_an_invalid_request() {
    let (follower, leader) = (cipher(1, 1), cipher(1, 2));
    let unknown = v1::ForwardedRequest { operation: u32::MAX, ..v1::ForwardedRequest::default() };
    for plaintext in [unknown.encode_to_vec(), vec![0xff; 9]] {
        let (sealed, _) = follower.encrypt_request(TO_LEADER, &plaintext).expect("it encrypts");
        let (request, _) = decrypt_request(&leader, TO_LEADER, &sealed).expect("it decrypts");
        let error = request.map(|_| ()).expect_err("it is not understood");
        assert_eq!(error.code, ErrorCode::InvalidRequest);
    }
}

#[test]
fn a_request_above_the_limit_is_refused_before_it_is_sent() {
    let body = vec![b' '; MESSAGE_BYTES_MAX].into();
    let refused = encrypt_request(&cipher(1, 1), TO_LEADER, &Request { body, ..request() });
    assert_eq!(refused.map(|_| ()).expect_err("too large").code, ErrorCode::TooLarge);
}
