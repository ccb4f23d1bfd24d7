//! When each secret, role, user, secret ID and key was last used. This outlasts the retention.

use std::collections::BTreeMap;

use conclave_barrier::NamespaceId;
use conclave_budget::{Charge, Page};
use conclave_kernel::endpoint::Context;
use conclave_kernel::internal::Data;
use conclave_kernel::transaction::READ_BATCH;
use conclave_kernel::{Error, Kernel};
use conclave_routes::history::{self, LastUse, LastUseQuery};

use crate::config::{FEATURE, FEATURE_LEVEL};
use crate::coverage::Window;
use crate::declared;
use crate::journal::yield_now;
use crate::query::{self, Selection, cursor};
use crate::record::{Action, Object, Span};
use crate::snapshot::{Mounts, Reader, charged_entry};

/// The last uses in one namespace.
pub struct LastUses {
    /// The time of each object's last use. The keys omit the mount path, which a remount changes.
    times: BTreeMap<Object, u64>,
    writes: BTreeMap<Object, Span>,
    unversioned_writes: BTreeMap<Object, Span>,
    writes_since_ms: u64,
    since_ms: Option<u64>,
    window: Window,
    mounts: Mounts,
    _memory: Charge,
}

impl LastUses {
    /// Commits the records that the members have pending, and loads the last uses of `namespace`
    /// from its history.
    ///
    /// # Errors
    /// No quorum is reachable, the namespace cannot be read, or the memory limit is exceeded.
    pub async fn load(kernel: &Kernel, namespace: NamespaceId) -> Result<Self, Error> {
        Self::load_within(kernel, namespace, true, &Charge::for_report()).await
    }

    /// Loads the last uses like [`Self::load`], without the last seconds of history that members
    /// have pending. It costs no round trip or log entry.
    ///
    /// # Errors
    /// The namespace cannot be read, or the memory limit is exceeded.
    pub async fn load_committed(kernel: &Kernel, namespace: NamespaceId) -> Result<Self, Error> {
        Self::load_within(kernel, namespace, false, &Charge::for_report()).await
    }

    /// Loads the last uses, and charges their memory to `report`. It works like [`Self::load`] if
    /// `collects` is set, and like [`Self::load_committed`] otherwise.
    ///
    /// # Errors
    /// The history cannot be read, or [`Charge::add`] refuses the memory.
    pub async fn load_within(
        kernel: &Kernel,
        namespace: NamespaceId,
        collects: bool,
        report: &Charge,
    ) -> Result<Self, Error> {
        let reader = if collects { Reader::open(kernel).await? } else { Reader::committed(kernel) };
        Self::read(reader, namespace, report).await
    }

