//! The response: what was read and obtained, what is unknown, and what an operator must do by hand.

mod changes;
mod managed_keys;
mod newer_copies;
mod secret_rows;
mod task_list;

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use conclave_budget::{Charge, Page};
use conclave_kernel::internal::Data;
use conclave_kernel::pause::Pause;
use conclave_kernel::{Error, Kernel, namespaces, tokens};
use conclave_mount::effects::CredentialKind;
use conclave_routes::leaks::{self, Activity, Reason, Secret, Status};
use conclave_routes::tasks::{self, Task};

use super::credentials::{self, Found};
use super::scope::Scope;
use super::search::Leaked;
use super::secrets::{self, Reads};
use super::subject::{Cursor, Subject};
use super::trace::{Part, Trace};
use super::unknown::{self, Forced};
use crate::copies::Copies;
use crate::declared;
use crate::journal::yield_now;
use crate::query::{add_row, cursor, into_rows};
use crate::record::{Action, Credential, ENTRY_BYTES, Kind, Span, digest};
use changes::Changes;
use task_list::TaskList;

/// How long a report searches all tokens for those of unknown origin.
const TOKEN_SEARCH_MAX: Duration = Duration::from_secs(5);

/// What a revocation has done.
#[derive(Default)]
pub(super) struct Outcome {
    pub(super) revoked: usize,
    /// The errors, by the credential's ID.
    pub(super) failures: BTreeMap<String, String>,
    is_revocation: bool,
}

impl Outcome {
    pub(super) fn of_revocation() -> Self {
        Self { is_revocation: true, ..Self::default() }
    }
}

pub(super) async fn respond(
    mut trace: Trace<'_, '_>,
    outcome: Outcome,
) -> Result<Data<leaks::Report>, Error> {
    let view = build(&mut trace, &outcome).await?;
    let skipped = "child namespaces that are sealed or closed to you were not searched";
    let warning = trace.unknown.contains(&Reason::NamespaceSkipped).then(|| skipped.to_owned());
    Ok(Data::new(&view)?.with_warnings(warning))
}

/// Follows the leak through all namespaces of `trace`, and builds a report with one page of each
/// list. The counts and the window always cover the whole leak.
pub(super) async fn build(
    trace: &mut Trace<'_, '_>,
    outcome: &Outcome,
) -> Result<leaks::Report, Error> {
    let (since_ms, mut report) = (trace.subject.since_ms, Report::run(trace, outcome).await?);
    while trace.rewind() {
        drop(report);
        report = Report::run(trace, outcome).await?;
    }
    report.add_newer_copies(trace).await?;
    report.add_matches(trace).await?;
    if trace.has_certificate_logins_elsewhere().await? {
        trace.unknown.insert(Reason::CertificateLogins);
    }
    if report.pending > 0 {
        let is_paused = Pause::at(&trace.kernel.transaction())?.is_paused();
        trace.unknown.insert(if is_paused { Reason::Paused } else { Reason::Pending });
    }
    if let Some(window) = &mut trace.window {
        window.view.complete &= !trace.unknown.contains(&Reason::NamespacePurged);
    }
    let Report { secrets, credentials, activity, manual, secrets_changed, .. } = report;
    let TaskList { page: manual, dismissals, access_changes, .. } = manual;
    // A sync that still delivers is a credential, and not missing evidence.
    trace.unknown.remove(&Reason::ChangedSync);
    // Clients take a complete revocation for an all-clear.
    if outcome.is_revocation {
        trace.unknown.extend(access_changes.keys());
    }
    let after = [secrets.next(), credentials.next(), activity.next(), manual.next()];
    let after = after.map(|key| key.map(String::from));
    let truncated = after.iter().any(Option::is_some);
    let next = Cursor { since_ms, secrets_changed, after };
    Ok(leaks::Report {
        since: trace.reader.wall.format(since_ms),
        window: trace.window.take().map(|window| window.view),
        complete: trace.unknown.is_empty(),
        unknown: trace.unknown.iter().copied().map(unknown::explain).collect(),
        truncated,
        next: Some(cursor::encode(truncated.then_some(next))),
        revoked: outcome.revoked as u64,
        remaining: report.remaining,
        pending: report.pending,
        irrevocable: report.irrevocable,
        secrets_changed,
        secrets: into_rows(secrets),
        credentials: into_rows(credentials),
        activity: into_rows(activity),
        manual: into_rows(manual),
        access_changes: access_changes.values().sum(),
        dismissed: dismissals,
    })
}

