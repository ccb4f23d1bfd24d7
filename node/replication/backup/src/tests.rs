//! Round trips of backups, and rejection of modified or malformed ones.

use std::fs::File;
use std::io::Write as _;

use flate2::Compression;
use flate2::bufread::GzDecoder;
use flate2::write::GzEncoder;
use ring::digest::{SHA256, digest};

use super::archive::{END_BYTES, META, SIGNATURE, STATE, SUMS, header, padding};
use super::testing::*;
use super::write::sums;
use super::*;

/// The error message for a backup that must be rejected.
fn refused(backup: &[u8]) -> String {
    check(backup).err().expect("it must be refused").to_string()
}

/// The members of a backup, by name.
fn members(backup: &[u8]) -> Vec<(String, Vec<u8>)> {
    let mut tar = Vec::new();
    std::io::Read::read_to_end(&mut GzDecoder::new(backup), &mut tar).unwrap();
    let mut members = Vec::new();
    let mut at = 0;
    while tar[at] != 0 {
        let name = tar[at..at + 100].split(|byte| *byte == 0).next().unwrap();
        let size = std::str::from_utf8(&tar[at + 124..at + 135]).unwrap();
        let size = usize::from_str_radix(size, 8).unwrap();
        let content = tar[at + 512..at + 512 + size].to_vec();
        members.push((String::from_utf8(name.to_vec()).unwrap(), content));
        at += 512 + size + padding(size as u64);
    }
    assert_eq!(tar.len() - at, END_BYTES);
    members
}

/// Builds an archive from arbitrary members.
fn tar(members: &[(String, Vec<u8>)]) -> Vec<u8> {
    let mut tar = Vec::new();
    for (name, content) in members {
        tar.extend_from_slice(&header(name, content.len() as u64, NOW_MS / 1000));
        tar.extend_from_slice(content);
        tar.extend_from_slice(&vec![0; padding(content.len() as u64)]);
    }
    tar.extend_from_slice(&[0; END_BYTES]);
    tar
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
    gzip.write_all(bytes).unwrap();
    gzip.finish().unwrap()
}

/// Recomputes the checksums of the first two members, and signs them with this key.
fn resign(members: &mut [(String, Vec<u8>)], seed: [u8; 32]) {
    let sums = sums(&members[0].1, digest(&SHA256, &members[1].1).as_ref());
    members[3].1 = key(seed).sign(&sums);
    members[2].1 = sums;
}

#[test]
fn a_saved_backup_verifies_and_round_trips() {
    let state = state(300);
    let backup = save(&state, SEED);
    let mut verified = check(&backup).unwrap();
    assert_eq!(verified.signed_by, key(SEED).public());
    let manifest = &verified.manifest;
    assert_eq!((manifest.index, manifest.term, manifest.epoch), (301, 3, 1));
    assert_eq!(manifest.cluster_id, hex::encode(CLUSTER));
    assert_eq!((manifest.keyring_term, manifest.created.as_str()), (4, "2026-11-25T00:00:00Z"));
    let expected = Peer { id: 1, name: "n1".into(), cluster_addr: "n1:8201".into() };
    assert_eq!(manifest.members, [expected]);
    assert_eq!(manifest.state_hash, hex::encode(state.applied().state_hash.0));
    let mut records = 0;
    while let Some(chunk) = verified.state.next_chunk().unwrap() {
        records += chunk.records.len() as u64;
    }
    assert_eq!(records, verified.manifest.record_count);
    // The signature does not cover the compression.
    assert!(check(&gzip(&tar(&members(&backup)))).is_ok());
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(&backup).unwrap();
    std::io::Seek::rewind(&mut file).unwrap();
    assert_eq!(inspect(file).unwrap(), verified.manifest);
}

