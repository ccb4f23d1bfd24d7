//! Prints the report, and the keys as `conclave operator init` does.

use std::io;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_import::{Origin, Report, printable};
use conclave_runtime::commands::key_output;
use serde_json::{Map, Value, json};
use zeroize::Zeroizing;

use super::keys::Keys;

#[derive(Clone, Copy, Default, clap::ValueEnum)]
pub(super) enum Format {
    #[default]
    Table,
    Json,
}

/// Returns once the output is written and, if it goes to a file, on the disk. A dry run has no keys.
pub(super) fn print(
    format: Format,
    origin: &Origin,
    report: &Report,
    keys: Option<&Keys>,
    is_rehearsal: bool,
) -> io::Result<()> {
    let now = (conclave_runtime::system::ports().clock.wall_ms() / 1000).cast_signed();
    let text = match format {
        Format::Table => {
            let next = if is_rehearsal { REHEARSAL } else { PAUSED };
            origin.to_text(now)
                + &report_text(report)
                + &keys.map_or_else(|| DRY_RUN.into(), |keys| keys_text(keys) + next)
        }
        Format::Json => {
            let mut document = keys.map_or_else(|| json!({}), keys_json);
            document["source"] = origin.to_json(now);
            document["report"] = json!(report);
            format!("{document:#}\n")
        }
    };
    key_output::print(&text)
}

fn report_text(report: &Report) -> String {
    let mut text = "\nImported objects:\n".to_owned();
    for (mount, count) in &report.imported {
        text += &format!("{count:>9}  {}\n", printable(mount));
    }
    text += "\nNot needed:\n";
    for (what, count) in &report.discarded {
        text += &format!("{count:>9}  {what}\n");
    }
    let (imported, failed) = (report.imported.values().sum::<usize>(), report.problems().count());
    let (findings, manual) = (report.findings_text(), report.findings.len() - failed);
    format!("{text}{findings}\n{imported} imported, {manual} to check, {failed} failed.\n\n")
}

fn keys_text(keys: &Keys) -> String {
    let mut text = String::new();
    let mut list = |title: &str, shares: &[Zeroizing<Vec<u8>>]| {
        for (number, share) in (1..).zip(shares) {
            text += &format!("{title} Key {number}: {}\n", STANDARD.encode(share));
        }
    };
    list(if keys.is_automatic { "Recovery" } else { "Unseal" }, &keys.shares);
    for (path, shares) in &keys.namespace_shares {
        list(&format!("Namespace {}", printable(path)), shares);
    }
    text += &format!("\nInitial Root Token: {}\n\n", *keys.root_token);
    if !keys.shares.is_empty() {
        text += &format!(
            "The key is split into {} shares with a threshold of {}. The shares are shown only\n\
             once. Give each to a different person, and do not store them on the nodes.\n",
            keys.shares.len(),
            keys.threshold
        );
    }
    if keys.has_pgp {
        text += "Decrypt a PGP-encrypted value with: echo VALUE | base64 -d | gpg --decrypt\n";
    }
    text
}

fn keys_json(keys: &Keys) -> Value {
    let base64 = |shares: &[Zeroizing<Vec<u8>>]| -> Value {
        shares.iter().map(|share| STANDARD.encode(share)).collect()
    };
    let namespaces =
        keys.namespace_shares.iter().map(|(path, shares)| (path.clone(), base64(shares)));
    let mut document =
        json!({"root_token": *keys.root_token, "namespace_keys_b64": Map::from_iter(namespaces)});
    for (kind, numbers) in [("unseal", "unseal"), ("recovery", "recovery_keys")] {
        let is_used = keys.is_automatic == (kind == "recovery");
        let (shares, threshold) =
            if is_used { (&keys.shares[..], keys.threshold) } else { (&[][..], 0) };
        document[format!("{kind}_keys_b64")] = base64(shares);
        document[format!("{kind}_keys_hex")] = shares.iter().map(hex::encode).collect();
        document[format!("{numbers}_shares")] = shares.len().into();
        document[format!("{numbers}_threshold")] = threshold.into();
    }
    document
}

const DRY_RUN: &str = "This was a dry run. The data directory is unchanged.\n";
const REHEARSAL: &str = "
The cluster is a rehearsal: it calls no external system, and cannot be resumed.
For the cut-over, import again into an empty data directory.
";
const PAUSED: &str = "
The cluster starts paused: it revokes no leases and rotates no passwords. After
Vault has stopped, and before clients arrive, run `conclave operator resume`.
";
