//! Applies pagination and the policy's list filter to every LIST and SCAN.

use std::collections::BTreeSet;

use conclave_mount::{Notice, Page};
use conclave_policy::fold::fold_path;
use conclave_policy::{AccessRequest, Acl, Capability, Decision, ListFilter};
use serde_json::{Map, Value};

use crate::{Error, ErrorCode, Request, Response};

/// The requested page of a listing and the policy's list filter. The default keeps all keys.
#[derive(Default)]
pub struct ListPage {
    page: Page,
    filter: Option<ListFilter>,
}

impl ListPage {
    /// Combines the request's pagination with the policy's page limit and list filter.
    ///
    /// # Errors
    /// `InvalidRequest` if `limit` is not a number.
    pub(crate) fn new(request: &Request, decision: &Decision<'_>) -> Result<Self, Error> {
        if !request.operation.lists() {
            return Ok(Self::default());
        }
        let requested = Page::of(&request.query)?;
        let allowed = decision.names_max.and_then(|names| names.try_into().ok());
        let page = Page { limit: allowed.or(requested.limit), ..requested };
        Ok(Self { page, filter: decision.list_filter.cloned() })
    }

    /// The page to request from the handler. With a filter it is the full list, because page
    /// boundaries would reveal hidden keys.
    pub(crate) fn page_of_handler(&self) -> Page {
        if self.filter.is_some() { Page::default() } else { self.page.clone() }
    }

    /// Reduces a list response to the requested page of keys that the caller may see.
    ///
    /// # Errors
    /// `NotFound` if no key remains, as for an empty list. `TooLarge` if the filter would apply to
    /// more keys than the handler returns at once.
    pub(crate) fn cut(&self, acl: &Acl, path: &str, response: Response) -> Result<Response, Error> {
        if self.filter.is_some() && response.has_more {
            return Err(too_many_to_filter());
        }
        let mut response = self.cut_data(acl, path, response)?;
        if std::mem::take(&mut response.has_more) {
            response.warnings.push(format!("{}; pass the last one as 'after'", Notice::MoreNames));
        }
        Ok(response)
    }

    fn cut_data(&self, acl: &Acl, path: &str, mut response: Response) -> Result<Response, Error> {
        let cuts = self.page != Page::default() || self.filter.is_some();
        let Some(data) = response.data.as_ref().filter(|_| cuts) else { return Ok(response) };
        let mut data: Map<String, Value> = serde_json::from_slice(data)
            .map_err(|_| Error::internal("a LIST response is not a JSON object"))?;
        let Some(Value::Array(all)) = data.get("keys").cloned() else { return Ok(response) };
        let all: BTreeSet<_> = all.iter().filter_map(Value::as_str).collect();
        let mut names = all.clone();
        names.retain(|name| self.shows(acl, path, name));
        if names.is_empty() {
            return Err(Error::not_found());
        }
        if let Some(&next) = self.page.limit.and_then(|limit| names.iter().nth(limit)) {
            names.retain(|name| *name < next);
            response.has_more = true;
        }
        if names.len() < all.len() {
            keep(&mut data, &names, &all);
            response.data = Response::json(&data)?.data;
        }
        Ok(response)
    }

    fn shows(&self, acl: &Acl, path: &str, name: &str) -> bool {
        let may_know = |filter: &ListFilter| {
            let path = filter.path_for(path, name);
            let path = fold_path(&path);
            let may = |capability| acl.decide(&AccessRequest::new(&path, capability)).allowed;
            // Require `list` only of directories: the rule that allows this LIST matches every key.
            may(Capability::Read) || path.ends_with('/') && may(Capability::List)
        };
        self.page.reaches(name) && self.filter.as_ref().is_none_or(may_know)
    }
}

/// Retains only the entries for `names`. Some responses repeat the keys or index details by ID.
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
        "too many names for your policy's list filter; list a subdirectory, or list without \
         details",
    )
}
