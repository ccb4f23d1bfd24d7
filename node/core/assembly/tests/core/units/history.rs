//! Stored layouts and pure functions of the access history.

use conclave_barrier::NamespaceId;
use conclave_history::internal::*;
use conclave_sync_state::Author;
use prost::Message;

#[test]
fn golden_layout_of_the_journal() {
    let head = Head {
        generation: 10,
        base_rows: 1,
        base_bytes: 3,
        journal_start: 4,
        journal_end: 5,
        journal_bytes: 6,
        compacted_ms: 7,
        expired_ms: 8,
        evicted: Evicted {
            uses_ms: 1,
            changes_ms: 2,
            credentials_ms: 3,
            last_uses_ms: 4,
            last_writes_ms: None,
            copies_ms: 0,
        },
        kept: Vec::new(),
    };
    assert_eq!(
        hex::encode(head.encode_to_vec()),
        "090a0000000000000010011803200428053006380740084a080801100218032004"
    );
    let evicted = Evicted { last_writes_ms: Some(0), copies_ms: 1, ..Evicted::default() };
    assert_eq!(hex::encode(evicted.encode_to_vec()), "28003001");
    assert_eq!(head.rows(), [path(&["base", "a.0"]), path(&["journal", "4"])]);
    let head = Head { kept: vec![2], ..head };
    assert!(head.encode_to_vec().ends_with(&[0x52, 1, 2]));
    assert_eq!((head.rows()[1].clone(), head.row_count()), (path(&["journal", "2"]), 3));
}

#[test]
fn golden_layouts_of_runs_and_gaps() {
    let run = Run { id: 1, sequence: 2, complete_ms: 3, is_closed: true, accepted_ms: 0 };
    let runs = Runs {
        since_ms: 4,
        epoch: 5,
        by_node: [("n".to_owned(), run)].into(),
        origins_ms: 6,
        periods_ms: 0,
    };
    assert_eq!(
        hex::encode(runs.encode_to_vec()),
        "080410051a140a016e120f0901000000000000001002180320012006"
    );
    assert_eq!(Run { accepted_ms: 1, ..Run::default() }.encode_to_vec(), [0x28, 1]);
    assert_eq!(Runs { periods_ms: 1, ..Runs::default() }.encode_to_vec(), [0x28, 1]);
    let gaps = Gaps { all: vec![Gap::new(Reason::Sealed, "n", 1, 2).only_in(&[3])] };
    assert_eq!(hex::encode(gaps.encode_to_vec()), "0a0c08011002180522016e2a0103");
}

#[test]
fn merged_gaps_cover_the_same_times_and_stay_in_their_namespace() {
    let crash = Gap::new(Reason::Crash, "n", 0, 1);
    let mut gaps = Gaps { all: vec![crash.clone()] };
    for ms in 10..1000 {
        gaps.push(Gap::new(Reason::Overflow, "n", ms, ms).only_in(&[7]));
    }
    assert_eq!((gaps.all.len(), &gaps.all[0]), (GAPS_MAX, &crash));
    assert!(gaps.all[1..].iter().all(|gap| gap.namespace == [7]));
    for ms in 10..1000 {
        assert!(gaps.all.iter().any(|gap| (gap.from_ms..=gap.to_ms).contains(&ms)));
    }
}

#[test]
fn golden_layout_of_an_origin() {
    let credential = Credential {
        obtained_ms: 1,
        wraps: true,
        is_authority: true,
        policies: vec!["p".into()],
        display_name: "d".into(),
        ..Credential::default()
    };
    let origin = Origin { credential, namespace: vec![2] };
    assert_eq!(hex::encode(origin.encode_to_vec()), "0a102200680170017801820101708a010164120102");
    assert_eq!(entity_key(b"n", "e"), b"entity ne");
    let batch_token = Credential { history: 3, ..Credential::default() };
    assert_eq!(hex::encode(batch_token.encode_to_vec()), "2200c9010300000000000000");
}

