//! The response: compares the secrets that were read with their current values, and lists what an
//! operator must do by hand.

use std::collections::BTreeMap;

use conclave_budget::{Charge, Page};
use conclave_kernel::{Error, Response};
use serde::Serialize;

use super::credentials::{Found, Status};
use super::scope::Scope;
use super::subject::{Cursor, Subject};
use super::trace::{Part, Trace};
use crate::coverage::Window;
use crate::fingerprint::{self, FIELDS_MAX};
use crate::journal::yield_now;
use crate::meaning;
use crate::query::{SpanView, cursor};
use crate::record::{Action, ENTRY_BYTES, Kind, Object, Span};

/// What a revocation has done.
#[derive(Default)]
pub(super) struct Outcome {
    pub(super) revoked: usize,
    /// The errors, by the credential's ID.
    pub(super) failures: BTreeMap<String, String>,
}

/// Runs the trace, and builds a response with one page of each list. The counts and the window
/// always cover the whole leak.
pub(super) async fn respond(
    mut trace: Trace<'_, '_>,
    mut outcome: Outcome,
) -> Result<Response, Error> {
    let (since_ms, mut report) =
        (trace.subject.since_ms, Report::new(trace.subject, &trace.memory)?);
    if let Some(name) = &trace.subject.enabled_entity {
        let path = format!("identity/entity/name/{name}");
        let action = "Change the entity's passwords and keys, or disable it: it can log in again.";
        report.by_hand(Section::Entity.key("", &[]), &path, action)?;
    }
    while let Some(mut part) = trace.next().await? {
        for mut found in std::mem::take(&mut part.credentials) {
            found.error = outcome.failures.remove(&found.record.id).unwrap_or_default();
            report.add_credential(&part.scope, found)?;
            yield_now().await;
        }
        report.add_accesses(&trace, part).await?;
    }
    let lists = [&report.secrets, &report.credentials, &report.activity, &report.manual];
    let after = lists.map(|list| list.next().map(String::from));
    let truncated = after.iter().any(Option::is_some);
    let next = Cursor { since_ms, secrets_changed: report.secrets_changed, after };
    let view = View {
        since: trace.reader.wall.format(since_ms),
        window: trace.window,
        truncated,
        next: cursor::encode(truncated.then_some(next)),
        revoked: outcome.revoked,
        report,
    };
    let skipped = "child namespaces that are sealed, locked or closed to you were not searched";
    let warnings = Vec::from_iter(trace.has_skipped.then(|| skipped.to_owned()));
    Ok(Response { warnings, ..Response::json(&view)? })
}

#[derive(Serialize)]
struct View {
    since: String,
    window: Option<Window>,
    truncated: bool,
    next: String,
    revoked: usize,
    #[serde(flatten)]
    report: Report,
}

#[derive(Serialize)]
struct Report {
    #[serde(skip)]
    is_first_page: bool,
    remaining: usize,
    secrets_changed: usize,
    secrets: Page,
    credentials: Page,
    activity: Page,
    manual: Page,
}

/// The kind of finding that a row reports. A namespace's manual tasks are sorted in this order.
#[derive(Clone, Copy)]
enum Section {
    Entity,
    Login,
    Secret,
    Credential,
    Activity,
}

impl Section {
    /// Builds the sort key of a row in the namespace `prefix`.
    fn key(self, prefix: &str, fields: &[&str]) -> String {
        format!("/{prefix}\t{}\t{}", self as u8, fields.join("\t"))
    }
}

/// The cursor of a finished list. It sorts after every key, as keys begin with a slash or a digit.
const END: &str = "~";

/// All reads of one secret.
#[derive(Default)]
struct Reads {
    object: Object,
    version: u64,
    fingerprints: Vec<u32>,
    /// Whether some fields have no fingerprint.
    is_partial: bool,
    span: Span,
}

impl Report {
    fn new(subject: &Subject, memory: &Charge) -> Result<Self, Error> {
        let cursor = subject.cursor.as_ref();
        let page = |list: usize| {
            let after = cursor.map_or("", |it| it.after[list].as_deref().unwrap_or(END));
            memory.part(0).map(|memory| Page::new(after.to_owned(), subject.limit, memory))
        };
        Ok(Self {
            is_first_page: cursor.is_none(),
            remaining: 0,
            secrets_changed: cursor.map_or(0, |it| it.secrets_changed),
            secrets: page(0)?,
            credentials: page(1)?,
            activity: page(2)?,
            manual: page(3)?,
        })
    }

