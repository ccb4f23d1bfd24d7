//! A secrets engine or auth method, as it exists in both the snapshot and the new cluster.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use conclave_kernel::mounts::MountRecord;
use conclave_kernel::request::without_body;
use conclave_mount::RouteTable;
use conclave_mount::internal::Meaning;
use conclave_mount::{Context, EngineError, Operation, Request};
use serde_json::Value;

use crate::{Fields, Kind, Namespace, Result, View};

pub(crate) struct Mount {
    pub(crate) namespace: Rc<Namespace>,
    /// Its records in the snapshot.
    pub(crate) source: View,
    /// The new mount, with Vault's path, accessor, options and tuning.
    pub(crate) record: Arc<MountRecord>,
    /// The `uuid` of Vault's mount entry, which names its storage prefix.
    pub(crate) uuid: String,
    /// The `backend_aware_uuid` of Vault's mount entry.
    pub(crate) backend_uuid: String,
    /// The `options` of Vault's mount entry.
    pub(crate) options: BTreeMap<String, String>,
    pub(crate) kind: Kind,
}

impl Mount {
    /// Closes a role that has a restriction which its importer has not read: a field that the role's
    /// route declares as one, or a bound that only a later version of Vault has.
    pub(crate) fn refuse_unread_restrictions(&self, role: &Fields) -> Result {
        let engine = self.namespace.kernel().engines.of(&self.record)?;
        let route = engine.routes(&self.record.options).find_route(Operation::Write, "role/NAME");
        role.refuse_unread_if(|field| match route.and_then(|it| Meaning::of(it, field)) {
            Some(Meaning::Neutral | Meaning::Other) | None => field.starts_with("bound_"),
            Some(_) => true,
        })
    }

    /// Sends any API request to a path of this mount, and returns the response's `data`.
    pub(crate) fn request(&self, operation: Operation, path: &str, body: &Value) -> Result<Value> {
        self.namespace.request(operation, &format!("{}{path}", self.record.path), body)
    }

    /// Runs `change` with the engine's context, under the rules of [`Namespace::transact`].
    pub(crate) fn store<T>(
        &self,
        change: impl Fn(&mut Context<'_>) -> Result<T, EngineError> + 'static,
    ) -> Result<T> {
        self.store_with("", &Value::Null, change)
    }

    /// Like [`store`](Self::store). The context's request is a write of `body` to `path`, so that
    /// `change` can reuse a handler's parsing. No route is matched, so it has no path parameters.
    pub(crate) fn store_with<T>(
        &self,
        path: &str,
        body: &Value,
        change: impl Fn(&mut Context<'_>) -> Result<T, EngineError> + 'static,
    ) -> Result<T> {
        let (record, request) = (self.record.clone(), self.write_request(path, body));
        self.namespace
            .transact(move |kernel, tx, _| kernel.in_mount(tx, &record, &request, &change))
    }

    pub(crate) fn write_request(&self, path: &str, body: &Value) -> Request {
        let kernel = self.namespace.kernel();
        Request {
            body: if body.is_null() { String::new() } else { body.to_string() }.into(),
            now_ms: self.namespace.now_ms(),
            unique: kernel.ports.random(),
            mount: Arc::new(self.record.view(&kernel.settings)),
            ..without_body(Operation::Write, path)
        }
    }
}
