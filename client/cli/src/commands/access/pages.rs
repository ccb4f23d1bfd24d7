//! Joins the pages of a history query or a leak report.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::commands::review::items;
use crate::{Failure, Response};

/// The largest `limit` of one request.
pub(super) const PAGE_ROWS_MAX: u64 = 100_000;

/// Adds pages to the first until each list has ended or has `limit` rows. `fetch` takes a cursor.
/// The result is `truncated` unless it has every row.
pub(super) async fn follow<F: Future<Output = Result<Response, Failure>>>(
    mut all: Response,
    limit: u64,
    fetch: impl Fn(String) -> F,
) -> Result<Response, Failure> {
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    let rows = |response: &Response, list: &str| items(&response.data[list]).count();
    let mut open = Vec::from_iter(LISTS.into_iter().filter(|list| rows(&all, list) > 0));
    while open.iter().any(|list| rows(&all, list) < limit)
        && let Some(next) = all.data["next"].as_str().filter(|next| !next.is_empty())
    {
        let page = fetch(next.to_owned()).await?;
        // A node of version 0.2.0 ignores the cursor.
        if page.data["next"].is_null() {
            break;
        }
        open.retain(|list| rows(&page, list) > 0);
        merge(&mut all.data, page.data);
        let new = Vec::from_iter(page.warnings.into_iter().filter(|it| !all.warnings.contains(it)));
        all.warnings.extend(new);
    }
    finish(&mut all.data, limit);
    Ok(all)
}

fn merge(all: &mut Value, mut page: Value) {
    for list in LISTS {
        if let (Some(Value::Array(rows)), Value::Array(more)) =
            (all.get_mut(list), page[list].take())
        {
            rows.extend(more);
        }
    }
    if let (Some(earlier), Some(more)) = (all["revoked"].as_u64(), page["revoked"].as_u64()) {
        all["revoked"] = (earlier + more).into();
        for name in ["remaining", "pending", "irrevocable"] {
            all[name] = page[name].take();
        }
    }
    if all["complete"] == true && page["complete"] != true {
        (all["complete"], all["unknown"]) = (false.into(), page["unknown"].take());
    }
    if all["window"]["complete"] == true && page["window"]["complete"] != true {
        all["window"] = page["window"].take();
    }
    (all["next"], all["truncated"]) = (page["next"].take(), page["truncated"].take());
}

/// Keeps the later copy of a row that changed between pages, and cuts the lists.
fn finish(all: &mut Value, limit: usize) {
    let Some(all) = all.as_object_mut() else { return };
    all.remove("next");
    for list in LISTS {
        let Some(Value::Array(rows)) = all.get_mut(list) else { continue };
        let mut seen = BTreeSet::new();
        rows.reverse();
        rows.retain(|row| {
            row["id"].is_null() || seen.insert(format!("{}{}", row["id"], row["path"]))
        });
        rows.reverse();
        if rows.len() > limit {
            rows.truncate(limit);
            all.insert("truncated".into(), true.into());
        }
    }
}

const LISTS: [&str; 5] = ["entries", "secrets", "credentials", "activity", "manual"];

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Each page's `next` is the index of another.
    async fn joined(pages: &[Value], limit: u64) -> Value {
        let page = |index: usize| Response { data: pages[index].clone(), ..Response::default() };
        let fetch = |next: String| std::future::ready(Ok(page(next.parse().unwrap())));
        follow(page(0), limit, fetch).await.unwrap().data
    }

    #[tokio::test]
    async fn the_result_looks_complete_only_if_it_is() {
        let first = json!({"entries": [{"id": "a"}, 1], "next": "1", "truncated": true, "window": {"complete": true}});
        let last = json!({"entries": [2, 3, {"id": "a"}], "next": "", "truncated": false, "window": {"complete": false}});
        let pages = [first.clone(), last];
        let all = json!({"entries": [1, 2, 3, {"id": "a"}], "truncated": false, "window": {"complete": false}});
        assert_eq!(joined(&pages, 4).await, all);
        for limit in 1..4 {
            assert_eq!(joined(&pages, limit).await["truncated"], true);
        }
        assert_eq!(joined(&[first, json!({"truncated": false})], 9).await["truncated"], true);
    }
}
