//! What a removal does not revoke: the secrets that a person knows, and the credentials they made.

use std::collections::BTreeMap;

use conclave_kernel::Error;
use conclave_kernel::endpoint::Context;
use conclave_mount::fields::Integer;
use conclave_routes::leaks::{self, Credential, CredentialKind, Leak, Report, Status, Subject};
use conclave_routes::people::{Exposure, Grant, KnownSecret, Reason, Rotation, Unknown};
use serde_json::json;

use super::person::{INVITATION, Person};
use super::steps;

/// Returns the patterns of the grants that allow reading secrets.
pub(super) fn readable(mut grants: Vec<Grant>) -> Vec<String> {
    grants.retain(|Grant { path, capabilities }| {
        capabilities.iter().any(|it| it == "read")
            && !WITHOUT_SECRETS.iter().any(|prefix| path.starts_with(prefix))
    });
    grants.into_iter().map(|grant| grant.path).collect()
}

/// Runs a leak report for the person, and returns what they still know or can use. It also revokes
/// their share links if `is_removed`, which is false in a dry run.
///
/// A report that fails only marks the result as incomplete, so that it cannot block a removal.
pub(super) async fn report(
    cx: &mut Context<'_>,
    person: &Person,
    invited: &[Person],
    is_removed: bool,
) -> Exposure {
    let (mut report, mut unknown) = (Report::default(), Vec::new());
    let mut note = |reason, message| unknown.push(Unknown { reason, message });
    if !person.entity.id.is_empty()
        && let Err(error) = read_report(cx, &person.entity.id, &mut report).await
    {
        note(Reason::NoReport, format!("The history was not searched: {}.", error.message));
    }
    for row in &report.unknown {
        note(Reason::Report(row.reason), row.reason.message(Subject::Person));
    }
    if report.truncated {
        note(
            Reason::Truncated,
            "The lists may continue in the leak report for this person.".into(),
        );
    }
    let is_invitation = |row: &Credential| {
        invited.iter().any(|it| it.entity.metadata.get(INVITATION) == Some(&row.id))
    };
    let (rotate, mut kept) = (to_rotate(&report), report.credentials);
    kept.retain(|row| outlives(person, row, is_removed) && !is_invitation(row));
    let (credentials, share_links) = end_share_links(cx, kept, is_removed).await;
    Exposure { rotate, credentials, share_links, complete: unknown.is_empty(), unknown }
}

/// Fills `report` with the first page of the entity's leak report, and adds the share links of the
/// other pages. If a later page fails, `report` keeps what was read before.
async fn read_report(cx: &mut Context<'_>, entity: &str, report: &mut Report) -> Result<(), Error> {
    let mut leak =
        Leak { entity: Some(entity.into()), limit: Some(Integer(ROWS_MAX)), ..Leak::default() };
    // Ended credentials come last.
    let cursor = |page: &Report| {
        let has_valid = page.credentials.last().is_some_and(|row| row.status != Status::Ended);
        page.next.clone().filter(|_| page.truncated && has_valid)
    };
    *report = steps::send_typed(cx, leaks::REPORT.call(&[], &leak)).await?;
    leak.after = cursor(report);
    while leak.after.is_some() {
        let page = steps::send_typed(cx, leaks::REPORT.call(&[], &leak)).await?;
        leak.after = cursor(&page);
        let links = page.credentials.into_iter().filter(|row| row.link_namespace.is_some());
        report.credentials.extend(links);
    }
    Ok(())
}

/// Revokes the share links among `credentials`, or in a dry run only counts them. Returns the other
/// credentials and that count. A link that cannot be revoked is returned too, with its `error`.
async fn end_share_links(
    cx: &mut Context<'_>,
    credentials: Vec<Credential>,
    is_removed: bool,
) -> (Vec<Credential>, usize) {
    let (mut kept, mut ended) = (Vec::new(), 0);
    for row in credentials {
        let Some(namespace) = &row.link_namespace else {
            kept.push(row);
            continue;
        };
        let path = format!("{namespace}auth/token/revoke-accessor");
        if is_removed && let Err(error) = steps::write(cx, &path, json!({"accessor": row.id})).await
        {
            kept.push(Credential { error: error.message, ..row });
        } else {
            ended += 1;
        }
    }
    (kept, ended)
}

/// Lists the secrets whose current values the person may know, because they wrote or read them.
fn to_rotate(report: &Report) -> Vec<Rotation> {
    let agent = |by_entity| if by_entity { "they" } else { "a credential that they obtained" };
    let mut found = BTreeMap::new();
    let mut add = |path: &str, secret, reason| {
        let row = found.entry(path.to_owned()).or_insert(Rotation { secret, reasons: Vec::new() });
        row.reasons.push(reason);
    };
    // The history has no fingerprints of written values, so a write covers every key.
    for row in report.activity.iter().filter(|row| row.secret) {
        let secret = KnownSecret::Written {
            path: row.path.clone(),
            status: leaks::Exposure::Unknown,
            keys: Vec::new(),
            last_time: row.span.last_time.clone(),
        };
        add(&row.path, secret, format!("{} wrote it", agent(row.by_entity)));
    }
    for row in report.secrets.iter().filter(|row| row.status != leaks::Exposure::Changed) {
        let keys = row.keys.join(", ");
        let reason = match row.read_as.as_str() {
            "" => format!("{} read it", agent(row.by_entity)),
            source if !keys.is_empty() => format!("it has a value from {source} in {keys}"),
            source => format!("it may hold a value that was read from {source}"),
        };
        add(&row.path, KnownSecret::Read(row.clone()), reason);
    }
    found.into_values().collect()
}

/// Whether a credential of the report stays valid once the person's sessions are revoked. Leases
/// end with their sessions, so one counts only if it is still there after the removal.
fn outlives(person: &Person, row: &Credential, is_removed: bool) -> bool {
    let is_login = person.logins.iter().any(|login| row.path.starts_with(&login.mount.path));
    row.status != Status::Ended
        && match row.kind {
            CredentialKind::Token | CredentialKind::BatchToken => {
                row.orphan && !row.leaked && !is_login
            }
            CredentialKind::MfaRequest => false,
            CredentialKind::Lease => is_removed,
            _ => true,
        }
}

const ROWS_MAX: u64 = 1000;
const WITHOUT_SECRETS: [&str; 4] = ["sys/", "auth/", "identity/", "secret/metadata/"];
