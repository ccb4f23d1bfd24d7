//! `sys/access/history`, and the parameters that all queries share.

pub(crate) mod cursor;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use conclave_barrier::{HashPurpose, Transaction};
use conclave_budget::{Charge, Page};
use conclave_kernel::endpoint::Context;
use conclave_kernel::internal::Data;
use conclave_kernel::login::login_name;
use conclave_kernel::transaction::{READ_BATCH, read_each};
use conclave_kernel::{Error, Kernel, identity, namespaces};
use conclave_mount::fields::Integer;
use conclave_mount::{parse_duration, path};
use conclave_routes::history::{self, Query};
use prost::Message as _;
use serde::{Deserialize, Serialize};

use crate::config::{FEATURE, FEATURE_LEVEL};
use crate::copies::Copies;
use crate::coverage::Window;
use crate::declared;
use crate::journal::yield_now;
use crate::record::{Action, Actor, ENTRY_BYTES, Entry, Span, weight};
use crate::snapshot::{Mounts, Reader, Snapshot};

const LIMIT_DEFAULT: u64 = 1000;
const LIMIT_MAX: u64 = 100_000;

/// The size of an entry's JSON without its path and display name.
const ROW_BYTES: usize = 340;
/// How long before a query an access may have begun and still be missing from it.
const IN_FLIGHT_MS: u64 = 1000;

/// The path, action, version and actor of an entry.
type Key = (String, Action, u64, Arc<Actor>);

#[derive(Serialize, Deserialize)]
struct Cursor {
    /// The first page's `since` as a cluster time, because a duration would shift with each page.
    since_ms: u64,
    /// The time up to which the first page saw every access. A later access may have moved its
    /// entry to a page that was already returned.
    settled_ms: u64,
    after: String,
}

pub(crate) async fn history(
    cx: &mut Context<'_>,
    query: Query,
) -> Result<Data<history::Page<history::Entry>>, Error> {
    let (kernel, call, namespace) = (cx.kernel, cx.call, cx.tx.namespace());
    kernel.require_feature_level(FEATURE_LEVEL, FEATURE)?;
    let (since_ms, limit) = (since_ms(cx, query.since.as_deref())?, limit(query.limit)?);
    let settled_ms = call.now_ms.saturating_sub(IN_FLIGHT_MS);
    let first = Cursor { since_ms, settled_ms, after: String::new() };
    let cursor = cursor::decode(query.after.as_deref())?.unwrap_or(first);
    let path = check_path(cx, &query.path)?;
    let (home, ancestors) = (namespaces::stored_id(namespace), cx.allowed_ancestors()?);
    let reader = Reader::open(kernel).await?;
    let _slot = kernel.report_slots.for_report(&call.location.namespace.path).await;
    let mut page = Page::new(cursor.after.clone(), limit, Charge::for_report());
    let mut snapshot = reader.load(namespace, page.memory()).await?;
    let found =
        find(kernel, &mut snapshot, path, |actor| visible(actor, &home, &ancestors)).await?;
    let warning = found.is_empty().then(|| hint(&snapshot.mounts, path)).flatten();
    for (index, (key, span)) in found.into_iter().enumerate() {
        if span.last_ms >= cursor.since_ms.max(snapshot.expired_ms) {
            let bytes = ROW_BYTES + key.0.len() + key.3.display_name.len();
            page.insert(cursor.position(&key, span), (key, span), bytes)?;
        }
        if (index + 1).is_multiple_of(8 * READ_BATCH) {
            yield_now().await;
        }
    }
    let is_paged = page.next().is_some() || !cursor.after.is_empty();
    let (mut tx, mut entries, rows) =
        (kernel.transaction(), Vec::new(), Vec::from_iter(page.rows()));
    kernel.enter(&mut tx, namespace)?;
    read_each(&kernel.barrier, &mut tx, &rows, |tx, (key, span)| {
        let hash = || kernel.barrier.keyed_hash(HashPurpose::Fingerprint, name(key).as_bytes());
        let id = is_paged.then(|| hex::encode(&hash()[..12]));
        let entry = entry_view(kernel, tx, id, key, span.view(reader.wall))?;
        snapshot.memory.add(2 * (entry.entity_name.len() + entry.login_name.len()))?;
        entries.push(entry);
        Ok(())
    })
    .await?;
    let evicted = snapshot.head.evicted;
    let window = snapshot.window(cursor.since_ms, evicted.uses_ms.max(evicted.changes_ms));
    let next = page.next().map(|after| Cursor { after: after.to_owned(), ..cursor });
    Ok(respond(window, entries, next)?.with_warnings(warning))
}

