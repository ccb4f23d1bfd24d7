use super::*;
use crate::testing::{CLUSTER_ID, golden, key32, ports};

fn row() -> KeyringRow {
    KeyringRow {
        format: 1,
        data_keys: vec![
            DataKeyRow { term: 1, key: vec![0xa1; 32], installed_ms: 1000, epoch: 1 },
            DataKeyRow { term: 2, key: vec![0xa2; 32], installed_ms: 2000, epoch: 1 },
        ],
        path_keys: vec![PathKeyRow {
            installed_ms: 0,
            id: 1,
            secret: vec![0xb1; 32],
            scope: Vec::new(),
            settled: false,
        }],
        hash_secret: vec![0xc1; 32],
        former_root_keys: Vec::new(),
    }
}

fn keyring() -> Keyring {
    Keyring::new(&row(), 1, 1, CLUSTER_ID).unwrap()
}

fn root() -> KeyringKey {
    KeyringKey::derive(&RootKey::new(key32(0x11)), &CLUSTER_ID)
}

/// Checks the library against test cases 1, 2 and 6 of RFC 4231.
#[test]
fn rfc4231() {
    let long = b"Test Using Larger Than Block-Size Key - Hash Key First";
    let cases: [(&[u8], &[u8], &str); 3] = [
        (
            &[0x0b; 20],
            b"Hi There",
            "b0344c61d8db38535ca8afceaf0bf12b881dc200c9833da726e9376c2e32cff7",
        ),
        (
            b"Jefe",
            b"what do ya want for nothing?",
            "5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843",
        ),
        (&[0xaa; 131], long, "60e431591ee0b67f0d8a26aacbf5b77f8e0bc6213728c5140546040f0ee37f54"),
    ];
    for (key, data, expected) in cases {
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), data);
        assert_eq!(hex::encode(tag), expected);
    }
}

#[test]
fn the_format_matches_its_golden_vectors() {
    let plaintext = encode(&row());
    let key = system_rows::keyring();
    let ciphertext = root().encrypt(&CLUSTER_ID, &key, RecordKind::Keyring, [3; 12], &plaintext);
    golden(
        "keyring.txt",
        &[("root key", &[0x11; 32]), ("row", &plaintext), ("sealed row", &ciphertext)],
    );
    let decrypted = decode(&root(), &CLUSTER_ID, &Row { value: ciphertext, revision: 1 }).unwrap();
    assert_eq!(encode(&decrypted), plaintext);
}

#[test]
fn keyed_hashes_match_their_golden_vectors() {
    let keyring = keyring();
    let hashes = HashPurpose::ALL.map(|purpose| keyring.hash(purpose, b"data"));
    for (at, hash) in hashes.iter().enumerate() {
        assert!(!hashes[..at].contains(hash), "each purpose has a key of its own");
    }
    let labels = HashPurpose::ALL.map(HashPurpose::label);
    let lines: Vec<(&str, &[u8])> =
        labels.iter().zip(&hashes).map(|(label, hash)| (*label, hash.as_slice())).collect();
    golden("hashes.txt", &lines);
}

#[test]
fn the_newest_term_is_active_and_each_term_has_its_own_key() {
    let keyring = keyring();
    assert_eq!(keyring.term, 2);
    let key = system_rows::seal();
    let context = system_rows::context(&CLUSTER_ID, &key, RecordKind::Row);
    let ciphertext = keyring.active_key(None).encrypt(2, [0; 12], &context, b"x");
    assert_eq!(keyring.data_key(2, None).unwrap().decrypt(2, &context, &ciphertext).unwrap(), b"x");
    assert!(keyring.data_key(1, None).unwrap().decrypt(1, &context, &ciphertext).is_err());
    assert!(keyring.data_key(3, None).is_none());
}

