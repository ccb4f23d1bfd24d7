use super::*;
use crate::testing::{golden, key32};
use proptest::prelude::*;

fn names(names: &[&'static [u8]]) -> Vec<Bytes> {
    names.iter().map(|name| Bytes::from_static(name)).collect()
}

fn context<'a>(cluster_id: &'a [u8; 16], name: &'a [Bytes]) -> RecordContext<'a> {
    let (namespace, mount) = (NamespaceId([2; 16]), MountId([3; 16]));
    RecordContext { cluster_id, namespace, mount, name, kind: RecordKind::Row }
}

/// Checks the library against test case 16 in appendix B of the GCM specification.
#[test]
fn gcm_test_case_16() {
    let key = hex::decode("feffe9928665731c6d6a8f9467308308".repeat(2)).unwrap();
    let key = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &key).unwrap());
    let nonce = hex::decode("cafebabefacedbaddecaf888").unwrap();
    let aad = hex::decode("feedfacedeadbeeffeedfacedeadbeefabaddad2").unwrap();
    let mut text = hex::decode(concat!(
        "d9313225f88406e5a55909c5aff5269a86a7a9531534f7da2e4c303d8a318a72",
        "1c3c0c95956809532fcf0e2449a6b525b16aedf5aa0de657ba637b39"
    ))
    .unwrap();
    let nonce = Nonce::try_assume_unique_for_key(&nonce).unwrap();
    key.seal_in_place_append_tag(nonce, Aad::from(aad), &mut text).unwrap();
    assert_eq!(
        hex::encode(text),
        concat!(
            "522dc1f099567d07f47f37a32a84427d643a8cdcbfe5c0c97598a2bd2555d1aa",
            "8cb08e48590dbb3da7b08b1056828838c5f61e6393ba7a0abcc9f662",
            "76fc6ece0f4e1768cddf8853bb2d551b"
        )
    );
}

#[test]
fn the_format_matches_its_golden_vectors() {
    let cluster_id = [1; 16];
    let name = names(&[b"first", b"second"]);
    let context = context(&cluster_id, &name);
    let key = AeadKey::new(&key32(9));
    golden(
        "record.txt",
        &[
            ("key", &[9; 32]),
            ("plaintext", b"a value"),
            ("associated data", &context.associated_data(5)),
            ("sealed record", &key.encrypt(5, [4; 12], &context, b"a value")),
            ("sealed empty", &key.encrypt(5, [4; 12], &context, b"")),
        ],
    );
}

#[test]
fn record_kind_numbers_are_stable() {
    use RecordKind::*;
    let kinds = [Row, FlatRow, Reply, Keyring, Count, RootKey, Handover].map(|kind| kind as u8);
    assert_eq!(kinds, [1, 2, 3, 4, 5, 6, 7]);
}

#[test]
fn a_record_decrypts_only_in_its_own_context() {
    let (cluster_id, other_cluster) = ([1; 16], [0xff; 16]);
    let (name, other_name) = (names(&[b"a", b"bc"]), names(&[b"ab", b"c"]));
    let (joined, shorter) = (names(&[b"abc"]), names(&[b"a"]));
    let key = AeadKey::new(&key32(9));
    let here = || context(&cluster_id, &name);
    let record = key.encrypt(1, [4; 12], &here(), b"secret");
    assert_eq!(key.decrypt(1, &here(), &record).unwrap(), b"secret");
    let elsewhere = [
        context(&other_cluster, &name),
        context(&cluster_id, &other_name),
        context(&cluster_id, &joined),
        context(&cluster_id, &shorter),
        RecordContext { namespace: NamespaceId([9; 16]), ..here() },
        RecordContext { mount: MountId([9; 16]), ..here() },
        RecordContext { namespace: NamespaceId([3; 16]), mount: MountId([2; 16]), ..here() },
        RecordContext { kind: RecordKind::FlatRow, ..here() },
        RecordContext { kind: RecordKind::Reply, ..here() },
    ];
    for (at, context) in elsewhere.iter().enumerate() {
        assert_eq!(key.decrypt(1, context, &record), Err(DecryptError), "context {at}");
    }
    assert_eq!(
        key.decrypt(2, &here(), &record),
        Err(DecryptError),
        "the term is the caller's choice"
    );
    let other_key = AeadKey::new(&key32(8));
    assert_eq!(other_key.decrypt(1, &here(), &record), Err(DecryptError));
}

/// The term in the header is authenticated, so changing it makes decryption fail.
#[test]
fn a_modified_term_fails_decryption() {
    let (cluster_id, name) = ([1; 16], names(&[b"a"]));
    let (key, here) = (AeadKey::new(&key32(9)), context(&cluster_id, &name));
    let mut record = key.encrypt(1, [4; 12], &here, b"secret").to_vec();
    record[4] = 2;
    assert_eq!(term_of(&record), Ok(2));
    assert_eq!(key.decrypt(2, &here, &record), Err(DecryptError));
}

proptest! {
    #[test]
    fn every_flipped_bit_is_detected(
        plaintext in prop::collection::vec(any::<u8>(), 0..200),
        at in any::<prop::sample::Index>(),
        bit in 0..8_u32,
    ) {
        let (cluster_id, name) = ([1; 16], names(&[b"a"]));
        let (key, here) = (AeadKey::new(&key32(9)), context(&cluster_id, &name));
        let mut record = key.encrypt(7, [4; 12], &here, &plaintext).to_vec();
        prop_assert_eq!(key.decrypt(7, &here, &record), Ok(plaintext));
        let at = at.index(record.len());
        record[at] ^= 1 << bit;
        prop_assert_eq!(key.decrypt(7, &here, &record), Err(DecryptError));
    }

    #[test]
    fn truncated_or_arbitrary_bytes_do_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..80)) {
        let (cluster_id, name) = ([1; 16], names(&[b"a"]));
        let (key, here) = (AeadKey::new(&key32(9)), context(&cluster_id, &name));
        let record = key.encrypt(7, [4; 12], &here, b"value");
        for len in 0..record.len() {
            prop_assert_eq!(key.decrypt(7, &here, &record[..len]), Err(DecryptError));
        }
        prop_assert_eq!(key.decrypt(7, &here, &bytes), Err(DecryptError));
    }

    /// Different paths never have the same associated data.
    #[test]
    fn associated_data_is_unambiguous(
        one in prop::collection::vec(prop::collection::vec(0..3_u8, 0..6), 0..4),
        two in prop::collection::vec(prop::collection::vec(0..3_u8, 0..6), 0..4),
    ) {
        let cluster_id = [1; 16];
        let bytes = |names: &[Vec<u8>]| -> Vec<Bytes> {
            names.iter().map(|name| Bytes::copy_from_slice(name)).collect()
        };
        let data = |names: &[Vec<u8>]| context(&cluster_id, &bytes(names)).associated_data(1);
        prop_assert_eq!(data(&one) == data(&two), one == two);
    }
}
