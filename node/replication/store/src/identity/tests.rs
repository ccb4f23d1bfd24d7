use super::*;
use crate::disk::{MemoryDisk, Open};

fn identity() -> Identity {
    Identity {
        joined: None,
        recovery: None,
        cluster_id: bytes::Bytes::from_static(b"cluster"),
        node_id: 7,
        node_name: "alpha".to_owned(),
        format_version: FORMAT_VERSION,
    }
}

fn open(disk: &MemoryDisk) -> IdentityStore {
    IdentityStore::open(Arc::new(disk.clone())).unwrap()
}

#[test]
fn identity_boot_counter_and_seal_flag_survive_a_power_cut() {
    let disk = MemoryDisk::new();
    let store = open(&disk);
    assert_eq!((store.load(), store.sealed_on_purpose(), store.boot_counter()), (None, false, 0));
    assert_eq!(store.begin_boot().unwrap(), 1);
    store.save(&identity()).unwrap();
    store.set_sealed_on_purpose(true).unwrap();
    disk.power_cut(|| 0);
    let store = open(&disk);
    assert_eq!((store.load(), store.sealed_on_purpose()), (Some(identity()), true));
    assert_eq!(store.begin_boot().unwrap(), 2);
    store.set_sealed_on_purpose(false).unwrap();
    store.set_sealed_on_purpose(false).unwrap();
    disk.power_cut(|| 0);
    assert!(!open(&disk).sealed_on_purpose());
    assert_eq!(open(&disk).boot_counter(), 2);
}

#[test]
fn a_failed_write_changes_nothing() {
    let disk = MemoryDisk::new();
    let store = open(&disk);
    disk.fail_syncs(true);
    assert!(store.save(&identity()).is_err());
    assert!(store.begin_boot().is_err());
    assert!(store.set_sealed_on_purpose(true).is_err());
    assert_eq!((store.load(), store.sealed_on_purpose(), store.boot_counter()), (None, false, 0));
}

#[test]
fn every_flipped_byte_is_detected() {
    let disk = MemoryDisk::new();
    open(&disk).save(&identity()).unwrap();
    let file = disk.open(IDENTITY.path, Open::Existing).unwrap();
    for offset in 0..file.len().unwrap() {
        let mut byte = [0];
        file.read_at(offset, &mut byte).unwrap();
        file.write_at(offset, &[byte[0] ^ 0x10]).unwrap();
        let error = IdentityStore::open(Arc::new(disk.clone())).err().unwrap();
        assert!(error.to_string().contains("node/identity is damaged"), "{error}");
        file.write_at(offset, &byte).unwrap();
    }
}

#[test]
fn a_newer_directory_format_is_rejected_with_a_remedy() {
    let disk = MemoryDisk::new();
    drop(open(&disk));
    let newer = Identity { format_version: FORMAT_VERSION + 1, ..identity() };
    IDENTITY.write(&disk, &newer).unwrap();
    let error = IdentityStore::open(Arc::new(disk)).err().unwrap();
    assert!(error.to_string().ends_with("run a newer version"), "{error}");
}

#[test]
fn the_stored_format_is_stable() {
    let body = &b"\x0a\x07cluster\x10\x07\x1a\x05alpha\x20\x01"[..];
    let recovery = Some(crate::v1::LogId { term: 3, leader_id: 0, index: 9 });
    let recovered = Identity { recovery, ..identity() };
    for (saved, more) in [(identity(), &b""[..]), (recovered, &b"\x32\x04\x08\x03\x18\x09"[..])] {
        let disk = MemoryDisk::new();
        open(&disk).save(&saved).unwrap();
        let bytes = read_all(&disk, IDENTITY.path).unwrap().unwrap();
        assert_eq!((&bytes[..8], &bytes[12..]), (&b"CONCIDT1"[..], &[body, more].concat()[..]));
        assert_eq!(open(&disk).load(), Some(saved));
    }
}

#[test]
fn the_boot_counter_and_quarantine_formats_are_stable() {
    let disk = MemoryDisk::new();
    let store = open(&disk);
    store.begin_boot().unwrap();
    store.set_quarantine(QuarantineReason::Fenced, "the cluster went on without it").unwrap();
    for (file, golden) in [(BOOT, "boot.hex"), (QUARANTINE, "out.hex")] {
        crate::golden::check(golden, &read_all(&disk, file.path).unwrap().unwrap());
    }
}

