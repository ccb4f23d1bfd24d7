//! The response: compares the secrets that were read with their current values, and lists what an
//! operator must do by hand.

use std::collections::{BTreeMap, BTreeSet};

use conclave_kernel::{Error, Response};
use serde::Serialize;

use super::credentials::{Found, Status};
use super::scope::Scope;
use super::subject::Subject;
use super::trace::{Part, Trace};
use crate::coverage::Window;
use crate::fingerprint::{self, FIELDS_MAX};
use crate::journal::yield_now;
use crate::meaning;
use crate::query::{SpanView, truncate};
use crate::record::{Action, Kind, Object, Span};

pub(super) async fn respond(
    subject: &Subject,
    trace: Trace<'_>,
    revoked: usize,
) -> Result<Response, Error> {
    let since = trace.parts[0].scope.wall.format(subject.since_ms);
    let mut report = Report { since, window: Some(trace.window), revoked, ..Report::default() };
    if let Some(name) = &subject.enabled_entity {
        let action = "Change the entity's passwords and keys, or disable it: it can log in again.";
        report.by_hand(&format!("identity/entity/name/{name}"), action);
    }
    for part in trace.parts {
        report.add(part).await;
    }
    if report.credentials.len() > subject.limit {
        report.credentials.sort_by_key(|credential| credential.status == Status::Ended);
    }
    report.truncated = truncate(&mut report.secrets, subject.limit)
        | truncate(&mut report.credentials, subject.limit)
        | truncate(&mut report.activity, subject.limit)
        | truncate(&mut report.manual, subject.limit);
    let skipped = "child namespaces that are sealed, locked or closed to you were not searched";
    let warnings = Vec::from_iter(trace.has_skipped.then(|| skipped.to_owned()));
    Ok(Response { warnings, ..Response::json(&report)? })
}

#[derive(Default, Serialize)]
struct Report {
    since: String,
    window: Option<Window>,
    truncated: bool,
    revoked: usize,
    remaining: usize,
    secrets_changed: usize,
    secrets: Vec<SecretView>,
    credentials: Vec<CredentialView>,
    activity: Vec<ActivityView>,
    manual: Vec<Task>,
}

/// All reads of one secret.
#[derive(Default)]
struct Reads {
    object: Object,
    version: u64,
    fingerprints: BTreeSet<u32>,
    /// Whether some fields have no fingerprint.
    is_partial: bool,
    span: Span,
}

impl Report {
    async fn add(&mut self, Part { scope, credentials, accesses, logins }: Part<'_>) {
        for (role, entity) in logins {
            let action =
                format!("Run a report for entity {entity}: it logged in after the change.");
            self.by_hand(&scope.path(&role), &action);
        }
        let (mut secrets, mut others) = (BTreeMap::<_, Reads>::new(), BTreeMap::<_, Span>::new());
        for (access, span) in accesses {
            let path = scope.path(&access.object);
            if access.action() != Action::Read {
                others.entry((path, access.action())).or_default().merge(span);
                continue;
            }
            let reads = secrets.entry((path, access.object.mount.clone())).or_default();
            reads.object = access.object;
            reads.version = reads.version.max(access.version);
            reads.is_partial |= matches!(access.fingerprints.len(), 0 | FIELDS_MAX);
            reads.fingerprints.extend(access.fingerprints);
            reads.span.merge(span);
        }
        for ((path, _), reads) in secrets {
            self.add_secret(&scope, path, reads).await;
            yield_now().await;
        }
        for found in credentials {
            self.add_credential(&scope, found);
        }
        for ((path, action), span) in others {
            match action {
                Action::Export if path == meaning::SNAPSHOT => self.by_hand(
                    &path,
                    "A backup was downloaded: rotate every secret if its unseal keys leaked too.",
                ),
                Action::Export => self.by_hand(&path, "Rotate the key: it was exported."),
                Action::Write if meaning::RESTORES.contains(&path.as_str()) => self.by_hand(
                    &path,
                    "A backup was restored: search the audit log for what that has undone.",
                ),
                Action::Write => self.by_hand(&path, "Review the change."),
                Action::Delete => self.by_hand(&path, "Review the deletion."),
                Action::Read | Action::Use => {}
            }
            self.activity.push(ActivityView {
                path,
                action,
                span: SpanView::new(scope.wall, span),
            });
        }
    }