/// The counts and pages of a report, while the trace fills them.
struct Report<'a> {
    is_first_page: bool,
    leaked: Leaked,
    /// The rows of secrets with changed keys, in which the search may yet find a value.
    unsettled: BTreeMap<String, Secret>,
    memory: Charge,
    remaining: u64,
    pending: u64,
    irrevocable: u64,
    secrets_changed: u64,
    secrets: Page<Secret>,
    credentials: Page<leaks::Credential>,
    activity: Page<Activity>,
    manual: TaskList<'a>,
}

/// The kind of finding that a row reports. It keeps the keys of different findings apart.
#[derive(Clone, Copy)]
enum Section {
    Entity,
    Login,
    Secret,
    Credential,
    Activity,
    UnknownOrigin,
}

impl Section {
    /// Builds the sort key of a row in the namespace `prefix`.
    fn key(self, prefix: &str, fields: &[&str]) -> String {
        format!("/{prefix}\t{}\t{}", self as u8, fields.join("\t"))
    }
}

/// The cursor of a finished list. It sorts after every key, as keys begin with a slash or a digit.
const END: &str = "~";

impl<'a> Report<'a> {
    fn new(kernel: &'a Kernel, subject: &Subject, memory: &Charge) -> Result<Self, Error> {
        let cursor = subject.cursor.as_ref();
        Ok(Self {
            is_first_page: cursor.is_none(),
            leaked: Leaked::new(memory.part(0)?),
            unsettled: BTreeMap::new(),
            memory: memory.part(0)?,
            remaining: 0,
            pending: 0,
            irrevocable: 0,
            secrets_changed: cursor.map_or(0, |it| it.secrets_changed),
            secrets: page(subject, 0, memory)?,
            credentials: page(subject, 1, memory)?,
            activity: page(subject, 2, memory)?,
            manual: TaskList::new(kernel, page(subject, 3, memory)?),
        })
    }

    async fn run(trace: &mut Trace<'a, '_>, outcome: &Outcome) -> Result<Self, Error> {
        let (mut report, mut untraced) =
            (Self::new(trace.kernel, trace.subject, &trace.memory)?, BTreeMap::new());
        let mut forced = Forced::default();
        while let Some(mut part) = trace.next().await? {
            if part.scope.prefix.is_empty() {
                report.manual.load_dismissals(trace, &part.scope)?;
                report.add_entity(trace.subject)?;
            }
            forced.add(&part.history, &mut part.memory).await?;
            for mut found in std::mem::take(&mut part.credentials) {
                found.error = match found.status {
                    Status::Revoking => credentials::lease_error(&part.scope, &found.record.id)?,
                    Status::Ended if forced.covers(&found.record) => {
                        trace.unknown.insert(Reason::Forced);
                        "it may have been removed by force, and remain in its external system"
                            .into()
                    }
                    Status::Ended
                        if credentials::is_discarded_lease(&part.scope, &found.record)? =>
                    {
                        trace.unknown.insert(Reason::DiscardedWrites);
                        "a restore discarded it, so it may remain in its external system".into()
                    }
                    _ => outcome.failures.get(&found.record.id).cloned().unwrap_or_default(),
                };
                trace.unknown.extend(found.record.is_authority.then_some(Reason::Authority));
                trace.unknown.extend(found.sync.is_some().then_some(Reason::ChangedSync));
                report.add_credential(&part.scope, found)?;
                yield_now().await;
            }
            if !part.untraced.is_empty() {
                report.add_untraced_mounts(&part.scope, part.untraced.end)?;
                let id = namespaces::stored_id(part.scope.namespace);
                untraced.insert(id, (part.scope.prefix.clone(), part.untraced.clone()));
            }
            report.add_accesses(trace, part).await?;
        }
        if !untraced.is_empty() {
            report.add_untraced_tokens(trace, &untraced).await?;
        }
        Ok(report)
    }

    fn add_entity(&mut self, subject: &Subject) -> Result<(), Error> {
        let Some(name) = &subject.enabled_entity else { return Ok(()) };
        let path = format!("identity/entity/name/{name}");
        let action = "Change the entity's passwords and keys, or disable it: it can log in again.";
        self.by_hand(tasks::Kind::Login, Section::Entity.key("", &[]), &path, action)
    }