/// Collects and merges the entries that `path` selects. `visible` redacts their actors. It includes
/// a selected secret's copies, and omits the accesses of wrapping tokens.
async fn find(
    kernel: &Kernel,
    snapshot: &mut Snapshot,
    path: &str,
    visible: impl Fn(Actor) -> Actor,
) -> Result<BTreeMap<Key, Span>, Error> {
    let Snapshot { segments, mounts, memory, .. } = snapshot;
    let (selection, mut found) =
        (Selection::new(kernel, mounts, path), BTreeMap::<Key, Span>::new());
    let other_names = selection.other_names(mounts, &Copies::load(segments, memory).await?);
    let visit = segments.visit(|segment| {
        for activity in segment.activities.into_iter().filter(|it| !it.actor.wraps) {
            let actor = Arc::new(visible(activity.actor));
            for Entry { access, span } in activity.entries {
                let path = mounts.path(&access.object);
                if selection.contains(&path) || other_names.contains(&path) {
                    memory.add(2 * ENTRY_BYTES + path.len())?;
                    let key = (path, access.action(), access.version, actor.clone());
                    found.entry(key).or_default().merge(span);
                }
            }
            if Arc::strong_count(&actor) > 1 {
                memory.add(weight(&*actor))?;
            }
        }
        Ok(())
    });
    visit.await?;
    Ok(found)
}

impl Cursor {
    /// Returns an entry's sort key, which puts the newest first. Entries that have moved since the
    /// first page follow all others, in an order that further accesses do not change.
    fn position(&self, key: &Key, span: Span) -> String {
        let has_moved = !self.after.is_empty() && span.last_ms > self.settled_ms;
        let age = if has_moved { u64::MAX } else { u64::MAX - span.last_ms };
        format!("{age:016x}{}", name(key))
    }
}

/// Encodes a key as a string for cursors. It reveals only the first 8 bytes of the token's digest,
/// which a batch token's ID shows too.
fn name((path, action, version, actor): &Key) -> String {
    let token = u64::from_be_bytes(actor.digest.first_chunk().copied().unwrap_or_default());
    let details = crc32fast::hash(&actor.encode_to_vec());
    format!("{path}\t{}{version:016x}{token:016x}{details:08x}", *action as i32)
}

/// Returns a warning that explains why `path` may have selected nothing, so that a mistyped path is
/// not taken for a secret that nobody has read.
pub(crate) fn hint(mounts: &Mounts, path: &str) -> Option<String> {
    let hint = match mounts.split(&format!("{path}/")) {
        _ if matches!(path, "" | "auth/") => return None,
        None => "'path' is not in any mount; check its spelling and the namespace",
        Some((_, rest)) if rest.is_empty() || path.ends_with('/') => return None,
        Some(_) => "'path' was matched exactly, without wildcards; end a folder with a slash",
    };
    Some(hint.to_owned())
}

/// Returns `actor` as the caller may see it. A token of the namespace `home` is unchanged, one of
/// `ancestors` is labeled as a parent namespace's, and any other loses its identity. A request
/// without a token is shown as `(no token)`.
fn visible(actor: Actor, home: &[u8], ancestors: &[Vec<u8>]) -> Actor {
    let name = match () {
        () if actor.digest.iter().all(|&byte| byte == 0) => "(no token)",
        () if ancestors.contains(&actor.namespace) => {
            let display_name = format!("{} (parent namespace)", actor.display_name);
            return Actor { display_name, ..actor };
        }
        () if actor.namespace != home => "(parent namespace)",
        () => return actor,
    };
    Actor { display_name: name.to_owned(), ..Actor::default() }
}

/// Builds the response for one page of entries.
pub(crate) fn respond<T: Serialize>(
    window: Window,
    entries: Vec<T>,
    next: Option<impl Serialize>,
) -> Result<Data<history::Page<T>>, Error> {
    let (truncated, next) = (next.is_some(), Some(cursor::encode(next)));
    Data::new(&history::Page { window: window.view, truncated, next, entries })
}

/// Builds a row and adds it to `page`, unless its key is outside the page. The row counts towards
/// the page's size limit with the length of its JSON.
pub(crate) fn add_row<T: Serialize>(
    page: &mut Page<T>,
    key: String,
    row: impl FnOnce() -> T,
) -> Result<(), Error> {
    if !page.wants(&key) {
        return Ok(());
    }
    let row = row();
    let json = serde_json::to_vec(&row);
    let bytes = json.map_err(|_| Error::internal("a row cannot be written as JSON"))?.len();
    page.insert(key, row, bytes)
}

/// Returns the rows of a page in order, and frees the page.
pub(crate) fn into_rows<T: Clone>(page: Page<T>) -> Vec<T> {
    page.rows().cloned().collect()
}