#[test]
fn a_wrong_root_key_is_not_reported_as_corruption() {
    let key = system_rows::keyring();
    let value = root().encrypt(&CLUSTER_ID, &key, RecordKind::Keyring, [3; 12], &encode(&row()));
    let other = KeyringKey::derive(&RootKey::new(key32(0x12)), &CLUSTER_ID);
    let row = Row { value, revision: 1 };
    assert!(matches!(decode(&other, &CLUSTER_ID, &row), Err(BarrierError::WrongKey)));
    assert!(matches!(decode(&root(), &[0; 16], &row), Err(BarrierError::WrongKey)));
}

#[test]
fn a_malformed_keyring_is_refused() {
    let edits: [fn(&mut KeyringRow); 9] = [
        |row| row.data_keys.clear(),
        |row| row.path_keys.clear(),
        |row| row.hash_secret.clear(),
        |row| row.data_keys[0].term = 0,
        |row| row.data_keys[1].key.truncate(31),
        |row| row.path_keys[0].id = 0,
        |row| row.path_keys[0].id = 256,
        |row| row.path_keys[0].scope = vec![1; 15],
        |row| row.path_keys[0].scope = vec![1; 16],
    ];
    for (at, edit) in edits.iter().enumerate() {
        let mut row = row();
        edit(&mut row);
        let refused = Keyring::new(&row, 1, 1, CLUSTER_ID);
        assert!(matches!(refused, Err(BarrierError::Damaged(_))), "edit {at}");
    }
}

#[test]
fn a_generated_keyring_has_distinct_keys() {
    let made = make_keyring(&ports(1), 5, 1);
    let keys = [&made.data_keys[0].key, &made.path_keys[0].secret, &made.hash_secret];
    assert!(keys.iter().all(|key| key.len() == 32));
    assert!(keys[0] != keys[1] && keys[1] != keys[2] && keys[0] != keys[2]);
    assert_eq!((made.data_keys[0].term, made.data_keys[0].installed_ms), (1, 5));
}

#[test]
fn the_path_key_cache_is_bounded_and_rederives_the_same_keys() {
    let keyring = keyring();
    let mount = |at: usize| MountId((at as u128).to_be_bytes());
    let encrypt = |at| {
        let key = keyring.path_key(1, None, mount(at)).unwrap();
        key.encrypt(&[], "name").unwrap()
    };
    let first = encrypt(0);
    for at in 1..=PATH_KEYS_MAX {
        assert_ne!(encrypt(at), first);
    }
    assert_eq!(keyring.path_keys.read().unwrap().len(), PATH_KEYS_MAX);
    assert_eq!(encrypt(0), first);
    assert!(keyring.path_key(2, None, mount(0)).is_none());
}

/// In keyring format 1, the only sign of a path-key rotation is a second path secret.
#[test]
fn a_rotation_begun_by_an_older_version_continues() {
    let mut row = row();
    let second = [&[0x08, 2, 0x12, 32][..], &[0xb2; 32], &[0x18, 9]].concat();
    row.path_keys.push(PathKeyRow::decode(&second[..]).unwrap());
    let secrets = PathSecrets::new(&row.path_keys).unwrap();
    let (newest, old) = secrets.of(NamespaceId([1; 16]), MountId([2; 16]));
    assert_eq!((newest.id, old.unwrap().id, format_for(&row.path_keys)), (2, 1, 1));
    row.path_keys[0].id = 255;
    assert_eq!(format_for(&row.path_keys), 2, "an older version would use the old secret");
}

#[test]
fn the_encoding_of_a_mount_secret_is_stable() {
    let scope = NameScope::Mount(NamespaceId([1; 16]), MountId([2; 16])).encode();
    let key = PathKeyRow { id: 2, secret: Vec::new(), installed_ms: 0, scope, settled: true };
    let drawn = [&[0x08, 2, 0x22, 32][..], &[1; 16], &[2; 16], &[0x28, 1]].concat();
    assert_eq!(key.encode_to_vec(), drawn);
    assert_eq!(format_for(&[key]), 2);
}
