//! The output of `conclave operator snapshot restore`.

use conclave_sdk::{Client, RestoreOptions, RestoreReport};
use serde_json::{Map, json};

use crate::{Format, Output};

pub(super) fn render(report: &RestoreReport, options: RestoreOptions, format: Format) -> Output {
    if format.is_table() {
        return Output::new(text(report, options));
    }
    let undone: Map<_, _> = (report.undone.iter())
        .map(|(kind, found)| (kind.clone(), json!({"count": found.count, "names": found.names})))
        .collect();
    let document = json!({
        "success": true,
        "dry_run": options.dry_run,
        "revision": report.revision,
        "epoch": report.epoch,
        "paused": report.paused,
        "undone": undone,
        "warnings": report.warnings,
    });
    Output::document(format, &document)
}

/// What a restore means for the clients' trust. Call it first: later, this client may be affected.
pub(super) async fn ca_note(client: &Client) -> &'static str {
    let has_own_ca = client.addresses().iter().all(|it| it.to_string().starts_with("https://"))
        && client.tls_status().await.is_ok_and(|status| status.source == "auto");
    if has_own_ca { RESTORED_CA } else { "" }
}

fn text(report: &RestoreReport, options: RestoreOptions) -> String {
    let RestoreReport { revision, epoch, .. } = report;
    let mut lines = vec![match options.dry_run {
        true => "The snapshot can be restored. This was a dry run; nothing changed.".to_owned(),
        false => format!("Success! Restored the snapshot at revision {revision}, epoch {epoch}."),
    }];
    if options.force && !options.dry_run {
        lines.push(SEALED.to_owned());
    }
    for (kind, found) in &report.undone {
        lines.push(format!("\n{} ({}):", title(kind), found.count));
        let shown = &found.names[..found.names.len().min(NAMES_SHOWN)];
        lines.extend(shown.iter().map(|name| format!("  {}", name.escape_debug())));
        if let more @ 1.. = found.count.saturating_sub(shown.len() as u64) {
            lines.push(format!("  and {more} more; -format=json lists up to 1,000"));
        }
    }
    lines.extend(report.warnings.iter().map(|warning| format!("\nWARNING! {warning}")));
    lines.join("\n") + "\n"
}

fn title(kind: &str) -> &str {
    match kind {
        "revoked_certificates" => "Revoked certificates that the restore makes valid again",
        "key_versions" => "Keys and key versions that the restore deletes",
        "rotated_passwords" => "Rotated passwords and keys that the restore forgets",
        "issued_credentials" => "Issued credentials that the restore leaves without a lease",
        other => other,
    }
}

const SEALED: &str = "Nodes with different keys are now sealed. Unseal them with the keys of the \
                      cluster that saved the snapshot.";
const RESTORED_CA: &str = "The snapshot's TLS CA now applies. If it is another one, log in with the \
    last `ca_fingerprint`\nin the server's log: conclave login -ca-fingerprint=HEX username=NAME\n";
const NAMES_SHOWN: usize = 20;
