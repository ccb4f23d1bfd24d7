//! LIST and SCAN: which names the caller is shown, and how many at once.
//!
//! `after`, `limit` and what policies say of lists hold here for every route. A handler with many names
//! heeds the first two as well, so as to read no more than is wanted.

use std::collections::{BTreeMap, BTreeSet};

use conclave_mount::MORE_NAMES;
use serde_json::{Map, Value};

use crate::canonical::fold_path;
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
    /// begins and ends would tell of them.
    pub(crate) fn query(&self, asked: &BTreeMap<String, String>) -> BTreeMap<String, String> {
        let mut query = asked.clone();
        match (&self.filter, self.limit) {
            (Some(_), _) => query.retain(|name, _| name != AFTER && name != LIMIT),
            (None, Some(names)) => drop(query.insert(LIMIT.to_owned(), names.to_string())),
            (None, None) => query.retain(|name, _| !self.is_list || name != LIMIT),
        }
        query
    }

    /// The answer to a LIST of `path` with those names alone that the caller wants and may know.
    ///
    /// # Errors
    /// `NotFound` where none is left, as where none is there. `TooLarge` where names are to be hidden of more
    /// than the handler tells at once.
    pub(crate) fn cut(&self, acl: &Acl, path: &str, answer: Response) -> Result<Response, Error> {
        let cuts = self.after.is_some() || self.limit.is_some() || self.filter.is_some();
        let Some(data) = answer.data.as_ref().filter(|_| cuts) else { return Ok(answer) };
        let mut data: Map<String, Value> = serde_json::from_slice(data)
            .map_err(|_| Error::internal("the answer to a LIST is no JSON object"))?;
        let Some(Value::Array(all)) = data.get("keys").cloned() else { return Ok(answer) };
        let mut warnings = answer.warnings;
        if self.filter.is_some() && warnings.iter().any(|warning| warning == MORE_NAMES) {
            return Err(too_many_to_filter());
        }
        let all: BTreeSet<_> = all.iter().filter_map(Value::as_str).collect();
        let mut names = all.clone();
        names.retain(|name| self.shows(acl, path, name));
        if names.is_empty() {
            return Err(Error::not_found());
        }
        if let Some(&next) = self.limit.and_then(|limit| names.iter().nth(limit)) {
            names.retain(|name| *name < next);
            warnings.push(MORE_NAMES.to_owned());
        }
        if names.len() < all.len() {
            keep(&mut data, &names, &all);
        }
        Ok(Response { data: Response::json(&data)?.data, warnings, ..answer })
    }

    fn shows(&self, acl: &Acl, path: &str, name: &str) -> bool {
        let may_know = |filter: &ListFilter| {
            let path = filter.path_for(path, name);
            let path = fold_path(&path);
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

/// Leaves of a list of `all` what is about these names. Some lists have them twice, and some tell of them by ids.
fn keep(data: &mut Map<String, Value>, names: &BTreeSet<&str>, all: &BTreeSet<&str>) {
    let is_kept = |key: &String, about: &mut Value| {
        let name = if all.contains(key.as_str()) {
            Some(&**key)
        } else {
            about.get("name").and_then(Value::as_str)
        };
        name.is_some_and(|name| names.contains(name))
    };
    for part in data.values_mut() {
        match part {
            Value::Array(listed) => *listed = names.iter().map(|name| Value::from(*name)).collect(),
            Value::Object(about) => about.retain(is_kept),
            _ => {}
        }
    }
}

fn too_many_to_filter() -> Error {
    Error::new(
        ErrorCode::TooLarge,
        "there are more names here than your policy's filter can look through; ask for a directory \
         below, or without details",
    )
}

/// The query parameter for the number of names.
pub(crate) const LIMIT: &str = "limit";
/// The one for the name behind which a list goes on.
pub(crate) const AFTER: &str = "after";
