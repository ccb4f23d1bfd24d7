//! The response: what was read and obtained, what is unknown, and what an operator must do by hand.

mod secret_rows;

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use conclave_budget::{Charge, Page};
use conclave_kernel::internal::Data;
use conclave_kernel::pause::Pause;
use conclave_kernel::{Error, namespaces, tokens};
use conclave_mount::effects::CredentialKind;
use conclave_routes::leaks::{self, Activity, Reason, Secret, Status, Task};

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

/// How long a report searches all tokens for those of unknown origin.
const TOKEN_SEARCH_MAX: Duration = Duration::from_secs(5);

/// What a revocation has done.
#[derive(Default)]
pub(super) struct Outcome {
    pub(super) revoked: usize,
    /// The errors, by the credential's ID.
    pub(super) failures: BTreeMap<String, String>,
}

/// Follows the leak through all namespaces of `trace`, and builds a response with one page of each
/// list. The counts and the window always cover the whole leak.
pub(super) async fn respond(
    mut trace: Trace<'_, '_>,
    outcome: Outcome,
) -> Result<Data<leaks::Report>, Error> {
    let (since_ms, mut report) = (trace.subject.since_ms, Report::run(&mut trace, &outcome).await?);
    while trace.rewind() {
        drop(report);
        report = Report::run(&mut trace, &outcome).await?;
    }
    report.add_matches(&mut trace).await?;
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
    let after = [secrets.next(), credentials.next(), activity.next(), manual.next()];
    let after = after.map(|key| key.map(String::from));
    let truncated = after.iter().any(Option::is_some);
    let next = Cursor { since_ms, secrets_changed, after };
    let view = leaks::Report {
        since: trace.reader.wall.format(since_ms),
        window: trace.window.map(|window| window.view),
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
    };
    let skipped = "child namespaces that are sealed or closed to you were not searched";
    let warning = trace.unknown.contains(&Reason::NamespaceSkipped).then(|| skipped.to_owned());
    Ok(Data::new(&view)?.with_warnings(warning))
}

/// The counts and pages of a report, while the trace fills them.
struct Report {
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
    manual: Page<Task>,
}

/// The kind of finding that a row reports. A namespace's manual tasks are sorted in this order.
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

impl Report {
    fn new(subject: &Subject, memory: &Charge) -> Result<Self, Error> {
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
            manual: page(subject, 3, memory)?,
        })
    }

    async fn run(trace: &mut Trace<'_, '_>, outcome: &Outcome) -> Result<Self, Error> {
        let (mut report, mut untraced) =
            (Self::new(trace.subject, &trace.memory)?, BTreeMap::new());
        if let Some(name) = &trace.subject.enabled_entity {
            let path = format!("identity/entity/name/{name}");
            let action =
                "Change the entity's passwords and keys, or disable it: it can log in again.";
            report.by_hand(Section::Entity.key("", &[]), &path, action)?;
        }
        let mut forced = Forced::default();
        while let Some(mut part) = trace.next().await? {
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
            self.by_hand(Section::UnknownOrigin.key(&scope.prefix, &[&path]), &path, &action)?;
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
                    Section::UnknownOrigin.key(prefix, &[&path, accessor]),
                    &path,
                    &action,
                );
            }
        });
        let searched = kernel.ports.within(TOKEN_SEARCH_MAX, search).await;
        let action = "There are too many tokens to list all of unknown origin.";
        let key = Section::UnknownOrigin.key("", &[]);
        added.and(searched.unwrap_or_else(|_| self.by_hand(key, "auth/token/", action)))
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
            self.by_hand(Section::Login.key(&scope.prefix, &[&path, &entity]), &path, &action)?;
        }
        let own = trace.of_entity(&scope, &history, &mut memory).await?;
        let (mut secrets, mut others) =
            (BTreeMap::<_, Reads>::new(), BTreeMap::<_, (Span, bool)>::new());
        for (access, span) in accesses {
            trace.unknown.extend(unknown::caused_by(&scope, &access));
            let path = scope.path(&access.object);
            memory.add(ENTRY_BYTES + path.len())?;
            if access.action() != Action::Read {
                let (total, is_secret) = others.entry((path, access.action())).or_default();
                total.merge(span);
                *is_secret |= !trace.subject.entity_ids.is_empty()
                    && secrets::is_write(&scope, &access).await;
                continue;
            }
            let name = (access.object.mount.clone(), access.object.path.clone());
            secrets.entry(name).or_default().add(access, span);
        }
        if !secrets.is_empty() {
            trace.unknown.extend(has_lost_copies.then_some(Reason::CopiesEvicted));
            let copies = Copies::load(&history, &mut memory).await?;
            self.add_secrets(trace, &scope, secrets, &copies, &own, untraced.end).await?;
        }
        for (key, (span, secret)) in others {
            let (by_entity, (path, action)) = (own.contains(&key), key);
            let span = span.view(scope.wall);
            // The password of a removed or disabled person opens nothing.
            if let Some(name) = declared::person_at(&path[scope.prefix.len()..])
                && (!by_entity || trace.subject.enabled_entity.is_some())
            {
                trace.unknown.insert(Reason::ChangedAccess);
                let task = format!(
                    "The leak set the password or second factor of {name}. Run `conclave people \
                     invite -reset {name}`, then `conclave access leak revoke -entity={name}`."
                );
                self.by_hand(Section::Login.key(&scope.prefix, &[&path]), &path, &task)?;
            }
            let view = Activity { path, action: action.into(), by_entity, secret, span };
            self.add_activity(&scope, action, view)?;
            yield_now().await;
        }
        Ok(())
    }

    fn add_activity(
        &mut self,
        scope: &Scope<'_>,
        action: Action,
        view: Activity,
    ) -> Result<(), Error> {
        let path = view.path.clone();
        let task = match action {
            Action::Export if path == declared::SNAPSHOT => {
                Some("A backup was downloaded: rotate every secret if its unseal keys leaked too.")
            }
            Action::Export => Some("Rotate the key: it was exported."),
            Action::Write if declared::RESTORES.contains(&path.as_str()) => {
                Some("A backup was restored: search the audit log for what that has undone.")
            }
            Action::Write if declared::person_at(&path[scope.prefix.len()..]).is_some() => None,
            Action::Write => Some("Review the change."),
            Action::Delete => Some("Review the deletion or revocation."),
            Action::Read | Action::Use => None,
        };
        let key = Section::Activity.key(&scope.prefix, &[&path, &(action as i32).to_string()]);
        if let Some(task) = task {
            self.by_hand(key.clone(), &path, task)?;
        }
        add_row(&mut self.activity, key, || view)
    }

    fn add_credential(&mut self, scope: &Scope<'_>, found: Found) -> Result<(), Error> {
        let Found { record, is_leaked, status, error, .. } = found;
        let (path, id) = (scope.path(&record.origin), &record.id);
        let action = task(scope, &record, status, &error);
        let rank = format!("{}{}{:016x}", u8::from(!is_leaked), record.kind, record.created_ms);
        let key = Section::Credential.key(&scope.prefix, &[&rank, id]);
        if let Some(action) = action {
            self.by_hand(key.clone(), &path, &action)?;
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

    fn by_hand(&mut self, key: String, path: &str, action: &str) -> Result<(), Error> {
        add_row(&mut self.manual, key, || Task { path: path.to_owned(), action: action.to_owned() })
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