#[test]
fn format_2_has_the_same_state_in_a_fixed_layout() {
    const PREFIX: &[u8] = b"\x94\x80\x10\x0a\x0econclave/state\x12\x80\x80\x10";
    let state = state(300);
    let (plain, framed) = (save(&state, SEED), save_with(&state, SEED, BackupWriter::framed));
    let expected = Manifest { format: 2, ..check(&plain).unwrap().manifest };
    assert_eq!(check(&framed).unwrap().manifest, expected);
    let (plain, framed) = (members(&plain), members(&framed));
    assert!(framed[1].1.starts_with(&[PREFIX, &plain[1].1[..256 << 10], PREFIX].concat()));
    let mut meta = serde_json::json!(expected);
    (meta["version"], meta["conclave_version"]) = (2.into(), expected.version.into());
    (meta["ID"], meta["Size"]) = ("conclave-3-301".into(), expected.state_bytes.into());
    assert_eq!(serde_json::from_slice::<serde_json::Value>(&framed[0].1).unwrap(), meta);
    for offset in [0, 5, PREFIX.len() - 1] {
        let mut changed = framed.clone();
        changed[1].1[offset] ^= 1;
        resign(&mut changed, SEED);
        assert!(refused(&gzip(&tar(&changed))).contains("a frame of the state is invalid"));
    }
}

/// Operators can inspect a backup with `tar` and `sha256sum`, even one with empty blocks.
#[test]
fn tar_and_sha256sum_read_a_backup() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("b.tar.gz");
    let backup = save(&state(300), SEED);
    let data = backup.strip_prefix(GZIP_HEADER).unwrap();
    std::fs::write(&file, [GZIP_HEADER, &GZIP_EMPTY_BLOCK.repeat(1_000), data].concat()).unwrap();
    let run = |line: &str| {
        let shell = std::process::Command::new("sh")
            .args(["-c", line])
            .current_dir(directory.path())
            .output()
            .unwrap();
        (shell.status.success(), String::from_utf8(shell.stdout).unwrap())
    };
    let (done, names) = run("tar tzf b.tar.gz && tar xzf b.tar.gz && sha256sum -c SHA256SUMS");
    assert!(done, "{names}");
    let expected =
        "meta.json\nstate.bin\nSHA256SUMS\nSHA256SUMS.sealed\nmeta.json: OK\nstate.bin: OK\n";
    assert_eq!(names, expected);
}

#[test]
fn golden_layouts() {
    let backup = members(&save(&state(3), SEED));
    let mut text = String::new();
    for name in [META, STATE, SUMS, SIGNATURE] {
        text += &format!("header {name}: {}\n", hex::encode(header(name, 5, 9)));
    }
    text += &format!("large: {}\n", hex::encode(&header(STATE, 1 << 40, 9)[124..136]));
    let manifest = String::from_utf8(backup[0].1.clone()).unwrap();
    text += &manifest.replace(env!("CARGO_PKG_VERSION"), "0.1.0");
    let sums = sums(b"meta", &[1; 32]);
    text += &String::from_utf8(sums.clone()).unwrap();
    text += &String::from_utf8(key(SEED).sign(&sums)).unwrap();
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/src/golden.txt");
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(file, &text).unwrap();
    }
    let golden = std::fs::read_to_string(file).unwrap_or_default();
    assert!(golden == text, "backups made before could not be read any more. Now:\n{text}");
}

/// A flipped bit is rejected unless it leaves the signed data unchanged, as in the gzip header or
/// padding bits.
#[test]
fn a_flipped_bit_never_changes_verified_data() {
    let backup = save(&state(20), SEED);
    let original = check(&backup).unwrap().manifest;
    let (mut tried, mut harmless) = (0, 0);
    for at in (0..backup.len()).step_by(61).chain(0..64).chain(backup.len() - 64..backup.len()) {
        let mut flipped = backup.clone();
        flipped[at] ^= 1 << (at % 8);
        tried += 1;
        match check(&flipped) {
            Ok(verified) => {
                harmless += 1;
                assert_eq!(verified.manifest, original, "byte {at}");
                assert_eq!(members(&flipped), members(&backup), "byte {at}");
            }
            Err(error) => assert!(error.to_string().contains(';'), "{error}"),
        }
    }
    assert!(tried > 500 && harmless < 20, "{harmless} of {tried}");
}