    async fn add_secret(&mut self, scope: &Scope<'_>, path: String, reads: Reads) {
        let (status, keys) = match current_fields(scope, &reads.object).await {
            Ok(Some(mut fields)) => {
                let all = fields.len();
                fields.retain(|(_, fingerprint)| reads.fingerprints.contains(fingerprint));
                let status = match fields.len() {
                    same if same == all => "unchanged",
                    _ if reads.is_partial => "unknown",
                    0 => {
                        self.secrets_changed += 1;
                        return;
                    }
                    _ => "partly_changed",
                };
                (status, fields.into_iter().take(FIELDS_MAX).map(|(name, _)| name).collect())
            }
            Ok(None) => {
                let action =
                    "Rotate the value if it is still in use: the secret was deleted or moved.";
                return self.by_hand(&path, action);
            }
            Err(_) => ("unknown", Vec::new()),
        };
        let action = match status {
            "partly_changed" => "Rotate the unchanged keys if they are secret.",
            _ => "Rotate the secret.",
        };
        self.by_hand(&path, action);
        let span = SpanView::new(scope.wall, reads.span);
        self.secrets.push(SecretView { path, version: reads.version, status, keys, span });
    }

    fn add_credential(&mut self, scope: &Scope<'_>, found: Found) {
        let Found { record, is_leaked, status, error } = found;
        let (path, id) = (scope.path(&record.origin), &record.id);
        let action = match (status, record.kind()) {
            (Status::Irrevocable, Kind::BatchToken) => Some(format!(
                "Batch token {id} is valid until {}: finish the cluster's upgrade and revoke again, \
                 or disable its entity or change its policies.",
                scope.wall.format(record.expires_ms)
            )),
            (Status::Irrevocable, Kind::SshCertificate) => {
                Some(format!("Add serial {id} to the hosts' RevokedKeys, unless it has expired."))
            }
            (Status::Irrevocable, _) => {
                Some(format!("Stop trusting the issuer of {id}: its mount was erased."))
            }
            _ => (!error.is_empty()).then(|| format!("Revoke {id}: {error}")),
        };
        if let Some(action) = action {
            self.by_hand(&path, &action);
        }
        self.remaining += usize::from(status == Status::Active);
        self.credentials.push(CredentialView {
            kind: record.kind(),
            id: record.id,
            path,
            leaked: is_leaked,
            orphan: record.is_orphan,
            created_time: scope.wall.format(record.created_ms),
            status,
            error,
        });
    }

    fn by_hand(&mut self, path: &str, action: &str) {
        self.manual.push(Task { path: path.to_owned(), action: action.to_owned() });
    }
}

/// The fingerprints of a secret's current fields; `None` if it no longer exists.
async fn current_fields(
    scope: &Scope<'_>,
    object: &Object,
) -> Result<Option<Vec<(String, u32)>>, Error> {
    let Some(mount) = scope.mounts.of(object) else { return Ok(None) };
    if mount.plugin().is_some() {
        return Err(Error::invalid("a read from a plugin may have external effects"));
    }
    let path = meaning::read_path(mount, &object.path);
    let data = scope.call(&mut scope.begin()?, mount, &path, None).await?;
    let secret = data.zip(meaning::secret(mount, &path));
    Ok(secret.map(|(data, (_, format))| fingerprint::of(&scope.kernel.barrier, format, &data).1))
}

#[derive(Serialize)]
struct SecretView {
    path: String,
    /// The newest version that was read.
    version: u64,
    status: &'static str,
    /// The keys that still have a value that was read.
    keys: Vec<String>,
    #[serde(flatten)]
    span: SpanView,
}

#[derive(Serialize)]
struct CredentialView {
    #[serde(rename = "type")]
    kind: Kind,
    id: String,
    path: String,
    leaked: bool,
    orphan: bool,
    created_time: String,
    status: Status,
    error: String,
}

#[derive(Serialize)]
struct ActivityView {
    path: String,
    action: Action,
    #[serde(flatten)]
    span: SpanView,
}

#[derive(Serialize)]
struct Task {
    path: String,
    action: String,
}
