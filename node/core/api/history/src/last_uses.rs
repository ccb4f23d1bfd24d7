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
use crate::meaning;
use crate::query::{self, Page, Selection};
use crate::record::{Action, Object, Span};
use crate::snapshot::{Mounts, Reader};

/// The last uses in one namespace.
pub struct LastUses {
    /// The objects have no mount path.
    times: BTreeMap<Object, u64>,
    writes: BTreeMap<Object, Span>,
    unversioned_writes: BTreeMap<Object, Span>,
    writes_since_ms: u64,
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
        Self::read(Reader::open(kernel).await?, namespace).await
    }

    /// Like [`Self::load`], without the last seconds of history that members have pending. It costs
    /// no round trip or log entry.
    ///
    /// # Errors
    /// As a read.
    pub async fn load_committed(kernel: &Kernel, namespace: NamespaceId) -> Result<Self, Error> {
        Self::read(Reader::committed(kernel).await, namespace).await
    }

    async fn read(reader: Reader<'_>, namespace: NamespaceId) -> Result<Self, Error> {
        let mut snapshot = reader.load(namespace).await?;
        let mut times = BTreeMap::<Object, u64>::new();
        let mut writes = BTreeMap::<Object, Span>::new();
        let mut unversioned_writes = writes.clone();
        let visit = snapshot.segments.visit(|segment| {
            let entries = segment.activities.iter().flat_map(|activity| &activity.entries);
            let recent = entries.filter(|entry| entry.access.action() == Action::Write);
            let recent =
                recent.map(|it| (&it.access.object, it.span, it.access.is_unversioned_write));
            let older =
                segment.last_writes.iter().map(|it| (&it.object, Span::at(it.last_ms), true));
            for (object, span, is_unversioned) in recent.chain(older) {
                let (mount, key) = (snapshot.mounts.of(object), key(&object.mount, &object.path));
                if is_unversioned || mount.is_some_and(|mount| meaning::is_unversioned(mount)) {
                    unversioned_writes.entry(key.clone()).or_default().merge(span);
                }
                writes.entry(key).or_default().merge(span);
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
            writes,
            unversioned_writes,
            writes_since_ms: snapshot.head.lost_writes_ms().max(snapshot.started_ms.unwrap_or(0)),
            since_ms: snapshot.started_ms.map(|ms| ms.max(evicted_ms)),
            window: snapshot.window(0, evicted_ms),
            mounts: snapshot.mounts,
        })
    }

    /// The cluster time of an object's last use. `path` is relative to the mount: a KV secret's
    /// name, or the path that manages the object, such as `roles/web`.
    pub fn get(&self, mount_accessor: &str, path: &str) -> Option<u64> {
        self.times.get(&key(mount_accessor, path)).copied()
    }

    /// The cluster time of the earliest write to an object that the history still has.
    pub fn first_write(&self, mount_accessor: &str, path: &str) -> Option<u64> {
        self.writes.get(&key(mount_accessor, path)).map(|span| span.first_ms)
    }

    /// The cluster time of the last write to a KV version 1 secret; `None` if that was before
    /// [`Self::writes_since_ms`].
    pub fn last_write(&self, mount_accessor: &str, path: &str) -> Option<u64> {
        let span = self.unversioned_writes.get(&key(mount_accessor, path))?;
        (span.last_ms >= self.writes_since_ms).then_some(span.last_ms)
    }

    /// The cluster time since which the writes to KV version 1 secrets are known.
    pub fn writes_since_ms(&self) -> u64 {
        self.writes_since_ms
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

fn key(mount_accessor: &str, path: &str) -> Object {
    Object { path: path.to_owned(), mount: mount_accessor.to_owned(), mount_path: String::new() }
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
