//! What a removal cannot take back: the secrets that a person read, and the credentials they made.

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

/// Adds the findings of a leak report to `view`. A report that fails only makes them incomplete.
pub(super) async fn report(
    cx: &mut Context<'_>,
    person: &Person,
    invited: &[Person],
    view: &mut Value,
) {
    let (mut report, mut unknown) = (Value::Null, Vec::new());
    let mut note =
        |reason: &str, message: &str| unknown.push(json!({"reason": reason, "message": message}));
    if !person.entity.id.is_empty() {
        let body = json!({"entity": person.entity.id, "limit": ROWS_MAX});
        match steps::write(cx, "sys/access/leak/report", body).await {
            Ok(data) => report = data,
            Err(error) => {
                note("no_report", &format!("The history was not searched: {}.", error.message))
            }
        }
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
    view["credentials"] = kept.cloned().collect();
    view["rotate"] = rows("secrets").filter(|row| row["status"] != "changed").cloned().collect();
    view["complete"] = unknown.is_empty().into();
    view["unknown"] = unknown.into();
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

const ROWS_MAX: usize = 1000;
const WITHOUT_SECRETS: [&str; 4] = ["sys/", "auth/", "identity/", "secret/metadata/"];
