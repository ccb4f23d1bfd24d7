//! One pass over both servers: what it may write, and how results reach the report.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use conclave_sdk::{Client, ErrorCode};
use futures::{StreamExt, TryStreamExt, stream};
use serde::Serialize;
use serde_json::{Value, json};

use crate::reader::Reader;
use crate::{Error, Options, Phase, Progress, Report, Status, fields, limits};

pub(crate) struct Pass<'a> {
    pub(crate) source: &'a Reader,
    pub(crate) target: Reader,
    pub(crate) options: &'a Options,
    /// Maps the source's mount accessors, entity IDs and group IDs to the target's.
    pub(crate) ids: RefCell<BTreeMap<String, String>>,
    scope: Scope<'a>,
    /// The mount under which the report counts changes.
    mount: RefCell<String>,
    writer: &'a Client,
    progress: Cell<Progress>,
    on_progress: &'a dyn Fn(Progress),
    report: RefCell<Report>,
}

/// The KV secrets and transit keys that a pass covers. It always covers all other objects.
#[derive(Clone, Copy)]
pub(crate) enum Scope<'a> {
    All,
    /// Those that a plan changes.
    Trial(&'a BTreeMap<String, String>),
    /// The same secrets, but no keys, because a server records each backup of one.
    Mirror(&'a BTreeMap<String, String>),
}

/// What happened to one object.
pub(crate) enum Outcome {
    Equal,
    /// It was written, or would be. The text describes the change.
    Changed(String),
    /// The described change needs `overwrite`.
    Refused(String),
    /// It was not copied, for the given reason.
    Noted(Status, String),
    Skipped,
}

impl<'a> Pass<'a> {
    pub(crate) fn new(
        source: &'a Reader,
        target: &'a Client,
        options: &'a Options,
        phase: Phase,
        on_progress: &'a dyn Fn(Progress),
    ) -> Self {
        Self {
            source,
            target: Reader::new(target.clone(), Error::Target),
            options,
            ids: RefCell::default(),
            scope: Scope::All,
            mount: RefCell::default(),
            writer: target,
            progress: Cell::new(Progress { phase, done: 0, found: 0 }),
            on_progress,
            report: RefCell::default(),
        }
    }

    pub(crate) fn within(self, scope: Scope<'a>) -> Self {
        Self { scope, ..self }
    }

    pub(crate) fn covers_secret(&self, path: &str) -> bool {
        match self.scope {
            Scope::All => true,
            Scope::Trial(changes) | Scope::Mirror(changes) => changes.contains_key(path),
        }
    }

    pub(crate) fn covers_key(&self, path: &str) -> bool {
        !matches!(self.scope, Scope::Mirror(_)) && self.covers_secret(path)
    }

    pub(crate) fn verifies(&self) -> bool {
        self.progress.get().phase == Phase::Verify
    }

    pub(crate) fn into_report(self) -> Report {
        self.report.into_inner()
    }

    /// Counts the changes that follow under this mount.
    pub(crate) fn enter(&self, mount: String) {
        self.mount.replace(mount);
    }

    /// Runs `copy` concurrently for the paths that are not excluded, and reports the outcomes.
    pub(crate) async fn each(
        &self,
        paths: impl IntoIterator<Item = String>,
        copy: impl AsyncFn(&str) -> Result<Outcome, Error>,
    ) -> Result<(), Error> {
        let paths: Vec<_> = paths.into_iter().filter(|path| !self.excludes(path)).collect();
        self.progress.update(|old| Progress { found: old.found + paths.len(), ..old });
        let copy = &copy;
        let step = |path: String| async move {
            if let Some(outcome) = self.tolerate(&path, copy(&path).await)? {
                self.record(path, outcome);
            }
            self.progress.update(|old| Progress { done: old.done + 1, ..old });
            (self.on_progress)(self.progress.get());
            Ok::<(), Error>(())
        };
        let steps = stream::iter(paths).map(step);
        steps.buffer_unordered(self.options.concurrency.get()).try_collect().await
    }

    /// Lists a directory of the source, and reports the names that only the target has.
    pub(crate) async fn names(&self, directory: &str) -> Result<BTreeSet<String>, Error> {
        if self.excludes(directory) {
            return Ok(BTreeSet::new());
        }
        let Some(names) = self.tolerate(directory, self.source.list(directory).await)? else {
            return Ok(BTreeSet::new());
        };
        let names = BTreeSet::from_iter(names);
        let existing = self.tolerate(directory, self.target.list(directory).await)?;
        for name in existing.iter().flatten().filter(|name| !names.contains(*name)) {
            self.note_extra(&format!("{directory}{name}"));
        }
        Ok(names)
    }

    /// Creates an object, or updates it if it differs and `overwrite` is set.
    pub(crate) async fn reconcile(
        &self,
        path: &str,
        wanted: &Value,
        existing: Option<&Value>,
    ) -> Result<Outcome, Error> {
        match existing {
            Some(existing) => self.update(path, wanted, existing, self.options.overwrite).await,
            None => {
                self.write_fields(path, &fields::request(wanted, &Value::Null)).await?;
                Ok(Outcome::Changed("create".into()))
            }
        }
    }

    pub(crate) async fn update(
        &self,
        path: &str,
        wanted: &Value,
        existing: &Value,
        is_allowed: bool,
    ) -> Result<Outcome, Error> {
        let Some(change) = fields::change(wanted, existing) else { return Ok(Outcome::Equal) };
        if !is_allowed {
            return Ok(Outcome::Refused(change));
        }
        self.write_fields(path, &fields::request(wanted, existing)).await?;
        Ok(Outcome::Changed(change))
    }

    /// Whether [`Self::write`] and [`Self::delete`] have any effect.
    pub(crate) fn writes(&self) -> bool {
        self.progress.get().phase == Phase::Copy
    }

    async fn write_fields(&self, path: &str, body: &Value) -> Result<(), Error> {
        limits::check_fields(path, body).map_err(Error::Limit)?;
        self.write(path, body).await
    }

    pub(crate) async fn write(&self, path: &str, body: &impl Serialize) -> Result<(), Error> {
        let json = serde_json::to_string(body).unwrap_or_default();
        limits::check_body(&json).map_err(Error::Limit)?;
        if self.writes() {
            Box::pin(self.writer.write(path, body)).await.map_err(Error::Target)?;
        }
        Ok(())
    }

    pub(crate) async fn delete(&self, path: &str) -> Result<(), Error> {
        if self.writes() {
            Box::pin(self.writer.delete(path)).await.map_err(Error::Target)?;
        }
        Ok(())
    }

    /// Has the target parse a policy that is only planned. The API takes a write, which changes
    /// nothing.
    pub(crate) async fn check_policy(&self, policy: &Value) -> Result<(), Error> {
        if self.progress.get().phase != Phase::Plan {
            return Ok(());
        }
        let body = json!({"policy": policy});
        limits::check_body(&body.to_string()).map_err(Error::Limit)?;
        match Box::pin(self.writer.write("sys/policies/lint", &body)).await {
            Err(error) if error.code() != Some(ErrorCode::PermissionDenied) => {
                Err(Error::Target(error))
            }
            _ => Ok(()),
        }
    }

    /// Finds an entity or group on the target. The API takes a write, which changes nothing.
    pub(crate) async fn look_up(
        &self,
        namespace: &str,
        kind: &str,
        query: &Value,
    ) -> Result<Option<Value>, Error> {
        let path = format!("{namespace}identity/lookup/{kind}");
        match Box::pin(self.writer.write(&path, query)).await.and_then(|found| found.value()) {
            Ok(found) => Ok(Some(found).filter(Value::is_object)),
            Err(error) if error.code() == Some(ErrorCode::NotFound) => Ok(None),
            Err(error) => Err(Error::Target(error)),
        }
    }

    /// Maps an ID to the target's, or to itself if its object is only planned.
    pub(crate) fn map_id(&self, field: &str, source: &Value, target: Option<&Value>) {
        let [old, new] = [source, target.unwrap_or(source)].map(|side| fields::text(side, field));
        self.ids.borrow_mut().insert(old.into(), new.into());
    }

    pub(crate) fn mapped(&self, id: &Value) -> Option<String> {
        self.ids.borrow().get(id.as_str()?).cloned()
    }

    pub(crate) fn excludes(&self, path: &str) -> bool {
        let prefixes = self.options.exclude.iter();
        prefixes
            .filter_map(|prefix| path.strip_prefix(prefix.trim_matches('/')))
            .any(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    /// Turns an error into a finding, unless every further request would fail too.
    pub(crate) fn tolerate<T>(
        &self,
        path: &str,
        result: Result<T, Error>,
    ) -> Result<Option<T>, Error> {
        use ErrorCode::{DiskFull, NoLeader, Sealed, Unavailable};
        let error = match result {
            Ok(value) => return Ok(Some(value)),
            Err(error) => error,
        };
        let advice = match &error {
            Error::Source(cause) | Error::Target(cause) => match cause.code() {
                Some(Unavailable | Sealed | NoLeader | DiskFull) => return Err(error),
                Some(ErrorCode::PermissionDenied) => cause.advice(),
                _ => "correct this and run again, or use -exclude",
            },
            Error::Limit(_) => "change it on the source, or use -exclude",
            _ => return Err(error),
        };
        let cause = error.to_string().split_whitespace().collect::<Vec<_>>().join(" ");
        let cause = cause.replace("1 error occurred: * ", "");
        self.note(path, Status::Failed, &format!("{cause}; {advice}"));
        Ok(None)
    }

    pub(crate) fn note(&self, path: &str, status: Status, message: &str) {
        if !self.excludes(path) {
            self.report.borrow_mut().note(path, status, message);
        }
    }

    pub(crate) fn note_extra(&self, path: &str) {
        let message = "only the target has this; delete it if it was removed from the source";
        // OpenBao does not list this built-in policy in namespaces.
        if !path.ends_with("sys/policies/acl/root") {
            self.note(path, Status::Extra, message);
        }
    }

    fn record(&self, path: String, outcome: Outcome) {
        match outcome {
            Outcome::Equal => self.report.borrow_mut().unchanged += 1,
            Outcome::Changed(change) | Outcome::Refused(change) if self.verifies() => {
                let message = format!(
                    "differs after the copy (pending: {change}); run again if the source changed, \
                     or else check whether Conclave supports the setting"
                );
                self.note(&path, Status::Failed, &message);
            }
            Outcome::Changed(change) => {
                let mut report = self.report.borrow_mut();
                report.changes.insert(path, change);
                *report.imported.entry(self.mount.borrow().clone()).or_default() += 1;
            }
            Outcome::Refused(change) => {
                let message = format!("the target differs; use -overwrite to {change}");
                self.note(&path, Status::Conflict, &message);
            }
            Outcome::Noted(status, message) => self.note(&path, status, &message),
            Outcome::Skipped => {}
        }
    }
}