#[test]
fn a_newer_file_format_is_rejected_or_quarantines_the_node() {
    for file in [IDENTITY, BOOT] {
        let disk = MemoryDisk::new();
        drop(open(&disk));
        let bytes = file.to_bytes(b'2', b"");
        disk.open(file.path, Open::New).unwrap().write_at(0, &bytes).unwrap();
        let message = IdentityStore::open(Arc::new(disk)).err().unwrap().to_string();
        assert!(message.contains(&format!("{} has format '2'", file.path)), "{message}");
        assert!(message.ends_with("run a newer version"), "{message}");
    }
    for (format, body) in [(b'2', &b""[..]), (b'1', &b"\x08\x63"[..])] {
        let disk = MemoryDisk::new();
        drop(open(&disk));
        let bytes = QUARANTINE.to_bytes(format, body);
        disk.open(QUARANTINE.path, Open::New).unwrap().write_at(0, &bytes).unwrap();
        let (_, message) = open(&disk).quarantine().unwrap();
        assert!(message.contains("a newer version wrote it"), "{message}");
    }
}

#[test]
fn the_first_quarantine_reason_is_kept() {
    for reason in QuarantineReason::ALL {
        let disk = MemoryDisk::new();
        let store = open(&disk);
        assert_eq!(store.quarantine(), None);
        store.set_quarantine(reason, "because").unwrap();
        store.set_quarantine(QuarantineReason::Fenced, "another").unwrap();
        disk.power_cut(|| 0);
        assert_eq!(open(&disk).quarantine(), Some((reason, "because".to_owned())));
    }
}

#[test]
fn a_long_quarantine_message_is_truncated_at_a_character_boundary() {
    let disk = MemoryDisk::new();
    open(&disk)
        .set_quarantine(QuarantineReason::Fenced, &format!("a{}", "ü".repeat(9_000)))
        .unwrap();
    let (_, message) = open(&disk).quarantine().unwrap();
    assert_eq!(message.len(), QUARANTINE_MESSAGE_BYTES_MAX - 1);
}

#[test]
fn a_corrupt_quarantine_file_still_quarantines_the_node() {
    let disk = MemoryDisk::new();
    open(&disk).set_quarantine(QuarantineReason::RolledBack, "its disk went back").unwrap();
    let file = disk.open(QUARANTINE.path, Open::Existing).unwrap();
    for offset in 0..file.len().unwrap() {
        let mut byte = [0];
        file.read_at(offset, &mut byte).unwrap();
        file.write_at(offset, &[byte[0] ^ 0x10]).unwrap();
        let (_, message) = open(&disk).quarantine().unwrap();
        assert!(message.contains("node/out exists but cannot be read"), "{message}");
        file.write_at(offset, &byte).unwrap();
    }
    file.set_len(0).unwrap();
    let store = open(&disk);
    assert!(store.quarantine().is_some());
    // The corrupt file already quarantines the node, so it is not overwritten.
    store.set_quarantine(QuarantineReason::Fenced, "another").unwrap();
    assert!(open(&disk).quarantine().unwrap().1.contains("cannot be read"));
}

/// An acknowledged quarantine survives any failed sync and power cut. An unacknowledged one is
/// either lost or has the first reason.
#[test]
fn an_acknowledged_quarantine_survives_power_cuts() {
    let mut lost = 0;
    for seed in 0..400_u64 {
        let disk = MemoryDisk::new();
        let store = open(&disk);
        store.save(&identity()).unwrap();
        disk.fail_syncs_after(seed % 3);
        let mut acknowledged = store.set_quarantine(QuarantineReason::RolledBack, "first").is_ok();
        disk.fail_syncs(false);
        assert_eq!(store.quarantine(), Some((QuarantineReason::RolledBack, "first".to_owned())));
        if seed % 5 == 0 {
            store.set_quarantine(QuarantineReason::Fenced, "second").unwrap();
            acknowledged = true;
        }
        disk.power_cut(crate::lcg::numbers(seed, 1, 20));
        let store = open(&disk);
        assert_eq!(store.load(), Some(identity()));
        match store.quarantine() {
            None => {
                assert!(!acknowledged, "seed {seed}");
                lost += 1;
            }
            found => assert_eq!(found, Some((QuarantineReason::RolledBack, "first".to_owned()))),
        }
    }
    assert!((50..250).contains(&lost), "{lost} of 400 cuts lost the flag");
}
