use super::*;
use crate::testing::{CLUSTER_ID, golden, initialised, key32, opened};
use proptest::prelude::*;

const FORWARD: Route = Route { from: 2, to: 5 };
const BACK: Route = Route { from: 5, to: 2 };

fn cipher(salt: u8) -> PeerCipher {
    PeerCipher::new(&EnvelopeSecret::derive(&key32(0xc1), &CLUSTER_ID), CLUSTER_ID, [salt; 16])
}

#[test]
fn the_format_matches_its_golden_vectors() {
    let (follower, leader) = (cipher(0x0a), cipher(0x0b));
    let (first, _) = follower.encrypt_request(FORWARD, b"").unwrap();
    let (request, id) = follower.encrypt_request(FORWARD, b"a request").unwrap();
    let reply = leader.encrypt_reply(BACK, id, b"a reply").unwrap();
    golden(
        "envelope.txt",
        &[
            ("hash secret", &[0xc1; 32]),
            ("request associated data", &follower.associated_data::<Request>(FORWARD, None)),
            ("empty request 0", &first),
            ("request 1", &request),
            ("reply associated data", &leader.associated_data::<Reply>(BACK, Some(id))),
            ("reply 0 to request 1", &reply),
        ],
    );
}

#[test]
fn a_request_and_its_reply_round_trip() {
    let (follower, leader) = (cipher(1), cipher(2));
    let (envelope, id) = follower.encrypt_request(FORWARD, b"a request").unwrap();
    assert!(!envelope.windows(9).any(|window| window == b"a request"));
    let (request, named) = leader.decrypt_request(FORWARD, &envelope).unwrap();
    assert_eq!((request.as_slice(), named), (b"a request".as_slice(), id));
    assert_eq!(FORWARD.back(), BACK);
    let reply = leader.encrypt_reply(BACK, named, b"a reply").unwrap();
    assert_eq!(follower.decrypt_reply(BACK, id, &reply).unwrap().as_slice(), b"a reply");
}

#[test]
fn an_envelope_is_bound_to_its_route_purpose_and_request() {
    let (follower, leader) = (cipher(1), cipher(2));
    let (request, id) = follower.encrypt_request(FORWARD, b"x").unwrap();
    for route in [BACK, Route { from: 3, ..FORWARD }, Route { to: 3, ..FORWARD }] {
        assert_eq!(leader.decrypt_request(route, &request).err(), Some(EnvelopeError::Unopened));
    }
    assert!(leader.decrypt_reply(FORWARD, id, &request).is_err(), "a request is not a reply");
    let (_, other) = follower.encrypt_request(FORWARD, b"x").unwrap();
    let reply = leader.encrypt_reply(BACK, id, b"y").unwrap();
    assert!(follower.decrypt_reply(BACK, id, &reply).is_ok());
    assert!(follower.decrypt_reply(BACK, other, &reply).is_err(), "the reply to another request");
    let elsewhere = EnvelopeId { salt: [9; 16], ..id };
    assert!(follower.decrypt_reply(BACK, elsewhere, &reply).is_err(), "another process's request");
    assert!(follower.decrypt_reply(FORWARD, id, &reply).is_err());
    assert!(leader.decrypt_request(BACK, &reply).is_err(), "a reply is not a request");
}

#[test]
fn another_cluster_or_secret_cannot_decrypt() {
    let (request, _) = cipher(1).encrypt_request(FORWARD, b"x").unwrap();
    let secret = EnvelopeSecret::derive(&key32(0xc2), &CLUSTER_ID);
    assert!(
        PeerCipher::new(&secret, CLUSTER_ID, [2; 16]).decrypt_request(FORWARD, &request).is_err()
    );
    let other = [9; 16];
    let secret = EnvelopeSecret::derive(&key32(0xc1), &other);
    assert!(PeerCipher::new(&secret, other, [2; 16]).decrypt_request(FORWARD, &request).is_err());
}

/// Concurrent callers never get the same counter.
#[test]
fn counters_do_not_repeat() {
    let cipher = &cipher(1);
    let mut ids: Vec<u64> = std::thread::scope(|scope| {
        let encrypt = || cipher.encrypt_request(FORWARD, b"").unwrap().1.counter;
        let encrypt_some = move || (0..200).map(|_| encrypt()).collect::<Vec<_>>();
        let threads: Vec<_> = (0..4).map(|_| scope.spawn(encrypt_some)).collect();
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    });
    ids.sort_unstable();
    assert_eq!(ids, (0..800).collect::<Vec<_>>());
}