    async fn add_accesses(&mut self, trace: &Trace<'_, '_>, part: Part<'_>) -> Result<(), Error> {
        let Part { scope, history, mut memory, .. } = part;
        let accesses = trace.accesses(&history, &mut memory).await?;
        for (role, entity) in trace.logins(&history, &accesses, &mut memory).await? {
            let path = scope.path(&role);
            let action =
                format!("Run a report for entity {entity}: it logged in after the change.");
            self.by_hand(Section::Login.key(&scope.prefix, &[&path, &entity]), &path, &action)?;
        }
        let (mut secrets, mut others) = (BTreeMap::<_, Reads>::new(), BTreeMap::<_, Span>::new());
        for (access, span) in accesses {
            let path = scope.path(&access.object);
            memory.add(ENTRY_BYTES + path.len())?;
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
            self.add_secret(&scope, path, reads).await?;
            yield_now().await;
        }
        for ((path, action), span) in others {
            self.add_activity(&scope, path, action, span)?;
            yield_now().await;
        }
        Ok(())
    }

    fn add_activity(
        &mut self,
        scope: &Scope<'_>,
        path: String,
        action: Action,
        span: Span,
    ) -> Result<(), Error> {
        let task = match action {
            Action::Export if path == meaning::SNAPSHOT => {
                Some("A backup was downloaded: rotate every secret if its unseal keys leaked too.")
            }
            Action::Export => Some("Rotate the key: it was exported."),
            Action::Write if meaning::RESTORES.contains(&path.as_str()) => {
                Some("A backup was restored: search the audit log for what that has undone.")
            }
            Action::Write => Some("Review the change."),
            Action::Delete => Some("Review the deletion."),
            Action::Read | Action::Use => None,
        };
        let key = Section::Activity.key(&scope.prefix, &[&path, &(action as i32).to_string()]);
        if let Some(task) = task {
            self.by_hand(key.clone(), &path, task)?;
        }
        self.activity
            .add(key, || Ok(ActivityView { path, action, span: SpanView::new(scope.wall, span) }))
    }

    async fn add_secret(
        &mut self,
        scope: &Scope<'_>,
        path: String,
        mut reads: Reads,
    ) -> Result<(), Error> {
        let key = Section::Secret.key(&scope.prefix, &[&path, &reads.object.mount]);
        if !(self.is_first_page || self.secrets.wants(&key) || self.manual.wants(&key)) {
            return Ok(());
        }
        reads.fingerprints.sort_unstable();
        let (status, keys) = match current_fields(scope, &reads.object).await {
            Ok(Some(mut fields)) => {
                let all = fields.len();
                fields.retain(|(_, fingerprint)| {
                    reads.fingerprints.binary_search(fingerprint).is_ok()
                });
                let status = match fields.len() {
                    same if same == all => "unchanged",
                    _ if reads.is_partial => "unknown",
                    0 => {
                        self.secrets_changed += usize::from(self.is_first_page);
                        return Ok(());
                    }
                    _ => "partly_changed",
                };
                (status, fields.into_iter().take(FIELDS_MAX).map(|(name, _)| name).collect())
            }
            Ok(None) => {
                let action =
                    "Rotate the value if it is still in use: the secret was deleted or moved.";
                return self.by_hand(key, &path, action);
            }
            Err(_) => ("unknown", Vec::new()),
        };
        let action = match status {
            "partly_changed" => "Rotate the unchanged keys if they are secret.",
            _ => "Rotate the secret.",
        };
        self.by_hand(key.clone(), &path, action)?;
        let span = SpanView::new(scope.wall, reads.span);
        self.secrets
            .add(key, || Ok(SecretView { path, version: reads.version, status, keys, span }))
    }

    fn add_credential(&mut self, scope: &Scope<'_>, found: Found) -> Result<(), Error> {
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
        let rank = format!("{}{}{:016x}", u8::from(!is_leaked), record.kind, record.created_ms);
        let key = Section::Credential.key(&scope.prefix, &[&rank, id]);
        if let Some(action) = action {
            self.by_hand(key.clone(), &path, &action)?;
        }
        self.remaining += usize::from(status == Status::Active);
        // A credential that ends moves to a later page, so paging misses none.
        self.credentials.add(format!("{}{key}", u8::from(status == Status::Ended)), || {
            Ok(CredentialView {
                kind: record.kind(),
                id: record.id,
                path,
                leaked: is_leaked,
                orphan: record.is_orphan,
                created_time: scope.wall.format(record.created_ms),
                status,
                error,
            })
        })
    }

    fn by_hand(&mut self, key: String, path: &str, action: &str) -> Result<(), Error> {
        self.manual.add(key, || Ok(Task { path: path.to_owned(), action: action.to_owned() }))
    }
}

/// Reads a secret, and returns the fingerprints of its fields, or `None` if it no longer exists.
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