#[test]
fn a_truncated_file_is_refused() {
    let backup = save(&state(20), SEED);
    for length in (0..backup.len()).step_by(997).chain(backup.len() - 20..backup.len()) {
        refused(&backup[..length]);
    }
    let tar = tar(&members(&backup));
    for length in (0..tar.len()).step_by(512) {
        refused(&gzip(&tar[..length]));
    }
}

#[test]
fn only_the_start_of_a_backup_is_called_truncated() {
    for (file, cause) in
        [(&b""[..], "empty"), (&b"text"[..], "another format"), (&b"\x1f\x8b"[..], "truncated")]
    {
        assert!(refused(file).contains(cause), "{cause}");
    }
}

#[test]
fn trailing_data_is_refused() {
    let backup = save(&state(5), SEED);
    for rest in [&b"\0"[..], b"x", &backup, &gzip(b""), &gzip(b"more")] {
        let text = refused(&[&backup[..], rest].concat());
        assert!(text.contains("unexpected data after the end of the archive"), "{text}");
    }
    let tar = tar(&members(&backup));
    for rest in [&[0; 512][..], &tar] {
        let text = refused(&gzip(&[&tar[..], rest].concat()));
        assert!(text.contains("unexpected data after the end of the archive"), "{text}");
    }
}

#[test]
fn spliced_and_reordered_members_are_refused() {
    let (one, two) = (members(&save(&state(20), SEED)), members(&save(&state(21), SEED)));
    assert!(check(&gzip(&tar(&one))).is_ok());
    for mask in 1..15_u32 {
        let pick =
            |at: usize| if mask & (1 << at) == 0 { one[at].clone() } else { two[at].clone() };
        let mixed: Vec<_> = (0..4).map(pick).collect();
        refused(&gzip(&tar(&mixed)));
    }
    for (a, b) in [(0, 1), (1, 2), (2, 3), (0, 3)] {
        let mut reordered = one.clone();
        reordered.swap(a, b);
        refused(&gzip(&tar(&reordered)));
    }
    for at in 0..4 {
        let mut missing = one.clone();
        missing.remove(at);
        refused(&gzip(&tar(&missing)));
        let mut twice = one.clone();
        twice.insert(at, one[at].clone());
        refused(&gzip(&tar(&twice)));
        let mut renamed = one.clone();
        renamed[at].0 = format!("./{}", renamed[at].0);
        refused(&gzip(&tar(&renamed)));
        let mut extra = one.clone();
        extra.insert(at, ("more".into(), b"x".to_vec()));
        refused(&gzip(&tar(&extra)));
    }
}

/// A lenient tar reader would accept these changes to the file type, owner, mode, link or prefix.
#[test]
fn a_non_canonical_tar_header_is_refused() {
    let plain = tar(&members(&save(&state(3), SEED)));
    for (at, byte) in [(156, b'1'), (156, 0), (108, b'7'), (103, b'7'), (157, b'x'), (345, b'a')] {
        let mut other = plain.clone();
        other[at] = byte;
        other[148..156].copy_from_slice(b"        ");
        let sum: u32 = other[..512].iter().map(|byte| u32::from(*byte)).sum();
        other[148..156].copy_from_slice(format!("{sum:06o}\0 ").as_bytes());
        let text = refused(&gzip(&other));
        assert!(text.contains("expected meta.json at this position"), "{text}");
    }
}

