//! Returns the empty entries of a stored list as they were written.
//!
//! Handlers never see an empty entry, because in a list of allowed values it could match anything.
//! But Terraform compares what it reads with what it wrote, so the router stores their positions.

use std::collections::BTreeMap;

use prost::Message;
use serde_json::Value;

use crate::{Context, EngineError, Kind, Response, Route, path};

/// The lists of one configuration or role that have empty entries. Tags are never reused.
#[derive(Clone, PartialEq, Message)]
pub(super) struct EmptyEntries {
    /// By field, a byte for each entry: 1 if it is empty, and otherwise 0.
    #[prost(btree_map = "string, bytes", tag = "1")]
    lists: BTreeMap<String, Vec<u8>>,
}

impl EmptyEntries {
    /// Those of the request's path, if it has any.
    pub(super) fn load(cx: &mut Context<'_>) -> Result<Option<Self>, EngineError> {
        row(cx).map_or(Ok(None), |row| cx.load(&row))
    }

    /// Stores those in the body of a request to `route`.
    pub(super) fn store(cx: &mut Context<'_>, route: &Route) -> Result<(), EngineError> {
        let Some(row) = row(cx) else { return Ok(()) };
        let before: Self = cx.load(&row)?.unwrap_or_default();
        let mut lists = before.lists.clone();
        // Every route keeps omitted token settings. It may reset any other field.
        lists.retain(|name, _| name.starts_with("token_"));
        let body: Value = serde_json::from_slice(&cx.request.body).unwrap_or_default();
        let fields = route.bodies.iter().flat_map(|body| body.fields());
        for name in fields.filter(|field| field.kind == Kind::Texts).map(|field| field.name) {
            let Some(sent) = body.get(name) else { continue };
            // Terraform sends an empty string in a list as `null`.
            let is_empty = |entry: &Value| u8::from(entry.is_null() || entry == "");
            let marks: Vec<_> = sent.as_array().into_iter().flatten().map(is_empty).collect();
            lists.remove(name);
            lists.extend(marks.contains(&1).then(|| (name.to_owned(), marks)));
        }
        match lists {
            lists if lists == before.lists => Ok(()),
            lists if lists.is_empty() => cx.delete(&row),
            lists => cx.store(&row, &Self { lists }),
        }
    }

    /// Deletes those of the request's path.
    pub(super) fn delete(cx: &mut Context<'_>) -> Result<(), EngineError> {
        match (row(cx), Self::load(cx)?) {
            (Some(row), Some(_)) => cx.delete(&row),
            _ => Ok(()),
        }
    }

    /// Inserts them into each list of `response` that has as many other entries as were written.
    pub(super) fn restore(&self, mut response: Response) -> Result<Response, EngineError> {
        let data = response.data.as_deref().unwrap_or_default();
        let Ok(mut data) = serde_json::from_slice::<Value>(data) else { return Ok(response) };
        for (name, marks) in &self.lists {
            let Some(list) = data.get_mut(name) else { continue };
            let mut others = list.as_array().into_iter().flatten().cloned();
            let entry = |mark: &u8| if *mark == 1 { Some("".into()) } else { others.next() };
            let written: Option<Vec<Value>> = marks.iter().map(entry).collect();
            if let (Some(written), None) = (written, others.next()) {
                *list = written.into();
            }
        }
        response.data = Response::json(&data)?.data;
        Ok(response)
    }
}

/// `None` if the request's path is too long for a row.
fn row(cx: &Context<'_>) -> Option<String> {
    Some(format!("empty-entries/{}", cx.request.path)).filter(|row| path::check(row).is_ok())
}
