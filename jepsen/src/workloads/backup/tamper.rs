//! Tampered backups.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, ensure};
use tokio::process::Command;

use super::{Scenario, save};
use crate::cluster::Cluster;
use crate::response::ResponseExt;
use crate::seed::Seed;

/// Sends each tampered backup to a random node, and checks that it is rejected and changes nothing.
/// Returns the number of backups.
pub(super) async fn check_all_rejected(
    scenario: &Scenario,
    seed: &mut Seed,
) -> anyhow::Result<u64> {
    let mut refused = 0;
    for (what, bytes) in tampered(scenario, seed).await? {
        let node = seed.below(3);
        let response =
            scenario.restore(node, &bytes).await.with_context(|| what.clone())?.check_4xx(&what)?;
        ensure!(response.text().contains("errors"), "{what}: {response}");
        refused += 1;
    }
    scenario.current.check(&scenario.cluster, &[0, 1, 2]).await?;
    scenario.check_epoch(scenario.epoch).await?;
    Ok(refused)
}

async fn tampered(scenario: &Scenario, seed: &mut Seed) -> anyhow::Result<Vec<(String, Vec<u8>)>> {
    let backup = &scenario.backup;
    let mut backups = Vec::new();
    for _ in 0..FLIPS {
        // The gzip header holds a timestamp and other fields that nothing verifies.
        let offset = GZIP_HEADER_BYTES + seed.below(backup.len() - GZIP_HEADER_BYTES);
        let bit = seed.below(8);
        let mut bytes = backup.clone();
        bytes[offset] ^= 1 << bit;
        backups.push((format!("bit {bit} of byte {offset} flipped"), bytes));
    }
    for _ in 0..TRUNCATIONS {
        let offset = seed.below(backup.len());
        backups.push((format!("cut at {offset} of {}", backup.len()), backup[..offset].to_vec()));
    }
    let directory = scenario.cluster.directory().join("tampered");
    let later = save(&scenario.cluster, 1).await?;
    let (one, other) =
        (Archive::open(&directory.join("one"), backup).await?, directory.join("other"));
    let other = Archive::open(&other, &later).await?;
    for file in ["meta.json", "state.bin", "SHA256SUMS", "SHA256SUMS.sealed"] {
        backups.push((format!("{file} of another backup"), one.with(file, &other).await?));
        backups.push((format!("without {file}"), one.without(file).await?));
    }
    backups.push(("flips inside the archive, sums recomputed".into(), one.forged(seed).await?));
    let half = backup.len() / 2;
    let spliced = [&backup[..half], &later[half.min(later.len())..]].concat();
    backups.push(("the halves of two backups".into(), spliced));
    backups.push(("another cluster's backup".into(), foreign().await?));
    backups.push(("no archive at all".into(), b"{\"data\":{}}".to_vec()));
    Ok(backups)
}

async fn foreign() -> anyhow::Result<Vec<u8>> {
    let cluster = Cluster::start(&["--nodes", "1"]).await?;
    let backup = save(&cluster, 0).await?;
    cluster.stop().await?;
    Ok(backup)
}

/// An unpacked backup. Unpacking needs no key.
pub(super) struct Archive {
    directory: PathBuf,
}

impl Archive {
    pub(super) async fn open(directory: &Path, backup: &[u8]) -> anyhow::Result<Self> {
        std::fs::create_dir_all(directory)?;
        let packed = directory.with_extension("tgz");
        std::fs::write(&packed, backup)?;
        run("tar", &["xzf", utf8(&packed)?, "-C", utf8(directory)?]).await?;
        Ok(Self { directory: directory.to_owned() })
    }

    async fn pack(&self, directory: &Path) -> anyhow::Result<Vec<u8>> {
        let packed = directory.with_extension("tgz");
        let mut arguments = vec!["czf", utf8(&packed)?, "-C", utf8(directory)?];
        arguments.extend(FILES.into_iter().filter(|file| directory.join(file).exists()));
        run("tar", &arguments).await?;
        Ok(std::fs::read(packed)?)
    }

    fn copy(&self) -> anyhow::Result<PathBuf> {
        let directory = self.directory.with_extension("changed");
        if directory.exists() {
            std::fs::remove_dir_all(&directory)?;
        }
        crate::files::copy_directory(&self.directory, &directory)?;
        Ok(directory)
    }

    async fn with(&self, file: &str, other: &Self) -> anyhow::Result<Vec<u8>> {
        let directory = self.copy()?;
        std::fs::copy(other.directory.join(file), directory.join(file))?;
        self.pack(&directory).await
    }

    async fn without(&self, file: &str) -> anyhow::Result<Vec<u8>> {
        let directory = self.copy()?;
        std::fs::remove_file(directory.join(file))?;
        self.pack(&directory).await
    }

    /// Flips a bit of the state and recomputes the checksums. Only their signature needs a key.
    pub(super) async fn forged(&self, seed: &mut Seed) -> anyhow::Result<Vec<u8>> {
        let directory = self.copy()?;
        let state = directory.join("state.bin");
        let offset = seed.next() % std::fs::metadata(&state)?.len();
        crate::files::flip_bit(&state, offset, 3)?;
        let sums =
            format!("cd '{}' && sha256sum meta.json state.bin > SHA256SUMS", directory.display());
        run("sh", &["-c", &sums]).await?;
        self.pack(&directory).await
    }
}

fn utf8(path: &Path) -> anyhow::Result<&str> {
    path.to_str().context("a path is not UTF-8")
}

async fn run(program: &str, arguments: &[&str]) -> anyhow::Result<()> {
    let status = Command::new(program).args(arguments).stdin(Stdio::null()).status().await;
    let status = status.with_context(|| format!("{program} cannot be run"))?;
    ensure!(status.success(), "{program} {arguments:?}: {status}");
    Ok(())
}

const FILES: [&str; 4] = ["meta.json", "state.bin", "SHA256SUMS", "SHA256SUMS.sealed"];
const GZIP_HEADER_BYTES: usize = 10;
const FLIPS: u64 = 50;
const TRUNCATIONS: u64 = 10;