#[test]
fn an_unexpected_signer_is_refused() {
    let backup = save(&state(5), [8; 32]);
    let verified = check(&backup).unwrap();
    verified.check_signer(None).unwrap();
    verified.check_signer(Some(key([8; 32]).public())).unwrap();
    let text = verified.check_signer(Some(key(SEED).public())).unwrap_err().to_string();
    assert!(text.contains("from another cluster, or a forgery"), "{text}");
    // A forger who re-signs cannot keep the original key in the manifest.
    let mut forged = members(&save(&state(5), SEED));
    resign(&mut forged, [8; 32]);
    let text = refused(&gzip(&tar(&forged)));
    assert!(text.contains("names another key"), "{text}");
    for signature_file in [&b""[..], b"conclave-backup-1 x y\n", b"conclave-backup-2 00 00\n"] {
        forged[3].1 = signature_file.to_vec();
        refused(&gzip(&tar(&forged)));
    }
}

/// The cluster's own key signs a state that is corrupt or does not match the manifest.
#[test]
fn a_correctly_signed_corrupt_state_is_refused() {
    let backup = members(&save(&state(20), SEED));
    let other = members(&save(&state(21), SEED));
    let mut wrong = backup.clone();
    wrong[1].1 = other[1].1.clone();
    resign(&mut wrong, SEED);
    let text = refused(&gzip(&tar(&wrong)));
    assert!(
        text.contains("length does not match") || text.contains("does not match the state"),
        "{text}"
    );
    let mut wrong = backup;
    let middle = wrong[1].1.len() / 2;
    wrong[1].1[middle] ^= 1;
    resign(&mut wrong, SEED);
    let text = refused(&gzip(&tar(&wrong)));
    assert!(text.starts_with("its state is damaged"), "{text}");
}

#[test]
fn decompression_bombs_are_refused() {
    let backup = members(&save(&state(3), SEED));
    let mut bomb = backup.clone();
    bomb[0].1 = vec![b' '; 1 << 20];
    let text = refused(&gzip(&tar(&bomb)));
    assert!(text.contains("meta.json claims 1048576 bytes"), "{text}");
    let mut bomb = backup;
    bomb[1].1 = vec![0; 64 << 20];
    let text = refused(&gzip(&tar(&bomb)));
    assert!(text.contains("state.bin claims 67108864 bytes"), "{text}");
}

#[test]
fn opening_the_spool_removes_leftovers() {
    let directory = tempfile::tempdir().unwrap();
    let spool = Spool::open(directory.path()).unwrap();
    let room = spool.make_dir().unwrap();
    File::create(room.path().join("half")).unwrap();
    std::mem::forget(room);
    assert!(directory.path().join("backup").read_dir().unwrap().next().is_some());
    Spool::open(directory.path()).unwrap();
    assert!(!directory.path().join("backup").exists());
}

#[test]
fn a_streamed_backup_equals_a_copied_one_despite_later_writes() {
    use conclave_proto::v1;
    use prost::Message as _;

    for rows in [0, 1, 130, 700] {
        let state = state(rows);
        let copied = save(&state, SEED);
        let cluster_name = "test".into();
        let info =
            BackupInfo { cluster_id: CLUSTER, cluster_name, keyring_term: 4, now_ms: NOW_MS };
        let mut writer = BackupWriter::begin_streaming(&state, info, key(SEED)).unwrap();
        let mut streamed = Vec::new();
        for (piece, number) in std::iter::from_fn(|| writer.next_piece().unwrap()).zip(0..) {
            streamed.extend(piece);
            let key = v1::Key { segments: vec![format!("row 9{number}").into()], flat: false };
            let write =
                v1::Write { key: Some(key), value: (number % 2 == 0).then(|| "new".into()) };
            let command = v1::Command { writes: vec![write], ..v1::Command::default() };
            apply(
                &state,
                rows + 2 + number,
                v1::entry::Payload::Command(command.encode_to_vec().into()),
            );
        }
        assert!(streamed == copied, "{rows} rows");
        assert_eq!(check(&streamed).unwrap().manifest.index, rows + 1);
    }
}