/// Builds an entry of the response, with the current names of its actor's entity.
fn entry_view(
    kernel: &Kernel,
    tx: &mut Transaction,
    id: Option<String>,
    (path, action, version, actor): &Key,
    span: history::Span,
) -> Result<history::Entry, Error> {
    let entity = match actor.entity_id.as_str() {
        "" => None,
        id => identity::entity(tx, id)?,
    };
    let entity = entity.unwrap_or_default();
    Ok(history::Entry {
        id,
        path: path.clone(),
        action: (*action).into(),
        version: *version,
        display_name: actor.display_name.clone(),
        entity_id: actor.entity_id.clone(),
        login_name: login_name(kernel, tx, &entity)?,
        entity_name: entity.name,
        accessor: actor.accessor.clone(),
        span,
    })
}

/// The paths that a query selects: the one that was sent, and the object that it names in the API.
pub(crate) struct Selection(Vec<String>);

impl Selection {
    pub(crate) fn new(kernel: &Kernel, mounts: &Mounts, path: &str) -> Self {
        let directory = format!("{path}/");
        if matches!(mounts.split(&directory), Some((_, ""))) {
            return Self(vec![directory]);
        }
        let named = mounts.split(path).map(|(mount, _)| declared::objects_at(kernel, mount, path));
        let all = BTreeSet::from_iter(named.into_iter().flatten().chain([path.to_owned()]));
        Self(Vec::from_iter(all))
    }

    /// Returns the paths from or to which a selected secret was copied or moved, so that its
    /// history includes its other names.
    fn other_names(&self, mounts: &Mounts, copies: &Copies) -> BTreeSet<String> {
        let mut all = BTreeSet::new();
        for (mount, name) in self.0.iter().filter_map(|path| mounts.split(path)) {
            let names = copies.lineage(&(mount.accessor.clone(), name.to_owned()));
            all.extend(names.iter().map(|(_, name)| format!("{}{name}", mount.path)));
        }
        all
    }

    pub(crate) fn contains(&self, path: &str) -> bool {
        self.0.iter().any(|selected| match selected.is_empty() || selected.ends_with('/') {
            true => path.starts_with(selected),
            false => path == selected,
        })
    }
}

/// Validates a path, and removes its leading slash. Fails if the path is in a child namespace in
/// which the caller may send this request.
pub(crate) fn check_path<'p>(cx: &mut Context<'_>, sent: &'p str) -> Result<&'p str, Error> {
    let path = sent.strip_prefix('/').unwrap_or(sent);
    if sent != "/" {
        path::check(path.strip_suffix('/').unwrap_or(path))
            .map_err(|rule| Error::invalid(format!("'path' is not valid: {rule}")))?;
    }
    let table = cx.kernel.namespaces.at(cx.tx)?;
    let (namespace, rest) = cx.call.location.follow(&table, path);
    if rest != path && cx.call.is_allowed_in(cx.kernel, &namespace.path) {
        return Err(Error::invalid("'path' is in a child namespace; send the request there"));
    }
    Ok(path)
}

/// Parses `since`, which is a time, a date or a duration before now, into a cluster time. Returns 0
/// if it is absent. Fails if it is invalid or in the future.
pub(crate) fn since_ms(cx: &Context<'_>, since: Option<&str>) -> Result<u64, Error> {
    let Some(text) = since.map(str::trim).filter(|text| !text.is_empty()) else {
        return Ok(0);
    };
    let wall = cx.kernel.wall_time(cx.call.now_ms);
    let time = text.parse::<jiff::Timestamp>().or_else(|_| format!("{text}T00:00:00Z").parse());
    let ms = match (time, parse_duration(text)) {
        (Ok(time), _) => wall.cluster_ms_of(u64::try_from(time.as_millisecond()).unwrap_or(0)),
        (_, Some(ago_ms)) => wall.cluster_ms.saturating_sub(ago_ms),
        _ => {
            return Err(Error::invalid(
                "'since' must be a time such as 2026-03-01T12:00:00Z, a date, or a duration such \
                 as 24h",
            ));
        }
    };
    if ms > wall.cluster_ms {
        return Err(Error::invalid("'since' is in the future; check its time zone"));
    }
    Ok(ms.max(1))
}

pub(crate) fn limit(limit: Option<Integer>) -> Result<usize, Error> {
    match limit.map_or(LIMIT_DEFAULT, |Integer(limit)| limit) {
        limit @ 1..=LIMIT_MAX => Ok(limit as usize),
        _ => Err(Error::invalid(format!("'limit' must be between 1 and {LIMIT_MAX}"))),
    }
}
