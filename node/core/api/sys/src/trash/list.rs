//! `GET sys/trash`: the entries of a namespace, newest first.

use conclave_kernel::endpoint::Context;
use conclave_kernel::internal::Data;
use conclave_kernel::{Error, transaction, trash};
use conclave_mount::fields::Integer;
use conclave_routes::trash::{Entry, ListRequest, Page};

use super::index::{self, Order};
use super::logins;
use super::scope::{EXAMINED_MAX, Found, Scope};
use crate::actors::Viewer;

const PAGE_ENTRIES_MAX: usize = 1000;

pub(super) async fn list(cx: &mut Context<'_>, query: ListRequest) -> Result<Data<Page>, Error> {
    let (scope, viewer) = (Scope::of(cx)?, Viewer::of(cx)?);
    let [prefix, kind, after] =
        [query.prefix, query.kind, query.after].map(Option::unwrap_or_default);
    if !after.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Err(Error::invalid("'after' must be the 'next' of the previous page"));
    }
    let limit = query.limit.and_then(|Integer(limit)| usize::try_from(limit).ok());
    let limit =
        limit.filter(|limit| (1..PAGE_ENTRIES_MAX).contains(limit)).unwrap_or(PAGE_ENTRIES_MAX);
    let range = scope.first_unexpired.as_str()..if after.is_empty() { index::END } else { &after };
    let barrier = &cx.kernel.barrier;
    let ids = index::ids(
        &mut transaction::aside(barrier, cx.tx),
        index::ENTRIES,
        range,
        Order::NewestFirst,
        EXAMINED_MAX,
    )?;
    let (retention_ms, wall) = (trash::retention_ms(cx.tx)?, cx.kernel.wall_time(cx.call.now_ms));
    let is_listed = |found: &Found| {
        [&found.path, "/"].concat().starts_with(&prefix)
            && (kind.is_empty() || kind == found.entry.kind)
            && !scope.hides(found)
    };
    let (mut entries, mut examined) = (Vec::new(), 0);
    transaction::read_each(barrier, cx.tx, &ids, |tx, id| {
        if entries.len() == limit {
            return Ok(());
        }
        examined += 1;
        if let Some(Found { entry, path, .. }) = scope.load(tx, id)?.filter(is_listed) {
            let (name, entity_id) = viewer.identify(&entry.actor);
            entries.push(Entry {
                deleted_at: wall.format(entry.deleted_ms),
                expires_at: wall.format(entry.deleted_ms + retention_ms),
                deleted_by: name,
                entity_id: entity_id.to_owned(),
                id: entry.id,
                kind: entry.kind,
                path,
            });
        }
        Ok(())
    })
    .await?;
    let has_more = examined < ids.len() || examined == EXAMINED_MAX;
    let next = if has_more { ids[examined - 1].as_str() } else { "" };
    let page = Page {
        retention: retention_ms / 1000,
        entries,
        next: next.to_owned(),
        logins_closed: logins::closed_paths(&scope, cx.tx)?,
    };
    Ok(Data::new(&page)?.with_warnings(scope.child_hint(cx.tx, &prefix)?))
}
