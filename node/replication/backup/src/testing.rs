//! Sample states and backups for tests.

#![allow(clippy::unwrap_used, missing_docs, reason = "test support")]

use std::io::Write as _;
use std::sync::Arc;

use bytes::Bytes;
use conclave_proto::v1;
use conclave_store::state::{MemoryEngine, State, StateConfig};
use prost::Message as _;

use crate::*;

pub const CLUSTER: [u8; 16] = [7; 16];
pub const SEED: [u8; 32] = [9; 32];
pub const NOW_MS: u64 = 1_795_564_800_000;

pub fn key(seed: [u8; 32]) -> BackupKey {
    BackupKey::from_seed(&seed).unwrap()
}

/// A state with this many rows and one member.
pub fn state(rows: u64) -> State {
    let config = StateConfig {
        overlay_bytes_max: 64 << 20,
        undo_bytes_max: 64 << 20,
        checkpoint_entries: 1024,
    };
    let state = State::open(Arc::new(MemoryEngine::new()), config).unwrap();
    let member = v1::Member {
        node_id: 1,
        name: "n1".into(),
        cluster_addr: "n1:8201".into(),
        ..v1::Member::default()
    };
    let voters = v1::VoterSet { node_ids: vec![1] };
    let membership = v1::Membership { configs: vec![voters], members: vec![member] };
    apply(&state, 1, v1::entry::Payload::Membership(membership));
    for index in 2..2 + rows {
        let segments = vec![Bytes::from(format!("row {index}"))];
        let write = v1::Write {
            key: Some(v1::Key { segments, flat: false }),
            value: Some(vec![index as u8; 2000].into()),
        };
        let command =
            v1::Command { writes: vec![write], stamped_ms: NOW_MS, ..v1::Command::default() };
        let command = command.encode_to_vec().into();
        apply(&state, index, v1::entry::Payload::Command(command));
    }
    state
}

pub(crate) fn apply(state: &State, index: u64, payload: v1::entry::Payload) {
    let id = v1::LogId { term: 3, leader_id: 1, index };
    state.apply(&v1::Entry { id: Some(id), payload: Some(payload) }).unwrap();
}

pub fn save(state: &State, seed: [u8; 32]) -> Vec<u8> {
    save_with(state, seed, |writer| writer)
}

pub(crate) fn save_with(
    state: &State,
    seed: [u8; 32],
    configure: fn(BackupWriter) -> BackupWriter,
) -> Vec<u8> {
    let info = BackupInfo {
        cluster_id: CLUSTER,
        cluster_name: "test".into(),
        keyring_term: 4,
        now_ms: NOW_MS,
    };
    let dir = SpoolDir::temporary().unwrap();
    let path = dir.path().to_owned();
    let mut writer = configure(BackupWriter::begin(state, info, key(seed), dir).unwrap());
    let mut backup = Vec::new();
    while let Some(chunk) = writer.next_piece().unwrap() {
        backup.extend_from_slice(&chunk);
    }
    drop(writer);
    assert!(!path.exists(), "a backup leaves nothing behind");
    backup
}

pub fn check(backup: &[u8]) -> Result<Verified, BackupError> {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(backup).unwrap();
    std::io::Seek::rewind(&mut file).unwrap();
    let dir = SpoolDir::temporary().unwrap();
    let path = dir.path().to_owned();
    let checked = verify(file, dir);
    assert_eq!(checked.is_ok(), path.exists(), "what is refused leaves nothing behind");
    checked
}
