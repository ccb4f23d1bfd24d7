//! When each secret, role, user, secret ID and key was last used. This outlasts the retention.

use std::collections::BTreeMap;

use conclave_barrier::NamespaceId;
use conclave_kernel::endpoint::Context;
use conclave_kernel::{Error, Kernel, Response};
use conclave_mount::fields::Integer;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

use crate::config::{FEATURE, FEATURE_LEVEL};
use crate::coverage::Window;
use crate::query::{self, Page, Selection};
use crate::record::{Action, Object};
use crate::snapshot::{Mounts, Reader};

/// The last uses in one namespace.
pub struct LastUses {
    /// The objects have no mount path.
    times: BTreeMap<Object, u64>,
    first_writes: BTreeMap<Object, u64>,
    since_ms: Option<u64>,
    window: Window,
    mounts: Mounts,
}

impl LastUses {
    /// Collects the members' pending history, and reads that of `namespace`.
    ///
    /// # Errors
    /// As a read.
    pub async fn load(kernel: &Kernel, namespace: NamespaceId) -> Result<Self, Error> {
        let reader = Reader::open(kernel).await?;
        let mut snapshot = reader.load(namespace).await?;
        let mut times = BTreeMap::<Object, u64>::new();
        let mut first_writes = BTreeMap::<Object, u64>::new();
        let visit = snapshot.segments.visit(|segment| {
            let entries = segment.activities.iter().flat_map(|activity| &activity.entries);
            for write in entries.filter(|entry| entry.access.action() == Action::Write) {
                let object = Object { mount_path: String::new(), ..write.access.object.clone() };
                let first_ms = first_writes.entry(object).or_insert(u64::MAX);
                *first_ms = write.span.first_ms.min(*first_ms);
            }
            let entries = segment.activities.into_iter().flat_map(|activity| activity.entries);
            let uses = entries.filter(|entry| !entry.access.action().is_change());
            let recent = uses.map(|entry| (entry.access.object, entry.span.last_ms));
            let older = segment.last_uses.into_iter().map(|it| (it.object, it.last_ms));
            for (object, ms) in recent.chain(older) {
                let last_ms =
                    times.entry(Object { mount_path: String::new(), ..object }).or_default();
                *last_ms = ms.max(*last_ms);
            }
        });
        visit.await?;
        snapshot.expired_ms = 0;
        let evicted_ms = snapshot.head.evicted.last_uses_ms;
        Ok(Self {
            times,
            first_writes,
            since_ms: snapshot.started_ms.map(|ms| ms.max(evicted_ms)),
            window: snapshot.window(0, evicted_ms),
            mounts: snapshot.mounts,
        })
    }

    /// The cluster time of an object's last use. `path` is relative to the mount: a KV secret's
    /// name, or the path that manages the object, such as `roles/web`.
    pub fn get(&self, mount_accessor: &str, path: &str) -> Option<u64> {
        let (mount, path) = (mount_accessor.to_owned(), path.to_owned());
        self.times.get(&Object { path, mount, mount_path: String::new() }).copied()
    }

    /// The cluster time of the earliest write to an object that the history still has.
    pub fn first_write(&self, mount_accessor: &str, path: &str) -> Option<u64> {
        let (mount, path) = (mount_accessor.to_owned(), path.to_owned());
        self.first_writes.get(&Object { path, mount, mount_path: String::new() }).copied()
    }

    /// The cluster time since which uses are known; `None` if the cluster is not recording.
    pub fn since_ms(&self) -> Option<u64> {
        self.since_ms
    }

    /// The covered time and its gaps.
    pub fn window(&self) -> &Window {
        &self.window
    }
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct LastUseQuery {
    /// An object, a mount, or a prefix that ends in a slash. Defaults to the whole namespace.
    path: Option<String>,
    /// The most entries to return, least recently used first. Defaults to 1000.
    limit: Option<Integer>,
}

pub(crate) async fn list(cx: &mut Context<'_>, query: LastUseQuery) -> Result<Response, Error> {
    cx.kernel.require_feature_level(FEATURE_LEVEL, FEATURE)?;
    let path = query.path.as_deref().filter(|path| !path.is_empty()).unwrap_or("/");
    let (path, limit) = (query::check_path(cx, path)?, query::limit(query.limit)?);
    let LastUses { times, window, mounts, .. } =
        LastUses::load(cx.kernel, cx.tx.namespace()).await?;
    let selection = Selection::new(&mounts, path);
    let mounted = times.iter().filter(|(object, _)| mounts.of(object).is_some());
    let mut found = Vec::from_iter(mounted.map(|(object, &ms)| (ms, mounts.path(object))));
    found.retain(|(_, path)| selection.contains(path));
    found.sort();
    let warnings = Vec::from_iter(found.is_empty().then(|| query::hint(&mounts, path)).flatten());
    let (truncated, wall) =
        (query::truncate(&mut found, limit), cx.kernel.wall_time(cx.call.now_ms));
    let view = |(ms, path)| json!({"path": path, "last_time": wall.format(ms)});
    let page = Page { window, truncated, entries: found.into_iter().map(view).collect() };
    Ok(Response { warnings, ..Response::json(&page)? })
}