    /// Adds a manual task for each mount that issues secret IDs or certificates. Credentials from
    /// before `end_ms` have no recorded origin, so the leak may have created them.
    fn add_untraced_mounts(&mut self, scope: &Scope<'_>, end_ms: u64) -> Result<(), Error> {
        for mount in scope.mounts.all() {
            let issued =
                declared::routes(scope.kernel, mount).find_map(|(_, it)| match it.issues? {
                    CredentialKind::SecretId => Some("secret IDs"),
                    CredentialKind::Certificate => Some("certificates"),
                    _ => None,
                });
            let (Some(issued), end) = (issued, scope.wall.format(end_ms)) else {
                continue;
            };
            let action =
                format!("Review any {issued} from before {end}: they are of unknown origin.");
            let path = format!("{}{}", scope.prefix, mount.path);
            let key = Section::UnknownOrigin.key(&scope.prefix, &[&path]);
            self.by_hand(tasks::Kind::MissingEvidence, key, &path, &action)?;
        }
        Ok(())
    }

    /// Adds a manual task for each orphan token that was created while origins were not recorded,
    /// because the leak may have created it. `untraced` maps each namespace's ID to its path prefix
    /// and that time range. If the search exceeds `TOKEN_SEARCH_MAX`, it adds a task which says
    /// that the list is incomplete.
    async fn add_untraced_tokens(
        &mut self,
        trace: &Trace<'_, '_>,
        untraced: &BTreeMap<Vec<u8>, (String, Range<u64>)>,
    ) -> Result<(), Error> {
        let (kernel, now_ms, mut added) = (trace.kernel, trace.reader.wall.cluster_ms, Ok(()));
        let tx = &mut kernel.transaction();
        let search = tokens::visit_all(&kernel.barrier, tx, now_ms, |_, hash, token| {
            if let Some((prefix, time)) = untraced.get(&token.namespace)
                && time.contains(&token.created_ms)
                && token.is_orphan()
                && !trace.sources.contains_key(&digest(hash))
                && added.is_ok()
            {
                let (path, accessor) = (format!("{prefix}{}", token.path), &token.accessor);
                let action =
                    format!("Review the token with accessor {accessor}: it is of unknown origin.");
                added = self.by_hand(
                    tasks::Kind::MissingEvidence,
                    Section::UnknownOrigin.key(prefix, &[&path, accessor]),
                    &path,
                    &action,
                );
            }
        });
        let searched = kernel.ports.within(TOKEN_SEARCH_MAX, search).await;
        let action = "There are too many tokens to list all of unknown origin.";
        let key = Section::UnknownOrigin.key("", &[]);
        added.and(searched.unwrap_or_else(|_| {
            self.by_hand(tasks::Kind::MissingEvidence, key, "auth/token/", action)
        }))
    }

    async fn add_accesses(
        &mut self,
        trace: &mut Trace<'_, '_>,
        part: Part<'_>,
    ) -> Result<(), Error> {
        let Part { scope, history, mut memory, has_lost_copies, untraced, .. } = part;
        let accesses = trace.accesses(&history, &mut memory).await?;
        for (role, entity) in trace.logins(&history, &accesses, &mut memory).await? {
            let path = scope.path(&role);
            let action =
                format!("Run a report for entity {entity}: it logged in after the change.");
            let key = Section::Login.key(&scope.prefix, &[&path, &entity]);
            self.by_hand(tasks::Kind::AccessChange, key, &path, &action)?;
        }
        let own = trace.of_entity(&scope, &history, &mut memory).await?;
        let (mut secrets, mut others) =
            (BTreeMap::<_, Reads>::new(), BTreeMap::<_, (Span, bool)>::new());
        let mut changes = Changes::default();
        for (access, span) in accesses {
            trace.unknown.extend(unknown::caused_by(&scope, &access));
            let (path, action) = (scope.path(&access.object), access.action());
            memory.add(ENTRY_BYTES + path.len())?;
            let mut has_values = action == Action::Read;
            if !has_values {
                let (total, is_secret) = others.entry((path, action)).or_default();
                total.merge(span);
                *is_secret = *is_secret
                    || (!trace.subject.entity_ids.is_empty()
                        && secrets::is_write(&scope, &access).await);
                // Older versions took no fingerprints of what was written.
                let is_old = access.supplied.is_none() && !access.is_copy();
                has_values = !access.fingerprints.is_empty() || (is_old && *is_secret);
            }
            if has_values {
                let name = (access.object.mount.clone(), access.object.path.clone());
                secrets.entry(name).or_default().add(access, span);
            } else if action == Action::Export || action.is_change() {
                changes.add(access, span);
            }
        }
        changes.add_tasks(trace, &scope, (&history, &mut memory), &mut self.manual).await?;
        if !secrets.is_empty() {
            trace.unknown.extend(has_lost_copies.then_some(Reason::CopiesEvicted));
            let copies = Copies::load(&history, &mut memory).await?;
            self.add_secrets(trace, &scope, secrets, &copies, &own, untraced.end).await?;
        }
        self.add_managed_keys(&scope, &others).await?;
        for (key, (span, secret)) in others {
            let (by_entity, (path, action)) = (own.contains(&key), key);
            let span = span.view(scope.wall);
            let key = Section::Activity.key(&scope.prefix, &[&path, &(action as i32).to_string()]);
            let view = Activity { path, action: action.into(), by_entity, secret, span };
            add_row(&mut self.activity, key, || view)?;
            yield_now().await;
        }
        Ok(())
    }