    async fn read(
        reader: Reader<'_>,
        namespace: NamespaceId,
        report: &Charge,
    ) -> Result<Self, Error> {
        let (kernel, mut snapshot) = (reader.kernel, reader.load(namespace, report).await?);
        let mut memory = report.part(0)?;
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
            for (object, span, is_unversioned) in
                recent.chain(older).filter(|it| !crate::declared::is_wrapped_data(it.0))
            {
                let (mount, key) = (snapshot.mounts.of(object), key(&object.mount, &object.path));
                if is_unversioned || mount.is_some_and(|it| declared::is_unversioned(kernel, it)) {
                    charged_entry(&mut unversioned_writes, key.clone(), &mut memory)?.merge(span);
                }
                charged_entry(&mut writes, key, &mut memory)?.merge(span);
            }
            let entries = segment.activities.into_iter().flat_map(|activity| activity.entries);
            let uses = entries.filter(|entry| !entry.access.action().is_change());
            let recent = uses.map(|entry| (entry.access.object, entry.span.last_ms));
            let older = segment.last_uses.into_iter().map(|it| (it.object, it.last_ms));
            for (object, ms) in recent.chain(older) {
                let key = Object { mount_path: String::new(), ..object };
                let last_ms = charged_entry(&mut times, key, &mut memory)?;
                *last_ms = ms.max(*last_ms);
            }
            Ok(())
        });
        visit.await?;
        // Last uses outlast the retention, but begin anew when the history is turned on again.
        (snapshot.expired_ms, snapshot.disabled) = (snapshot.started_ms.unwrap_or(0), None);
        let evicted_ms = snapshot.head.evicted.last_uses_ms;
        Ok(Self {
            times,
            writes,
            unversioned_writes,
            writes_since_ms: snapshot.head.lost_writes_ms().max(snapshot.started_ms.unwrap_or(0)),
            since_ms: snapshot.started_ms.map(|ms| ms.max(evicted_ms)),
            window: snapshot.window(0, evicted_ms),
            mounts: snapshot.mounts,
            _memory: memory,
        })
    }

    /// Returns the cluster time of an object's last use. `path` is relative to the mount: a KV
    /// secret's name, or the path that manages the object, such as `roles/web`. Returns `None` if
    /// no use is recorded.
    pub fn get(&self, mount_accessor: &str, path: &str) -> Option<u64> {
        self.times.get(&key(mount_accessor, path)).copied()
    }

    /// Returns the cluster time of the earliest write to an object that the history still has.
    pub fn first_write(&self, mount_accessor: &str, path: &str) -> Option<u64> {
        self.writes.get(&key(mount_accessor, path)).map(|span| span.first_ms)
    }

    /// Returns the cluster time of the last write to a KV version 1 secret; `None` if that was
    /// before [`Self::writes_since_ms`].
    pub fn last_write(&self, mount_accessor: &str, path: &str) -> Option<u64> {
        let span = self.unversioned_writes.get(&key(mount_accessor, path))?;
        (span.last_ms >= self.writes_since_ms).then_some(span.last_ms)
    }

    /// Returns the cluster time since which the writes to KV version 1 secrets are known.
    pub fn writes_since_ms(&self) -> u64 {
        self.writes_since_ms
    }

    /// Returns the cluster time since which uses are known; `None` if the cluster is not recording.
    pub fn since_ms(&self) -> Option<u64> {
        self.since_ms
    }

    /// Returns the time range that the last uses cover, with its gaps.
    pub fn window(&self) -> &Window {
        &self.window
    }
}

fn key(mount_accessor: &str, path: &str) -> Object {
    Object { path: path.to_owned(), mount: mount_accessor.to_owned(), mount_path: String::new() }
}

pub(crate) async fn list(
    cx: &mut Context<'_>,
    query: LastUseQuery,
) -> Result<Data<history::Page<LastUse>>, Error> {
    cx.kernel.require_feature_level(FEATURE_LEVEL, FEATURE)?;
    let path = query.path.as_deref().filter(|path| !path.is_empty()).unwrap_or("/");
    let (path, limit) = (query::check_path(cx, path)?, query::limit(query.limit)?);
    let after: Option<String> = cursor::decode(query.after.as_deref())?;
    let (kernel, call, namespace) = (cx.kernel, cx.call, cx.tx.namespace());
    let reader = Reader::open(kernel).await?;
    let _slot = kernel.report_slots.for_report(&call.location.namespace.path).await;
    let mut page = Page::new(after.unwrap_or_default(), limit, Charge::for_report());
    let uses = LastUses::read(reader, namespace, page.memory()).await?;
    let (selection, wall) =
        (Selection::new(kernel, &uses.mounts, path), kernel.wall_time(call.now_ms));
    let mut hint = query::hint(&uses.mounts, path);
    for (index, (object, &ms)) in uses.times.iter().enumerate() {
        let path = uses.mounts.path(object);
        if uses.mounts.of(object).is_some() && selection.contains(&path) {
            // A new use moves an entry to a later page, so paging misses none.
            let key = format!("{ms:016x}{path}");
            query::add_row(&mut page, key, || LastUse { last_time: wall.format(ms), path })?;
            hint = None;
        }
        if (index + 1).is_multiple_of(8 * READ_BATCH) {
            yield_now().await;
        }
    }
    let next = page.next().map(String::from);
    Ok(query::respond(uses.window, query::into_rows(page), next)?.with_warnings(hint))
}
