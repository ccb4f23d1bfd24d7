//! `conclave operator prove-key` and `conclave operator snapshot prove`.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use aws_lc_rs::digest;
use clap::Args;
use conclave_routes::backups::{
    BackupProofRequest, KeyProof, KeyProofRequest, PROVE_BACKUP, PROVE_KEY,
};

use crate::output::printable;
use crate::{Context, Failure, Output};

#[derive(Debug, Args)]
pub(crate) struct ProveKey {
    /// Your copy of the static key's file, or a file with one share. Without it, the key or the
    /// shares are read from the terminal or standard input, one a line. An empty line leaves the
    /// remaining shares to their holders
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct ProveBackup {
    /// Accept a copy on the leader's own machine, such as on a removable disk that you keep elsewhere
    #[arg(long)]
    force: bool,
    /// The copy, or a directory, of which the .snap file that was modified last is used. Only its
    /// checksum is sent
    #[arg(value_name = "PATH")]
    path: PathBuf,
}

impl ProveKey {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let (format, api) = (context.format()?, context.api().await?);
        let mut key = match &self.file {
            Some(file) => read_key(file).map_err(|error| unreadable(file, &error))?,
            None => context.prompt("Seal key or share (will be hidden): ")?,
        };
        loop {
            let call = PROVE_KEY.call(&[], &KeyProofRequest { key: Some(key) });
            let proof = api.send("proving the key", &call).await?;
            let KeyProof { complete, progress, required } = proof.data;
            key = match complete || self.file.is_some() {
                true => String::new(),
                false => context.prompt(&format!("Share {} (will be hidden): ", progress + 1))?,
            };
            if key.is_empty() {
                return proof.show(format, |_| match (complete, required) {
                    (true, 0) => "Success! This copy of the seal key works.\n".into(),
                    (true, _) => "Success! These shares work.\n".into(),
                    (false, _) => format!(
                        "Not proven yet: the leader has {progress} of {required} shares. Other \
                         holders can continue with the same command.\n"
                    ),
                });
            }
        }
    }
}

impl ProveBackup {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let (format, api) = (context.format()?, context.api().await?);
        let file = choose(&self.path).map_err(|error| unreadable(&self.path, &error))?;
        let sha256 = Some(checksum(&file).map_err(|error| unreadable(&file, &error))?);
        // Only Linux has one, and so does every node.
        let boot_id = fs::read_to_string(BOOT_ID).ok().filter(|_| !self.force);
        let call = PROVE_BACKUP.call(&[], &BackupProofRequest { sha256, boot_id });
        let name = printable(&file.display().to_string());
        api.send(&format!("proving {name}"), &call).await?.show(format, |proof| {
            let [schedule, taken, expires] =
                [&proof.schedule, &proof.taken, &proof.expires].map(|text| printable(text));
            format!(
                "Success! {name} is an intact copy of the backup that the schedule {schedule} took \
                 at {taken}.\nProve a newer copy before {expires}.\n"
            )
        })
    }
}

/// Reads a key file as text. A key of 32 raw bytes becomes hex.
fn read_key(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    File::open(path)?.take(KEY_FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    if bytes.len() == 32 {
        return Ok(hex::encode(bytes));
    }
    String::from_utf8(bytes).map_err(|_| io::Error::other("it holds no key or share"))
}

/// The file itself, or the backup in a directory that was modified last.
fn choose(path: &Path) -> io::Result<PathBuf> {
    if !path.is_dir() {
        return Ok(path.to_owned());
    }
    let mut backups = Vec::new();
    for entry in fs::read_dir(path)? {
        let file = entry?.path();
        if file.extension().is_some_and(|extension| extension == "snap") && file.is_file() {
            backups.push((file.metadata()?.modified()?, file));
        }
    }
    let newest = backups.into_iter().max().map(|(_, file)| file);
    newest.ok_or_else(|| io::Error::other("the directory has no .snap file"))
}

fn checksum(path: &Path) -> io::Result<String> {
    let (mut file, mut hash) = (File::open(path)?, digest::Context::new(&digest::SHA256));
    let mut buffer = vec![0; 1 << 16];
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(hex::encode(hash.finish())),
            count => hash.update(&buffer[..count]),
        }
    }
}

fn unreadable(path: &Path, error: &io::Error) -> Failure {
    Failure::local(format!("cannot read {}: {error}", path.display()))
}

const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
/// More than any encoding of a key needs.
const KEY_FILE_BYTES_MAX: u64 = 1024;
