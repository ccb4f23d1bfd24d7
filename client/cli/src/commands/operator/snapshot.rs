//! `conclave operator snapshot`: backups of the whole cluster.

use std::ffi::OsString;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use conclave_platform::files;
use conclave_sdk::{ErrorCode, Operation};
use conclave_workstation::snapshot_file::Draft;
use serde_json::{Value, json};

use super::prove::ProveBackup;
use super::restore::Restore;
use crate::{Context, Failure, Format, Output, Style, conclaved, output};

#[derive(Debug, Subcommand)]
pub(crate) enum Snapshot {
    /// Save a signed snapshot that contains every acknowledged write
    Save(Save),
    /// Go back to a snapshot, keeping newer keys and leases and reporting the rest
    Restore(Restore),
    /// Verify a snapshot's checksums and signature; needs no server
    Verify(Verify),
    /// Show a snapshot's metadata; when run as vault or bao, also verify it
    Inspect(Inspect),
    /// Prove that this machine has an intact copy of a scheduled backup
    Prove(ProveBackup),
}

#[derive(Debug, Args)]
pub(crate) struct Save {
    /// Output file or pipe, such as /dev/stdout. An existing file is replaced only after the
    /// snapshot is complete and verified. Verification needs temporary space in TMPDIR, or else
    /// next to the file. The signing key is checked if the token can read
    /// sys/storage/raft/configuration
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct Verify {
    /// The expected signing key, as shown by `operator members`
    #[arg(long, value_name = "KEY")]
    key: Option<String>,
    /// The snapshot file
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct Inspect {
    /// The snapshot file
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

impl Snapshot {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        match self {
            Self::Save(save) => save.run(context).await,
            Self::Restore(restore) => restore.run(context).await,
            Self::Prove(prove) => prove.run(context).await,
            Self::Verify(Verify { key, file }) => Err(conclaved::replace_process(
                verify_arguments(context.format()?, key.as_deref(), file),
            )),
            Self::Inspect(Inspect { file }) if context.style == Style::Conclave => {
                Err(conclaved::replace_process(arguments("inspect", context.format()?, file)))
            }
            Self::Inspect(Inspect { file }) => {
                // In Vault's CLI, `inspect` also verifies the checksums, and scripts rely on that.
                let mut arguments = arguments("verify", context.format()?, file);
                arguments.insert(2, "--emulate-vault".into());
                Err(conclaved::replace_process(arguments))
            }
        }
    }
}

impl Save {
    /// The file is renamed into place once it is complete and, if `conclaved` is installed,
    /// verified. Verification uses the cluster's signing key if the token may read it.
    async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        let operator = context.client().await?.operator();
        let failed = |error| {
            context.failure(
                "taking the snapshot",
                Operation::Read,
                "sys/storage/raft/snapshot",
                error,
            )
        };
        let key = match operator.membership().await {
            // Saving a snapshot does not require permission to read the membership.
            Err(error) if error.code() == Some(ErrorCode::PermissionDenied) => None,
            membership => Some(membership.map_err(failed)?.backup_key),
        };
        let unwritable = |error: io::Error| {
            let file = self.file.display();
            Failure::local(format!("cannot write {file}: {error}"))
        };
        // A pipe gets nothing until the snapshot is verified, so it is staged in a temporary file.
        let pipe = files::open_pipe(&self.file).map_err(unwritable)?;
        let target = if pipe.is_some() { std::env::temp_dir() } else { self.file.clone() };
        let draft = if pipe.is_some() { Draft::staged(&target) } else { Draft::create(&target) };
        let mut draft = draft.map_err(unwritable)?;
        let mut download = operator.save_snapshot().await.map_err(failed)?;
        while let Some(chunk) = download.next().await? {
            draft.file.write_all(&chunk).map_err(unwritable)?;
        }
        let report = verify(&draft, key.as_deref())?;
        let is_piped = pipe.is_some();
        let written = match pipe {
            Some(mut pipe) => {
                draft.file.reopen().and_then(|mut file| io::copy(&mut file, &mut pipe))
            }
            None => draft.finish(),
        };
        let bytes = written.map_err(unwritable)?;
        // Vault prints nothing, and cron mails any output. A skipped verification is still shown.
        if context.style != Style::Conclave && format.is_table() && report.is_some() {
            return Ok(Output::silent());
        }
        let summary = render_saved(&self.file, bytes, key.as_deref(), report.as_ref(), format);
        Ok(if is_piped { Output::silent().with_notes(&summary.text) } else { summary })
    }
}

/// Verifies the snapshot with `conclaved` and returns its report; `None` if it is not installed.
fn verify(draft: &Draft, key: Option<&str>) -> Result<Option<Value>, Failure> {
    let arguments = verify_arguments(Format::Json, key, draft.file.path());
    let result = conclaved::run(&arguments, draft.directory())
        .map_err(|error| Failure::local(format!("cannot run conclaved: {error}")))?;
    let Some(process) = result else { return Ok(None) };
    if !process.status.success() {
        let why = String::from_utf8_lossy(&process.stderr).trim().to_owned();
        return Err(Failure::Server(format!(
            "the snapshot failed verification and was discarded: {why}"
        )));
    }
    let document = serde_json::from_slice(&process.stdout).map_err(|_| {
        Failure::local("cannot parse the output of conclaved; install matching versions".into())
    })?;
    Ok(Some(document))
}

fn render_saved(
    file: &Path,
    bytes: u64,
    key: Option<&str>,
    report: Option<&Value>,
    format: Format,
) -> Output {
    let text = |name: &str| report.map(|found| output::plain(&found[name]));
    if !format.is_table() {
        let document = json!({
            "file": file.display().to_string(),
            "bytes": bytes,
            "backup_key": key,
            "verified": report.is_some(),
            "epoch": report.map(|found| &found["epoch"]),
            "index": report.map(|found| &found["index"]),
        });
        return Output::document(format, &document);
    }
    let verified = match report {
        Some(_) => "yes",
        None => "no (conclaved is not installed; run `snapshot verify` on a host that has it)",
    };
    let mut rows = vec![
        ("File", file.display().to_string()),
        ("Bytes", bytes.to_string()),
        ("Verified", verified.to_owned()),
        ("Backup Key", key.unwrap_or(KEY_UNKNOWN).to_owned()),
    ];
    for (title, name) in [("Epoch", "epoch"), ("Index", "index")] {
        rows.extend(text(name).map(|value| (title, value)));
    }
    Output::new(output::pairs(rows))
}

fn verify_arguments(format: Format, key: Option<&str>, file: &Path) -> Vec<OsString> {
    let mut all = arguments("verify", format, file);
    all.splice(2..2, key.map(|key| OsString::from(format!("--key={key}"))));
    all
}

fn arguments(verb: &str, format: Format, file: &Path) -> Vec<OsString> {
    let mut all: Vec<OsString> =
        ["snapshot", verb, conclaved::format_flag(format), "--"].map(OsString::from).into();
    all.push(file.into());
    all
}

const KEY_UNKNOWN: &str = "not checked (the token cannot read sys/storage/raft/configuration)";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden;

    #[test]
    fn a_saved_backup_matches_the_golden_output() {
        let found = json!({ "epoch": 2, "index": 41 });
        let key = "ab".repeat(32);
        for (name, report) in [("snapshot-save", Some(&found)), ("snapshot-unverified", None)] {
            for (format, end) in [(Format::Table, "txt"), (Format::Json, "json")] {
                let summary = render_saved(Path::new("b.tar.gz"), 4096, Some(&key), report, format);
                golden(&format!("output/{name}.{end}"), &summary.text);
            }
        }
    }

    #[test]
    fn file_names_cannot_be_parsed_as_conclaved_flags() {
        let result = verify_arguments(Format::Json, Some("ab"), Path::new("--key=x"));
        assert_eq!(result, ["snapshot", "verify", "--key=ab", "--format=json", "--", "--key=x"]);
        let result = arguments("inspect", Format::Table, Path::new("f"));
        assert_eq!(result, ["snapshot", "inspect", "--format=table", "--", "f"]);
    }
}
