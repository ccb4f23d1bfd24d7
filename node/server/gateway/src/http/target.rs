//! The operation, path and query of a request to the core.

use std::collections::BTreeMap;

use bytes::Bytes;
use http::{Method, Request, Uri};

use super::HttpApi;
use super::logical::is_help_request;
use crate::core::{CanonicalPath, Operation};
use crate::error::ApiError;
use crate::head::{self, Query};
use crate::request_body::RequestBody;

pub(super) struct Target<'p> {
    pub(super) operation: Operation,
    pub(super) path: &'p str,
    pub(super) query: Query,
    /// The repeated parameters as a JSON object, or empty.
    pub(super) lists: Bytes,
}

impl HttpApi {
    /// Plugins were written for Vault, so their reads may repeat a parameter or end in a slash.
    /// `None` if the request is not such a read.
    pub(super) async fn plugin_target<'p>(
        &self,
        path: &'p str,
        request: &Request<RequestBody>,
    ) -> Option<Target<'p>> {
        let is_read = matches!(request.method().as_str(), "GET" | "HEAD" | "LIST");
        let target = Target::parse(path, request, is_read).ok()?;
        let namespace = head::namespace(request.headers()).ok()?;
        self.dispatcher.service.is_plugin_path(namespace, path).await.then_some(target)
    }
}

impl<'p> Target<'p> {
    pub(super) fn parse(
        mut path: &'p str,
        request: &Request<RequestBody>,
        is_plugin_read: bool,
    ) -> Result<Self, ApiError> {
        let (mut query, lists) = match head::query(request.uri()) {
            Err(error) if is_plugin_read => split_lists(request.uri()).ok_or(error)?,
            query => (query?, Bytes::new()),
        };
        let is_help = is_help_request(request);
        let operation = if is_help {
            query.insert("help".into(), "1".into());
            Operation::Read
        } else if request.method() == Method::HEAD {
            Operation::Read
        } else {
            head::operation(request.method(), &mut query)?
        };
        if let Some(trimmed) = path.strip_suffix('/')
            && (is_help || (operation == Operation::Read && is_plugin_read))
        {
            path = trimmed;
        }
        CanonicalPath::new(path, operation)?;
        Ok(Self { operation, path, query, lists })
    }
}

/// `None` if the query is malformed, or repeats a parameter that the node reads itself.
fn split_lists(uri: &Uri) -> Option<(Query, Bytes)> {
    let mut lists = BTreeMap::<_, Vec<_>>::new();
    for pair in head::pairs(uri.query()?) {
        let (name, value) = pair?;
        lists.entry(name).or_default().push(value);
    }
    let single = lists.extract_if(.., |_, values| values.len() == 1);
    let query = single.map(|(name, values)| (name, values.concat())).collect();
    if ["after", "help", "limit", "list", "scan"].iter().any(|name| lists.contains_key(*name)) {
        return None;
    }
    Some((query, serde_json::to_vec(&lists).ok()?.into()))
}
