//! Writes an object that has settings: a role, a user, a connection or a configuration.
//!
//! If the handler refuses a field, the object is imported with a change that grants nothing, or else
//! as a [`ClosedObject`]. Objects are closed at the end of the import, so that their secret IDs and
//! leases are imported as usual.

use std::rc::Rc;
use std::sync::Arc;

use conclave_barrier::Transaction;
use conclave_kernel::closed_object::ClosedObject;
use conclave_kernel::mounts::{MountRecord, MountStorage};
use conclave_mount::{Context, EngineError, Operation, Storage};
use serde_json::Value;

use crate::odd_fields::{Diagnosis, Search};
use crate::{Error, Mount, Namespace, Result, lifetimes};

/// The place of an object in the new cluster.
struct Object<'a> {
    namespace: &'a Namespace,
    mount: Option<&'a Arc<MountRecord>>,
    /// The API path, relative to the mount.
    path: &'a str,
    /// The engine's row, if a closed object must keep it.
    row: Option<&'a str>,
    may_close: bool,
}

impl Namespace {
    /// Writes an object of the system API.
    pub(crate) fn write_object(&self, path: &str, body: &Value) -> Result {
        let may_close = ClosedObject::supports_system_path(path);
        let object = Object { namespace: self, mount: None, path, row: None, may_close };
        object.send(Operation::Write, body).map(drop)
    }
}

impl Mount {
    /// Writes an object through the API. A configuration keeps its row, which other objects need.
    pub(crate) fn write(&self, path: &str, body: &Value) -> Result {
        let row = path.starts_with("config").then_some(path);
        Object { row, ..self.object(path) }.send(Operation::Write, body).map(drop)
    }

    /// Like [`write`](Self::write), for an object whose row the import goes on to use. Returns
    /// whether that row exists.
    pub(crate) fn write_row(&self, path: &str, body: &Value) -> Result<bool> {
        self.object(path).send(Operation::Write, body)
    }

    /// Adds settings to an object that works without them.
    pub(crate) fn patch(&self, path: &str, body: &Value) -> Result {
        Object { may_close: false, ..self.object(path) }.send(Operation::Patch, body).map(drop)
    }

