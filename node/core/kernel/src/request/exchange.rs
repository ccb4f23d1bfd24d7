//! What a node receives from a client and returns to it: a request or an outcome, with the details
//! of its transport. Of those, only the port is audited.

use std::ops::Deref;

use conclave_mount::{Client, HttpHead};

use super::{Request, Response};
use crate::Error;

/// A request with the details of its transport.
#[non_exhaustive]
pub struct ClientRequest {
    /// The request itself.
    pub request: Request,
    /// The HTTP method, conditional headers and certificates that engines can read.
    pub details: Client,
    /// The client's TCP port; 0 if it is unknown, as behind a proxy.
    pub port: u16,
    /// Whether the node that forwards the request responds only once it has applied its entry.
    pub awaits_commit: bool,
}

/// The outcome of a [`ClientRequest`].
pub type Served = Result<Reply, ErrorReply>;

/// A response for a client.
#[derive(Debug)]
#[non_exhaustive]
pub struct Reply {
    /// The response itself.
    pub response: Response,
    /// The HTTP headers that a plugin has set.
    pub head: Option<Box<HttpHead>>,
}

/// An error for a client.
#[derive(Debug)]
#[non_exhaustive]
pub struct ErrorReply {
    /// The error itself.
    pub error: Error,
    /// The HTTP status and headers that a plugin has set.
    pub head: Option<Box<HttpHead>>,
}

impl ClientRequest {
    /// A request that this node has received from a client.
    pub fn new(request: Request, details: Client) -> Self {
        Self { request, details, port: 0, awaits_commit: false }
    }
}

impl Deref for ClientRequest {
    type Target = Request;

    fn deref(&self) -> &Request {
        &self.request
    }
}

impl From<Response> for Reply {
    fn from(response: Response) -> Self {
        Self { response, head: None }
    }
}

impl ErrorReply {
    /// Changes the error, and keeps the head.
    #[must_use]
    pub fn map(self, change: impl FnOnce(Error) -> Error) -> Self {
        Self { error: change(self.error), head: self.head }
    }
}

impl From<Error> for ErrorReply {
    fn from(error: Error) -> Self {
        Self { error, head: None }
    }
}