    fn add_credential(&mut self, scope: &Scope<'_>, found: Found) -> Result<(), Error> {
        let Found { record, is_leaked, status, error, .. } = found;
        let (path, id) = (scope.path(&record.origin), &record.id);
        let action = task(scope, &record, status, &error);
        let rank = format!("{}{}{:016x}", u8::from(!is_leaked), record.kind, record.created_ms);
        let key = Section::Credential.key(&scope.prefix, &[&rank, id]);
        if let Some(action) = action {
            let task = task_list::task(tasks::Kind::Credential, &path, action);
            let time = scope.wall.format(record.created_ms);
            // What remains to do changes with the status, so a dismissal covers only one status.
            let task = Task { credential: id.clone(), ..task };
            self.manual.add_occurrence(&key, status as u64, task, time)?;
        }
        self.remaining += u64::from(status == Status::Active);
        self.pending += u64::from(status == Status::Revoking);
        self.irrevocable += u64::from(status == Status::Irrevocable);
        // A credential that ends moves to a later page, so paging misses none.
        let key = format!("{}{key}", u8::from(status == Status::Ended));
        add_row(&mut self.credentials, key, || leaks::Credential {
            kind: record.kind().into(),
            id: record.id,
            path,
            link_namespace: declared::is_wrapped_data(&record.origin).then(|| scope.prefix.clone()),
            leaked: is_leaked,
            orphan: record.is_orphan,
            created_time: scope.wall.format(record.created_ms),
            status,
            error,
        })
    }

    fn by_hand(
        &mut self,
        kind: tasks::Kind,
        key: String,
        path: &str,
        action: &str,
    ) -> Result<(), Error> {
        self.manual.add_occurrence(&key, 0, task_list::task(kind, path, action), String::new())
    }
}

/// Creates the empty page of one list, which starts at the list's position in the request's cursor.
/// `list` is the list's index in the cursor.
fn page<T>(subject: &Subject, list: usize, memory: &Charge) -> Result<Page<T>, Error> {
    let after = subject.cursor.as_ref().map_or("", |it| it.after[list].as_deref().unwrap_or(END));
    Ok(Page::new(after.to_owned(), subject.limit, memory.part(0)?))
}

/// Returns what an operator must do about a credential, or `None` if a revocation is enough.
fn task(scope: &Scope<'_>, record: &Credential, status: Status, error: &str) -> Option<String> {
    let (id, expiry) = (&record.id, || scope.wall.format(record.expires_ms));
    Some(match (status, record.kind()) {
        (Status::Ended, Kind::Lease) if !error.is_empty() => format!(
            "In the external system, remove the account that {id} created at {}: {error}",
            scope.wall.format(record.created_ms)
        ),
        _ if !error.is_empty() => format!("Revoke {id}: {error}"),
        (Status::Revoking, _) => {
            format!("Check that {id} ends: its external system has not confirmed that.")
        }
        (Status::Irrevocable, Kind::BatchToken) => format!(
            "Batch token {id} is valid until {}: finish the cluster's upgrade and revoke again, or \
             disable its entity or change its policies.",
            expiry()
        ),
        (Status::Irrevocable, Kind::SshCertificate) => {
            format!("Add serial {id} to the hosts' RevokedKeys, unless it has expired.")
        }
        (Status::Irrevocable, Kind::RoleId) => {
            "Change the role ID, and purge the role if it is in the trash: it may need no secret ID.".into()
        }
        (Status::Irrevocable, Kind::External) => {
            format!(
                "Block the credential where it is accepted: it may be valid until {}.",
                expiry()
            )
        }
        (Status::Irrevocable, _) => {
            format!("Stop trusting the issuer of {id}: its mount was erased.")
        }
        (_, Kind::SignIn) => format!("End the application's session from {}.", scope.wall.format(record.created_ms)),
        _ if record.is_authority => {
            format!("Replace the issuer unless all its users check revocation: {id} is a CA.")
        }
        _ => return None,
    })
}
