//! Serves the calls that a plugin makes to its host, during requests or in the background.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use conclave_kernel::Error;
use conclave_mount::Storage;
use conclave_plugin::{Callbacks, Status};
use futures::future::BoxFuture;
use prost::Message;

use crate::activity::{self, Activity};
use crate::events::Events;
use crate::scope::{self, Scope};
use crate::wire::{self, Text, decode};
use crate::{keys, system_view};

/// The host's services for one backend.
pub(crate) struct Services {
    pub(crate) scope: Arc<Scope>,
    /// Weak, so that a stopped backend delays no hand-over.
    pub(crate) activity: Weak<Activity>,
    pub(crate) events: Events,
    pub(crate) api_version: &'static str,
}

impl Callbacks for Services {
    fn call<'a>(&'a self, method: &'a str, request: Bytes) -> BoxFuture<'a, Result<Bytes, Status>> {
        Box::pin(async move {
            let reply = self.serve(method, request).await;
            let reply = reply.map_err(|error| Status::unknown(error.message))?;
            reply.map(Bytes::from).ok_or_else(Status::unimplemented)
        })
    }
}

impl Services {
    /// `None` if the method is unknown.
    async fn serve(&self, method: &str, request: Bytes) -> Result<Option<Vec<u8>>, Error> {
        match method.rsplit_once('/').unwrap_or_default() {
            ("/pb.Storage", name) => storage(self, name, request).await,
            ("/pb.SystemView", name) => {
                Box::pin(system_view::serve(&self.scope, self.api_version, name, request)).await
            }
            ("/pb.Events", "SendEvent") => {
                self.events.send(decode(request)?).await.map(|()| Some(Vec::new()))
            }
            // Usage records for a ledger that is optional in Vault. An error would fill the log.
            ("/pb.Observations", "RecordObservation") => Ok(Some(Vec::new())),
            _ => Ok(None),
        }
    }

    async fn put(&self, entry: wire::Entry) -> Result<(), Error> {
        let (scope, row) = (&self.scope, keys::row(&entry.key));
        if activity::is_entry(&entry.key) {
            // A stopped backend can write until it is replaced, but nothing would wait for its work.
            self.activity.upgrade().ok_or_else(scope::read_only)?.open_entry(scope, &entry.key)?;
        }
        let result = scope.write(|tx| scope.rows(tx).put(&row, entry.value.clone())).await;
        result.inspect_err(|_| self.close_entry(&entry.key))
    }

    async fn delete(&self, key: &str) -> Result<(), Error> {
        let (scope, row) = (&self.scope, keys::row(key));
        let result = scope.write(|tx| scope.rows(tx).delete(&row)).await;
        self.close_entry(key);
        result
    }

    fn close_entry(&self, key: &str) {
        if let Some(activity) = self.activity.upgrade() {
            activity.close_entry(key);
        }
    }
}

async fn storage(
    services: &Services,
    method: &str,
    request: Bytes,
) -> Result<Option<Vec<u8>>, Error> {
    let scope = &services.scope;
    Ok(Some(match method {
        "Get" => {
            let Text { text: key } = decode(request)?;
            let row = scope.rows(&mut scope.begin()?).get(&keys::row(&key))?;
            let entry = row.map(|row| wire::Entry { key, value: row.value });
            wire::MaybeEntry { entry }.encode_to_vec()
        }
        "Put" => {
            let entry = decode::<wire::MaybeEntry>(request)?.entry;
            let entry = entry.ok_or_else(|| Error::invalid("cannot write nil entry"))?;
            written(services.put(entry).await)
        }
        "Delete" => written(services.delete(&decode::<Text>(request)?.text).await),
        // The argument of `List` has only a page's first field.
        "List" | "ListPage" => {
            let wire::Page { prefix, after, limit } = decode(request)?;
            let limit = usize::try_from(limit).ok().filter(|it| *it > 0).unwrap_or(usize::MAX);
            let values = keys::page(&mut scope.rows(&mut scope.begin()?), &prefix, &after, limit)?;
            wire::Texts { values }.encode_to_vec()
        }
        // An empty message means "no". OpenBao's SDK then uses single operations.
        "IsTransactional" => Vec::new(),
        _ => return Ok(None),
    }))
}

/// The response to a write: its error, if any.
fn written(result: Result<(), Error>) -> Vec<u8> {
    Text { text: result.err().map(|error| error.message).unwrap_or_default() }.encode_to_vec()
}
