//! LIST and SCAN: which names the caller is shown, and how many at once.
//!
//! `after`, `limit` and what policies say of lists hold here for every route. A handler with many names
//! heeds the first two as well, so as to read no more than is wanted.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

use crate::policy::{Acl, Capability, Decision, ListFilter, Page, Question};
use crate::{Error, ErrorCode, Request, Response};

/// What is wanted and allowed of a list. The default changes nothing.
#[derive(Default)]
pub(crate) struct Shown {
    is_list: bool,
    after: Option<String>,
    limit: Option<usize>,
    filter: Option<ListFilter>,
}

impl Shown {
    /// # Errors
    /// `InvalidRequest` where `limit` is no number.
    pub(crate) fn new(request: &Request, decision: &Decision<'_>) -> Result<Self, Error> {
        if !request.operation.lists() {
            return Ok(Self::default());
        }
        let limit = match (decision.page, request.query.get(LIMIT)) {
            (Page::AtMost(names), _) => usize::try_from(names).ok(),
            (Page::AsAsked, Some(asked)) => parse_limit(asked)?,
            (Page::AsAsked, None) | (Page::Unlimited, _) => None,
        };
        let after = request.query.get(AFTER).filter(|after| !after.is_empty()).cloned();
        Ok(Self { is_list: true, after, limit, filter: decision.list_filter.cloned() })
    }

    /// The query as the handler sees it. Where names are hidden it is asked for all: where a page of its own
    /// ends would tell of them.
    pub(crate) fn query(&self, asked: &BTreeMap<String, String>) -> BTreeMap<String, String> {
        let mut query = asked.clone();
        match self.limit.filter(|_| self.filter.is_none()) {
            Some(names) => drop(query.insert(LIMIT.to_owned(), names.to_string())),
            None if self.is_list => drop(query.remove(LIMIT)),
            None => {}
        }
        query
    }

    /// The answer to a LIST of `path` with those names alone that the caller wants and may know.
    ///
    /// # Errors
    /// `NotFound` where none is left, as where none is there.
    pub(crate) fn cut(&self, acl: &Acl, path: &str, answer: Response) -> Result<Response, Error> {
        let cuts = self.after.is_some() || self.limit.is_some() || self.filter.is_some();
        let Some(data) = answer.data.as_ref().filter(|_| cuts) else { return Ok(answer) };
        let mut data: Map<String, Value> = serde_json::from_slice(data)
            .map_err(|_| Error::internal("the answer to a LIST is no JSON object"))?;
        let Some(Value::Array(all)) = data.get("keys").cloned() else { return Ok(answer) };
        let names = all.iter().filter_map(Value::as_str);
        let mut names: BTreeSet<_> = names.filter(|name| self.shows(acl, path, name)).collect();
        let mut warnings = answer.warnings;
        if names.is_empty() {
            return Err(if warnings.is_empty() { Error::not_found() } else { nothing_shown() });
        }
        if let Some(&next) = self.limit.and_then(|limit| names.iter().nth(limit)) {
            names.retain(|name| *name < next);
            warnings = vec![MORE.to_owned()];
        }
        if names.len() < all.len() {
            keep(&mut data, &names);
        }
        Ok(Response { data: Response::json(&data)?.data, warnings, ..answer })
    }

    fn shows(&self, acl: &Acl, path: &str, name: &str) -> bool {
        let may_know = |filter: &ListFilter| {
            let path = filter.path_for(path, name);
            let may = |capability| acl.decide(&Question::new(&path, capability)).allowed;
            may(Capability::Read) || may(Capability::List)
        };
        self.after.as_deref().is_none_or(|after| name > after)
            && self.filter.as_ref().is_none_or(may_know)
    }
}

/// None where it asks for all, which a policy with a limit has refused by now.
fn parse_limit(asked: &str) -> Result<Option<usize>, Error> {
    if matches!(asked, "" | "max") {
        return Ok(None);
    }
    let limit: i64 = asked.parse().map_err(|_| Error::invalid("'limit' must be a whole number"))?;
    Ok(usize::try_from(limit).ok().filter(|limit| *limit > 0))
}

/// Leaves of a list what is about these names. Some lists have them twice, and some tell of them by ids.
fn keep(data: &mut Map<String, Value>, names: &BTreeSet<&str>) {
    let is_kept = |name: &Value| name.as_str().is_some_and(|name| names.contains(name));
    for part in data.values_mut() {
        match part {
            Value::Array(all) => *all = names.iter().map(|name| Value::from(*name)).collect(),
            Value::Object(about) => {
                about.retain(|key, one| names.contains(key.as_str()) || is_kept(&one["name"]));
            }
            _ => {}
        }
    }
}

/// The handler has stopped at its own bound, and said so.
fn nothing_shown() -> Error {
    Error::new(
        ErrorCode::TooLarge,
        "too many names here are hidden from you to look through at once; give a later 'after'",
    )
}

/// The query parameter for the number of names.
pub(crate) const LIMIT: &str = "limit";
/// The one for the name behind which a list goes on.
pub(crate) const AFTER: &str = "after";
/// What is said with a page that is not the last.
pub(crate) const MORE: &str = "more names follow; give the last one as 'after'";