#[test]
fn golden_layouts_of_records() {
    let object = Object { path: "p".into(), mount: "m".into(), mount_path: "q".into() };
    let actor = Actor {
        digest: vec![1],
        accessor: "a".into(),
        display_name: "d".into(),
        entity_id: "e".into(),
        namespace: vec![2],
        ..Actor::default()
    };
    let span = Span { first_ms: 1, last_ms: 2, count: 3 };
    let access =
        Access { object, action: 4, version: 5, fingerprints: vec![6], ..Access::default() };
    let activity = Activity { actor, entries: vec![Entry { access, span }] };
    assert_eq!(
        hex::encode(activity.encode_to_vec()),
        "0a0f0a01011201611a01642201652a0102\
         121f0a150a090a017012016d1a0171100418052204060000001206080110021803"
    );
    let credential = Credential {
        digest: vec![1],
        expires_ms: 3,
        creator: Some(Box::default()),
        presented: Some(Box::default()),
        entity_id: "e".into(),
        is_orphan: true,
        parent: vec![4],
        certificate: "c".into(),
        ..Credential::new(Kind::Certificate, "i", Object::default(), 2)
    };
    let segment = Segment {
        activities: vec![Activity::default()],
        credentials: vec![credential],
        last_uses: vec![LastUse { object: Object::default(), last_ms: 7 }],
        last_writes: Vec::new(),
    };
    assert_eq!(
        hex::encode(segment.encode_to_vec()),
        "0a020a00121f08041201691a01012200280230033a00420222004a016550015a01046201631a040a001007"
    );
    let segment = Segment { last_writes: segment.last_uses, ..Segment::default() };
    assert_eq!(hex::encode(segment.encode_to_vec()), "22040a001007");
    let access = Access { is_unversioned_write: true, ..Access::default() };
    assert_eq!(hex::encode(access.encode_to_vec()), "0a002801");
    let copy = Access { source: "s".into(), ..Access::default() };
    assert_eq!(hex::encode(copy.encode_to_vec()), "0a00320173");
    assert_eq!(Actor { wraps: true, ..Actor::default() }.encode_to_vec(), [0x30, 1]);
    let authors = vec![Author { time_ms: 1, ..Author::default() }];
    assert_eq!(Actor { authors, ..Actor::default() }.encode_to_vec(), [0x3a, 2, 0x28, 1]);
    let parts = vec![Part { namespace: vec![1], segment: "s".into(), span: Span::default() }];
    let batch = Batch { run: 1, sequence: 2, complete_ms: 3, is_last: true, parts, previous: None };
    assert_eq!(
        hex::encode(batch.encode_to_vec()),
        "0901000000000000001002180320012a080a01011201731a00"
    );
}

#[test]
fn golden_layout_of_the_settings() {
    let config =
        Config { enabled: true, retention_ms: 2, bytes_max: 3, resumed_ms: 4, stopped_ms: 5 };
    assert_eq!(hex::encode(config.encode_to_vec()), "08011002180320042805");
}

#[test]
fn a_static_roles_schedule_and_username_are_not_its_secret() {
    for (data, secret) in [
        (r#"{"dn": "d", "password": "p", "last_password": "o", "ttl": 1}"#, "password"),
        (r#"{"username": "u", "api_key": "k", "rotation_period": 5, "ttl": 1}"#, "api_key"),
    ] {
        let format = Format::Field(&["password", "last_password"]);
        let (_, fields) = parse(format, data.as_bytes()).unwrap();
        assert_eq!(Vec::from_iter(fields.into_keys()), [secret]);
    }
}

/// The pending MiB at which a batch cannot wait.
fn mib_until_due(namespaces: u128) -> usize {
    let buffer = Buffer::default();
    for number in (0..namespaces).cycle().take_while(|_| !buffer.interval().is_zero()) {
        buffer.add(NamespaceId(number.to_be_bytes()), Credential::default());
    }
    let mib = (buffer.bytes() + (1 << 19)) >> 20;
    assert!(buffer.take().iter().all(|part| !part.segment.is_empty()), "nothing is dropped");
    assert!(!buffer.interval().is_zero());
    mib
}

#[test]
fn a_batch_waits_longer_for_thousands_of_namespaces() {
    let seconds = |namespaces: u128| {
        let buffer = Buffer::default();
        for number in 0..namespaces {
            buffer.add(NamespaceId(number.to_be_bytes()), Credential::default());
        }
        buffer.interval().as_secs()
    };
    assert_eq!([1, 3_000, 10_000].map(seconds), [1, 10, 30]);
}

#[test]
fn a_batch_is_due_at_half_of_the_memory_that_its_namespaces_may_use() {
    assert_eq!([1, 1_000, 20_000].map(mib_until_due), [8, 22, 80]);
}

#[test]
fn only_the_certificate_of_a_bundle_is_kept() {
    let pem = |label, base64| format!("-----BEGIN {label}-----\n{base64}\n-----END {label}-----");
    let own = pem("CERTIFICATE", "own");
    let bundle = [pem("PRIVATE KEY", "key"), own.clone(), pem("CERTIFICATE", "ca")].join("\n");
    assert_eq!([leaf(&bundle), leaf("own")], [own.clone(), own]);
}