    /// Writes an object as [`store_with`](Self::store_with) does. Its row has the same path.
    pub(crate) fn store_object<T>(
        &self,
        path: &str,
        body: &Value,
        change: impl Fn(&mut Context<'_>) -> Result<T, EngineError> + 'static,
    ) -> Result<T> {
        self.store_object_in(Some(path), path, body, change)
    }

    /// Like [`store_object`](Self::store_object). Without a `row`, the object cannot be closed.
    pub(crate) fn store_object_in<T>(
        &self,
        row: Option<&str>,
        path: &str,
        body: &Value,
        change: impl Fn(&mut Context<'_>) -> Result<T, EngineError> + 'static,
    ) -> Result<T> {
        let change = Rc::new(change);
        let commit = |body: &Value| {
            let change = change.clone();
            self.store_with(path, body, move |cx| change(cx))
        };
        let trial = |body: &Value| {
            let (mut tx, request) =
                (self.namespace.target.scratch(self.namespace.id)?, self.write_request(path, body));
            self.namespace.kernel().in_mount(&mut tx, &self.record, &request, &*change)?;
            Ok(tx)
        };
        let object = Object { row, may_close: row.is_some(), ..self.object(path) };
        object.write(body, &commit, &trial)?.ok_or_else(|| Error::manual(ONLY_SETTINGS))
    }

    /// Closes the mount if a record that restricts it is unreadable.
    pub(crate) fn close_if_damaged(&self) {
        let is_provider =
            ["aws", "azure", "gcp", "kubernetes"].contains(&self.record.kind.as_str());
        if self.record.plugin().is_some() || !(self.record.is_auth() || is_provider) {
            return;
        }
        for key in self.source.keys("") {
            let path = match key.split_once('/') {
                Some((kind @ ("group" | "user"), name)) => format!("{kind}s/{name}"),
                Some(("struct", path)) => path.to_owned(),
                _ => key.to_owned(),
            };
            if is_needed_by(&self.record, &path) && self.source.peek(key).is_err() {
                let mut closed = ClosedObject::default();
                (closed.body, closed.closes_mount) = ("{}".into(), true);
                self.source.fail_at(&path, "its mount is closed until you write it again");
                self.namespace.target.close_later(
                    self.namespace.id,
                    Some(self.record.clone()),
                    &path,
                    closed,
                );
            }
        }
    }

    fn object<'a>(&'a self, path: &'a str) -> Object<'a> {
        let (namespace, mount) = (&*self.namespace, Some(&self.record));
        Object { namespace, mount, path, row: Some(path), may_close: true }
    }
}

impl Object<'_> {
    fn send(&self, operation: Operation, body: &Value) -> Result<bool> {
        let Namespace { target, path: namespace, .. } = self.namespace;
        let path = format!("{}{}", self.mount.map_or("", |mount| &mount.path), self.path);
        let commit = |body: &Value| target.request(operation, namespace, &path, body);
        let trial = |body: &Value| target.try_request(operation, namespace, &path, body);
        Ok(self.write(body, &commit, &trial)?.is_some())
    }

    fn with_policy_names(&self, mut body: Value) -> Value {
        let fields = body.as_object_mut().into_iter().flatten();
        let lists = fields.filter(|(name, _)| name.ends_with("policies"));
        for entry in lists.filter_map(|(_, list)| list.as_array_mut()).flatten() {
            if let Value::String(name) = entry {
                *name = self.namespace.policy_name(name);
            }
        }
        body
    }

    /// Returns `None` if the object is closed and has no row.
    fn write<T>(
        &self,
        body: &Value,
        commit: &dyn Fn(&Value) -> Result<T>,
        trial: &dyn Fn(&Value) -> Result<Transaction>,
    ) -> Result<Option<T>> {
        let Namespace { source, target, .. } = self.namespace;
        let body = &self.with_policy_names(body.clone());
        lifetimes::check_object(self.namespace, self.mount.map(AsRef::as_ref), body);
        let unsupported = target.journal.take_unsupported();
        if unsupported.is_empty() {
            match commit(body) {
                Err(Error::Failed(_)) => {}
                outcome => return outcome.map(Some),
            }
        }
        let has_policy =
            &|name: &str| source.contains(&format!("sys/policy/{}", name.trim().to_lowercase()));
        let Diagnosis { adjusted, changes, refused, cause, accepted } =
            Search { body, trial: &|body| trial(body).map(drop), has_policy }.run()?;
        changes.iter().for_each(|change| source.note(change));
        let closes_mount = self.mount.is_some_and(|mount| is_needed_by(mount, self.path));
        // Either the write succeeds now, or no field is the cause of its error.
        if refused.is_empty() && unsupported.is_empty() {
            return commit(&adjusted).map(Some);
        }
        let causes = unsupported.iter().map(|name| format!("Conclave does not support {name}"));
        let causes = Vec::from_iter(causes.chain(cause)).join("; ");
        let mut closed = ClosedObject::default();
        (closed.refused, closed.unsupported) = (refused, unsupported);
        (closed.body, closed.closes_mount) = (adjusted.to_string(), closes_mount);
        if !self.may_close {
            return Err(Error::failed(format!("{causes}; in Vault, {}", closed.advice())));
        }
        let mut value = None;
        if let (Some(accepted), Some(mount), Some(row)) = (accepted, self.mount, self.row)
            && MountStorage::new(&mut trial(&accepted)?, mount).contains(row)?
        {
            (value, closed.row) = (Some(commit(&accepted)?), row.to_owned());
        }
        let scope = if closes_mount {
            " with its mount"
        } else if self.path.starts_with("sys/quotas/") {
            " and not enforced"
        } else {
            ""
        };
        let message = format!(
            "stored, but closed{scope} until you {}: {causes}; lists omit it, but `conclave read \
             sys/import` names it",
            closed.advice()
        );
        target.journal.record(&target.journal.path(), Error::Failed(message))?;
        target.close_later(self.namespace.id, self.mount.cloned(), self.path, closed);
        Ok(value)
    }
}

/// Whether a mount could allow more without this object. It might use the node's own credentials,
/// skip a check, or log a user in without a policy that denies.
fn is_needed_by(mount: &MountRecord, path: &str) -> bool {
    // The names below `config/` are those of connections there.
    if mount.kind == "database" {
        return false;
    }
    ["config", "config/client", "config/identity", "config/lease", "config/root"].contains(&path)
        || ["config/sts/", "groups/", "map/"].iter().any(|prefix| path.starts_with(prefix))
        || (mount.kind == "ldap" && path.starts_with("users/"))
}

const ONLY_SETTINGS: &str = "only its settings are stored, without any password, key or ID that Vault \
    generated for it; to keep those, correct it in Vault and import again";

#[cfg(test)]
mod tests;