#[test]
fn encryption_stops_at_the_counter_limit() {
    let cipher = cipher(1);
    cipher.requests.next.store(ENVELOPES_PER_KEY_MAX - 1, Ordering::Relaxed);
    assert!(cipher.encrypt_request(FORWARD, b"").is_ok());
    for _ in 0..2 {
        assert_eq!(cipher.encrypt_request(FORWARD, b"").err(), Some(EnvelopeError::Exhausted));
    }
    let id = EnvelopeId { salt: [0; 16], counter: 0 };
    assert!(cipher.encrypt_reply(BACK, id, b"").is_ok(), "replies have their own counter");
}

#[test]
fn the_peer_key_cache_is_bounded_and_ignores_forgeries() {
    let leader = cipher(0xff);
    for salt in 0..=u8::try_from(PEER_KEYS_MAX).unwrap() {
        let (envelope, _) = cipher(salt).encrypt_request(FORWARD, b"x").unwrap();
        assert!(leader.decrypt_request(FORWARD, &envelope).is_ok());
    }
    let known = || leader.requests.peers.lock().unwrap().keys().copied().collect::<Vec<_>>();
    let before = known();
    assert_eq!(before.len(), PEER_KEYS_MAX);
    let mut garbage = vec![0; OVERHEAD_BYTES];
    garbage[0] = FORMAT;
    garbage[1] = 0xee;
    assert!(leader.decrypt_request(FORWARD, &garbage).is_err());
    assert_eq!(known(), before);
    let (displaced, _) = cipher(0).encrypt_request(FORWARD, b"x").unwrap();
    assert!(leader.decrypt_request(FORWARD, &displaced).is_ok(), "it is derived again");
}

/// Nodes of one cluster decrypt each other's envelopes, and a restarted node has a new salt.
#[test]
fn barriers_of_one_cluster_share_envelopes() {
    let ledger = crate::testing::MemoryLedger::new();
    let leader = initialised(&ledger);
    let (follower, again) = (opened(&ledger, &leader, 1), opened(&ledger, &leader, 2));
    let (envelope, id) = follower.peer_cipher().encrypt_request(FORWARD, b"x").unwrap();
    assert!(leader.peer_cipher().decrypt_request(FORWARD, &envelope).is_ok());
    let (_, later) = again.peer_cipher().encrypt_request(FORWARD, b"x").unwrap();
    assert_ne!(id.salt, later.salt);
}

proptest! {
    #[test]
    fn every_flipped_bit_is_detected(
        plaintext in prop::collection::vec(any::<u8>(), 0..200),
        at in any::<prop::sample::Index>(),
        bit in 0..8_u32,
    ) {
        let (follower, leader) = (cipher(1), cipher(2));
        let (request, id) = follower.encrypt_request(FORWARD, &plaintext).unwrap();
        let (decrypted, _) = leader.decrypt_request(FORWARD, &request).unwrap();
        prop_assert_eq!(&*decrypted, &plaintext);
        let reply = leader.encrypt_reply(BACK, id, &plaintext).unwrap();
        prop_assert_eq!(&*follower.decrypt_reply(BACK, id, &reply).unwrap(), &plaintext);
        let (mut request, mut reply) = (request.to_vec(), reply.to_vec());
        let at = at.index(request.len());
        request[at] ^= 1 << bit;
        reply[at] ^= 1 << bit;
        prop_assert!(leader.decrypt_request(FORWARD, &request).is_err());
        prop_assert!(follower.decrypt_reply(BACK, id, &reply).is_err());
    }

    #[test]
    fn truncated_or_arbitrary_bytes_do_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..90)) {
        let leader = cipher(2);
        let (request, id) = cipher(1).encrypt_request(FORWARD, b"value").unwrap();
        for len in 0..request.len() {
            prop_assert!(leader.decrypt_request(FORWARD, &request[..len]).is_err());
        }
        prop_assert!(leader.decrypt_request(FORWARD, &bytes).is_err());
        prop_assert!(leader.decrypt_reply(BACK, id, &bytes).is_err());
    }
}
