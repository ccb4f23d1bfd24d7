//! The reader of Vault's snapshots.

use std::sync::LazyLock;

use conclave_import::{SharePrompt, ShareSource, Snapshot};
use conclave_ports::Ports;
use conclave_seal::{SealMode, Seals};
use zeroize::Zeroizing;

/// The input is a snapshot, or the `state.bin` of one, which then gets correct checksums. The reader
/// accepts or rejects it without a panic, and so does unsealing with the seeds' shares.
pub fn vault_snapshot(input: &[u8]) -> Option<()> {
    static PORTS: LazyLock<Ports> = LazyLock::new(conclave_system::ports);
    let read = |archive: &[u8]| Snapshot::read(archive, tempfile::tempfile().expect("a file")).ok();
    let snapshot = read(input).or_else(|| read(&pack(input)))?;
    let seals = Seals::new(Vec::new(), SealMode::Any, PORTS.clone());
    snapshot.unseal(seals, &mut Shares(Some(SHARES))).ok().map(drop)
}

fn pack(state: &[u8]) -> Vec<u8> {
    let files = [("meta.json", br#"{"Version":1}"#.as_slice()), ("state.bin", state)];
    let sum = |(name, bytes): (&str, &[u8])| {
        format!("{}  {name}\n", hex::encode(ring::digest::digest(&ring::digest::SHA256, bytes)))
    };
    let (sums, mut archive) = (files.map(sum).concat(), tar::Builder::new(Vec::new()));
    for (name, bytes) in files.into_iter().chain([("SHA256SUMS", sums.as_bytes())]) {
        let mut header = tar::Header::new_ustar();
        header.set_size(bytes.len() as u64);
        archive.append_data(&mut header, name, bytes).expect("a write to memory");
    }
    archive.into_inner().expect("a write to memory")
}

struct Shares(Option<&'static str>);

impl ShareSource for Shares {
    fn read(&mut self, _: SharePrompt<'_>) -> std::io::Result<Option<Zeroizing<String>>> {
        Ok(self.0.take().map(|shares| shares.to_owned().into()))
    }
}

const SHARES: &str = "3g4Ory3NxYCdHtqi+jwBhdoPc5vFqDQ7EGSqf3Uujmo= \
                      3ad571e5cd82132211cde62f34c8606ecf51730ec62cdc1bf0709e6f8b01c727";
