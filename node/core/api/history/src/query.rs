//! `sys/access/history`, and the parameters that all queries share.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use conclave_kernel::endpoint::Context;
use conclave_kernel::transaction::read_each;
use conclave_kernel::wall_time::WallTime;
use conclave_kernel::{Error, Response, identity, namespaces};
use conclave_mount::fields::Integer;
use conclave_mount::{parse_duration, path};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::config::{FEATURE, FEATURE_LEVEL};
use crate::coverage::Window;
use crate::meaning;
use crate::record::{Action, Actor, Entry, Span};
use crate::snapshot::{Mounts, Reader};

const LIMIT_DEFAULT: u64 = 1000;
const LIMIT_MAX: u64 = 100_000;

#[derive(Deserialize, JsonSchema)]
pub(crate) struct HistoryQuery {
    /// A secret, role, user or key. A mount, or a path that ends in a slash, selects all below it.
    path: String,
    /// Omit entries that ended before this time: RFC 3339, a date, or a duration ago such as `24h`.
    since: Option<String>,
    /// The most entries to return, newest first. Defaults to 1000.
    limit: Option<Integer>,
}

pub(crate) async fn history(cx: &mut Context<'_>, query: HistoryQuery) -> Result<Response, Error> {
    let (kernel, namespace) = (cx.kernel, cx.tx.namespace());
    kernel.require_feature_level(FEATURE_LEVEL, FEATURE)?;
    let (since_ms, limit) = (since_ms(cx, query.since.as_deref())?, limit(query.limit)?);
    let path = check_path(cx, &query.path)?;
    let ancestors = cx.allowed_ancestors()?;
    let reader = Reader::open(kernel).await?;
    let snapshot = reader.load(namespace).await?;
    let (selection, home) =
        (Selection::new(&snapshot.mounts, path), namespaces::stored_id(namespace));
    let mut found = BTreeMap::<_, Span>::new();
    let visit = snapshot.segments.visit(|segment| {
        for activity in segment.activities {
            let actor = Arc::new(visible(activity.actor, &home, &ancestors));
            for Entry { access, span } in activity.entries {
                let path = snapshot.mounts.path(&access.object);
                if selection.contains(&path) {
                    let key = (path, access.action(), access.version, actor.clone());
                    found.entry(key).or_default().merge(span);
                }
            }
        }
    });
    visit.await?;
    let warnings = Vec::from_iter(found.is_empty().then(|| hint(&snapshot.mounts, path)).flatten());
    let mut found = Vec::from_iter(found);
    found.retain(|(_, span)| span.last_ms >= since_ms.max(snapshot.expired_ms));
    found.sort_by_key(|(_, span)| Reverse(span.last_ms));
    let truncated = truncate(&mut found, limit);
    let (mut tx, mut entries) = (kernel.transaction(), Vec::new());
    kernel.enter(&mut tx, namespace)?;
    read_each(&kernel.barrier, &mut tx, &found, |tx, ((path, action, version, actor), span)| {
        let entity = match actor.entity_id.as_str() {
            "" => None,
            id => identity::entity(tx, id)?,
        };
        entries.push(EntryView {
            path: path.clone(),
            action: *action,
            version: *version,
            display_name: actor.display_name.clone(),
            entity_id: actor.entity_id.clone(),
            entity_name: entity.map(|entity| entity.name).unwrap_or_default(),
            accessor: actor.accessor.clone(),
            span: SpanView::new(reader.wall, *span),
        });
        Ok(())
    })
    .await?;
    let evicted = snapshot.head.evicted;
    let window = snapshot.window(since_ms, evicted.uses_ms.max(evicted.changes_ms));
    Ok(Response { warnings, ..Response::json(&Page { window, truncated, entries })? })
}

/// Why a path may have selected nothing, so that a mistake does not pass for an unread secret.
pub(crate) fn hint(mounts: &Mounts, path: &str) -> Option<String> {
    let hint = match mounts.split(&format!("{path}/")) {
        _ if matches!(path, "" | "auth/") => return None,
        None => "'path' is not in any mount; check its spelling and the namespace",
        Some((_, rest)) if rest.is_empty() || path.ends_with('/') => return None,
        Some(_) => "'path' was matched exactly, without wildcards; end a folder with a slash",
    };
    Some(hint.to_owned())
}

/// Hides the identity of a token whose namespace is neither `home` nor one of `ancestors`.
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

#[derive(Serialize)]
pub(crate) struct Page<T> {
    pub(crate) window: Window,
    pub(crate) truncated: bool,
    pub(crate) entries: Vec<T>,
}

#[derive(Serialize)]
struct EntryView {
    path: String,
    action: Action,
    version: u64,
    display_name: String,
    entity_id: String,
    entity_name: String,
    accessor: String,
    #[serde(flatten)]
    span: SpanView,
}

#[derive(Serialize)]
pub(crate) struct SpanView {
    first_time: String,
    last_time: String,
    count: u64,
}

impl SpanView {
    pub(crate) fn new(wall: WallTime, Span { first_ms, last_ms, count }: Span) -> Self {
        Self { first_time: wall.format(first_ms), last_time: wall.format(last_ms), count }
    }
}

/// The paths that a query selects: the one that was sent, and the object that it names in the API.
pub(crate) struct Selection(Vec<String>);

impl Selection {
    pub(crate) fn new(mounts: &Mounts, path: &str) -> Self {
        let directory = format!("{path}/");
        if matches!(mounts.split(&directory), Some((_, ""))) {
            return Self(vec![directory]);
        }
        let named = mounts.split(path).and_then(|(mount, rest)| {
            let name = match (meaning::secret(mount, rest), rest.strip_prefix("metadata/")) {
                (Some((name, _)), _) | (_, Some(name)) => name.to_owned(),
                _ => meaning::used(mount, rest)?.0,
            };
            Some(format!("{}{name}", mount.path))
        });
        Self(named.into_iter().chain([path.to_owned()]).collect())
    }

    pub(crate) fn contains(&self, path: &str) -> bool {
        self.0.iter().any(|selected| match selected.is_empty() || selected.ends_with('/') {
            true => path.starts_with(selected),
            false => path == selected,
        })
    }
}

/// Validates a path, and removes its leading slash.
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

/// The cluster time of `since`; 0 if it is absent.
pub(crate) fn since_ms(cx: &Context<'_>, since: Option<&str>) -> Result<u64, Error> {
    let Some(text) = since.map(str::trim).filter(|text| !text.is_empty()) else { return Ok(0) };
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

/// Shortens a list, and returns whether it was longer.
pub(crate) fn truncate<T>(list: &mut Vec<T>, limit: usize) -> bool {
    let was_longer = list.len() > limit;
    list.truncate(limit);
    was_longer
}
