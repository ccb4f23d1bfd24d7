//! Reads the inventory of one namespace from a server or from the baseline.

use std::cell::RefCell;
use std::collections::BTreeMap;

use conclave_inventory::{Entry, Kind, Refusal, Server, Walk};
use conclave_sdk::ErrorCode;
use serde_json::Value;
use serde_json::value::RawValue;

use super::copies::Copied;
use crate::pass::Pass;
use crate::reader::{Query, Reader};
use crate::{Error, Status, fields};

/// The entries of a namespace, by path.
pub(super) type Inventory = BTreeMap<String, Entry>;

/// The contents of a namespace's stored pages.
#[derive(Default)]
pub(super) struct Baseline {
    pub(super) imported: Inventory,
    pub(super) copies: BTreeMap<String, Copied>,
    pub(super) pages: usize,
}

/// A namespace of Conclave or Vault.
pub(super) struct Side<'a> {
    pub(super) pass: &'a Pass<'a>,
    pub(super) prefix: &'a str,
    is_conclave: bool,
    /// The error that ends an inventory, because every further request would fail too.
    outage: RefCell<Option<Error>>,
}

impl<'a> Side<'a> {
    pub(super) fn new(pass: &'a Pass<'a>, prefix: &'a str, is_conclave: bool) -> Self {
        Self { pass, prefix, is_conclave, outage: RefCell::default() }
    }

    pub(super) async fn inventory(&self) -> Result<Inventory, Error> {
        let mut inventory = Inventory::new();
        let mut found = |entry: Entry, refusal: Option<Refusal>| {
            if let Some(refusal) = refusal {
                let message = format!("not compared: {}; {RETRY}", refusal.into_message());
                self.pass.note(&self.full(&entry.path), Status::Failed, &message);
            }
            inventory.insert(entry.path.clone(), entry);
        };
        let mut walk = Walk::new(self, self.pass.options.concurrency.get(), &mut found);
        Box::pin(walk.namespace()).await;
        if self.prefix.is_empty() {
            Box::pin(walk.quotas()).await;
        }
        self.outage.take().map_or(Ok(inventory), Err)
    }

    /// Empty for a namespace that has none.
    pub(super) async fn baseline(&self) -> Result<Baseline, Error> {
        let mut baseline = Baseline::default();
        for number in 0..usize::MAX {
            let path = self.full(&format!("sys/import/baseline/{number}"));
            let Some(page) = read_record(self.reader(), &path).await? else { break };
            for line in fields::text(&page, "entries").lines() {
                let Ok(entry) = serde_json::from_str::<Entry>(line) else {
                    let unknown = |_| Error::Unreadable(format!("{path} needs a newer conclave"));
                    let copy: Copied = serde_json::from_str(line).map_err(unknown)?;
                    baseline.copies.insert(copy.path.clone(), copy);
                    continue;
                };
                if entry.kind == Kind::Unreadable {
                    let advice = "not compared, because the import could not read it; compare it \
                        by hand";
                    self.pass.note(&self.full(&entry.path), Status::Manual, advice);
                }
                baseline.imported.insert(entry.path.clone(), entry);
            }
            baseline.pages += 1;
        }
        Ok(baseline)
    }

    pub(super) async fn view(&self, kind: Kind, path: &str) -> Result<Option<Value>, Error> {
        let view = Box::pin(conclave_inventory::view(self, kind, path)).await;
        view.map_err(|it| {
            self.outage.take().unwrap_or_else(|| Error::Unreadable(it.into_message()))
        })
    }

    /// Finds a token or lease.
    pub(super) async fn look_up(
        &self,
        query: Query<'_>,
        body: &Value,
    ) -> Result<Option<Value>, Error> {
        let is_gone =
            |text: &str| text.contains("invalid lease") || text.contains("invalid accessor");
        match self.reader().query(self.prefix, query, body).await {
            Err(error) if is_gone(&error.to_string()) => Ok(None),
            found => found,
        }
    }

    pub(super) fn full(&self, path: &str) -> String {
        format!("{}{path}", self.prefix)
    }

    fn reader(&self) -> &Reader {
        if self.is_conclave { self.pass.source } else { &self.pass.target }
    }

    async fn send<T: Default>(
        &self,
        path: &str,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Refusal> {
        if self.pass.excludes(path) || self.outage.borrow().is_some() {
            return Err(Refusal::Failed("it was not read".into()));
        }
        request.await.or_else(|error| match (code(&error), describe(&error)) {
            (Some(ErrorCode::UnsupportedOperation), _) => Ok(T::default()),
            (Some(ErrorCode::InvalidRequest), message) => Err(Refusal::Invalid(message)),
            (_, message) => {
                if is_outage(&error) {
                    self.outage.replace(Some(error));
                }
                Err(Refusal::Failed(message))
            }
        })
    }
}

impl Server for Side<'_> {
    fn is_conclave(&self) -> bool {
        self.is_conclave
    }

    async fn read(&self, path: &str) -> Result<Option<Box<RawValue>>, Refusal> {
        let path = self.full(path);
        self.send(&path, self.reader().read(&path)).await
    }

    async fn list(&self, path: &str) -> Result<Vec<String>, Refusal> {
        let path = self.full(path);
        self.send(&path, self.reader().list(&path)).await
    }
}

/// Reads a part of Conclave's `sys/import`. A refusal ends the run, so it names the path.
pub(super) async fn read_record(conclave: &Reader, path: &str) -> Result<Option<Value>, Error> {
    conclave.object(path).await.map_err(|error| match code(&error) {
        Some(ErrorCode::PermissionDenied) => Error::Unreadable(denied("Conclave", path)),
        _ => error,
    })
}

pub(super) fn denied(server: &str, path: &str) -> String {
    format!("{server}: permission denied for {path}; check {server}'s token and its policies")
}

pub(super) fn is_outage(error: &Error) -> bool {
    matches!(code(error), Some(ErrorCode::Unavailable | ErrorCode::Sealed | ErrorCode::NoLeader))
}

/// The error on one line, with the name of its server.
pub(super) fn describe(error: &Error) -> String {
    let text = match error {
        Error::Source(cause) => format!("Conclave: {cause}"),
        Error::Target(cause) => format!("Vault: {cause}"),
        other => other.to_string(),
    };
    Vec::from_iter(text.split_whitespace()).join(" ").replace("1 error occurred: * ", "")
}

fn code(error: &Error) -> Option<ErrorCode> {
    match error {
        Error::Source(cause) | Error::Target(cause) => cause.code(),
        _ => None,
    }
}

pub(super) const RETRY: &str = "correct this and run again, or use -exclude";
