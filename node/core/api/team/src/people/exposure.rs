//! What a removal does not revoke: the secrets that a person knows, and the credentials they made.

use std::collections::BTreeMap;

use conclave_kernel::Error;
use conclave_kernel::endpoint::Context;
use serde_json::{Value, json};

use super::access::Grant;
use super::person::{INVITATION, Person};
use super::steps;

/// The patterns on which secrets could be read.
pub(super) fn readable(mut grants: Vec<Grant>) -> Vec<String> {
    grants.retain(|Grant { path, capabilities }| {
        capabilities.contains(&"read")
            && !WITHOUT_SECRETS.iter().any(|prefix| path.starts_with(prefix))
    });
    grants.into_iter().map(|grant| grant.path).collect()
}

/// Adds the findings of a leak report to `view`, and ends the share links among them unless it is
/// a dry run. A report that fails only makes the findings incomplete.
pub(super) async fn report(
    cx: &mut Context<'_>,
    person: &Person,
    invited: &[Person],
    view: &mut Value,
) {
    let (mut report, mut unknown) = (Value::Null, Vec::new());
    let mut note =
        |reason: &str, message: &str| unknown.push(json!({"reason": reason, "message": message}));
    if !person.entity.id.is_empty()
        && let Err(error) = read_report(cx, &person.entity.id, &mut report).await
    {
        note("no_report", &format!("The history was not searched: {}.", error.message));
    }
    let rows = |list: &str| report[list].as_array().into_iter().flatten();
    for row in rows("unknown") {
        let [reason, message] =
            ["reason", "message"].map(|field| row[field].as_str().unwrap_or_default());
        note(reason, &message.replace("The leak", "The person"));
    }
    if report["truncated"] == true {
        note("truncated", "The lists may continue in the leak report for this person.");
    }
    let is_invitation = |row: &Value| {
        invited
            .iter()
            .filter_map(|it| it.entity.metadata.get(INVITATION))
            .any(|id| row["id"] == *id)
    };
    let is_removed = view["removed"] == true;
    let kept =
        rows("credentials").filter(|row| outlives(person, row, is_removed) && !is_invitation(row));
    let kept = Vec::from_iter(kept.cloned());
    end_share_links(cx, kept, view).await;
    view["rotate"] = to_rotate(&report);
    view["complete"] = unknown.is_empty().into();
    view["unknown"] = unknown.into();
}

/// Reads the first page of the leak report, and the share links of the other pages.
async fn read_report(cx: &mut Context<'_>, entity: &str, report: &mut Value) -> Result<(), Error> {
    let mut body = json!({"entity": entity, "limit": ROWS_MAX});
    let mut page = steps::write(cx, REPORT, body.clone()).await?;
    *report = page.clone();
    // Ended credentials come last.
    let continues = |page: &Value| {
        let last = page["credentials"].as_array().and_then(|rows| rows.last());
        page["truncated"] == true && last.is_some_and(|row| row["status"] != "ended")
    };
    while continues(&page) {
        body["after"] = page["next"].take();
        page = steps::write(cx, REPORT, body.clone()).await?;
        let rows = page["credentials"].as_array().into_iter().flatten();
        if let Some(all) = report["credentials"].as_array_mut() {
            all.extend(rows.filter(|row| link_namespace(row).is_some()).cloned());
        }
    }
    Ok(())
}

/// The namespace of a credential that is a share link.
fn link_namespace(row: &Value) -> Option<&str> {
    row["path"].as_str()?.strip_suffix("sys/wrapping/wrap")
}

/// A link that cannot be revoked stays among the credentials, with its `error`.
async fn end_share_links(cx: &mut Context<'_>, credentials: Vec<Value>, view: &mut Value) {
    let (mut kept, mut ended) = (Vec::new(), 0_usize);
    for mut row in credentials {
        let Some(path) = link_namespace(&row).map(|it| format!("{it}auth/token/revoke-accessor"))
        else {
            kept.push(row);
            continue;
        };
        if view["removed"] == true
            && let Err(error) = steps::write(cx, &path, json!({"accessor": row["id"]})).await
        {
            row["error"] = error.message.into();
            kept.push(row);
        } else {
            ended += 1;
        }
    }
    view["credentials"] = kept.into();
    view["share_links"] = ended.into();
}

/// The secrets whose current values the person may know, each with its `reasons`.
fn to_rotate(report: &Value) -> Value {
    let rows = |list: &str| report[list].as_array().into_iter().flatten();
    let agent = |row: &Value| {
        if row["by_entity"] == true { "they" } else { "a credential that they obtained" }
    };
    let mut found = BTreeMap::new();
    let mut add = |row: Value, reason: String| {
        let (_, reasons) = found.entry(row["path"].to_string()).or_insert((row, Vec::new()));
        reasons.push(reason);
    };
    // The history has no fingerprints of written values, so a write covers every key.
    for row in rows("activity").filter(|row| row["secret"] == true) {
        let secret = json!({"path": row["path"], "status": "unknown", "keys": [], "last_time": row["last_time"]});
        add(secret, format!("{} wrote it", agent(row)));
    }
    for row in rows("secrets").filter(|row| row["status"] != "changed") {
        let keys = row["keys"].as_array().into_iter().flatten().filter_map(Value::as_str);
        let keys = Vec::from_iter(keys).join(", ");
        let reason = match row["read_as"].as_str().unwrap_or_default() {
            "" => format!("{} read it", agent(row)),
            source if !keys.is_empty() => format!("it has a value from {source} in {keys}"),
            source => format!("it may hold a value that was read from {source}"),
        };
        add(row.clone(), reason);
    }
    let with_reasons = found.into_values().map(|(mut row, reasons)| {
        row["reasons"] = reasons.into();
        row
    });
    with_reasons.collect()
}

/// Whether a credential of the report works without the person's sessions.
fn outlives(person: &Person, row: &Value, is_removed: bool) -> bool {
    let path = row["path"].as_str().unwrap_or_default();
    let is_login = person.logins.iter().any(|login| path.starts_with(&login.mount.path));
    row["status"] != "ended"
        && match row["type"].as_str() {
            Some("token" | "batch_token") => {
                row["orphan"] == true && row["leaked"] == false && !is_login
            }
            Some("mfa_request") => false,
            Some("lease") => is_removed,
            _ => true,
        }
}

const REPORT: &str = "sys/access/leak/report";
const ROWS_MAX: usize = 1000;
const WITHOUT_SECRETS: [&str; 4] = ["sys/", "auth/", "identity/", "secret/metadata/"];
