//! Converts requests and outcomes to and from the [packed form](conclave_mount::packed) of version
//! 0.2.0.

use conclave_mount::{Client, Headers, packed};

use super::{ClientRequest, ErrorReply, PassCodes, Reply, Request, Response, Served, Token};
use crate::Error;

/// A request's headers, with its details packed among them.
pub fn pack_headers(request: &ClientRequest) -> Headers {
    let mut headers = request.headers.clone();
    packed::put_client(&request.details, &mut headers);
    if request.port != 0 {
        headers.insert(PORT.into(), vec![request.port.to_string()]);
    }
    if request.awaits_commit {
        headers.insert(AWAITS_COMMIT.into(), vec![String::new()]);
    }
    headers
}

/// Copies a request for a [`Backend`](crate::plugins::Backend). Released ones read the client's
/// details from its headers.
pub(crate) fn for_backend(request: &Request, client: &Client) -> Result<Request, Error> {
    let mut headers = request.headers.clone();
    packed::put_client(client, &mut headers);
    Ok(Request {
        headers,
        id: request.id.clone(),
        path: request.path.clone(),
        namespace: request.namespace.clone(),
        token: request.token.as_ref().map(|token| Token::new(token.expose().to_owned())),
        body: request.body.clone(),
        query: request.query.clone(),
        forwarded_from: request.forwarded_from.clone(),
        idempotency: request.idempotency.clone(),
        codes: PassCodes::new(request.codes.expose())?,
        kv_mount: request.kv_mount.clone(),
        ..*request
    })
}

/// Decodes a request that has the headers of [`pack_headers`].
pub fn unpack_request(mut request: Request) -> ClientRequest {
    let details = packed::client(&request.headers);
    let awaits_commit = request.headers.contains_key(AWAITS_COMMIT);
    let port = request.headers.get(PORT).and_then(|values| values.first()?.parse().ok());
    request.headers.retain(|name, _| !name.starts_with(':'));
    ClientRequest { request, details, port: port.unwrap_or(0), awaits_commit }
}

/// Packs an outcome's head into its response or error.
pub fn pack(served: Served) -> Result<Response, Error> {
    let Reply { mut response, head } = served.map_err(pack_error)?;
    if let Some(head) = head {
        packed::put_head(&head, &mut response.mount_type);
    }
    Ok(response)
}

/// The inverse of [`pack`].
pub fn unpack(result: Result<Response, Error>) -> Served {
    let mut response = result.map_err(unpack_error)?;
    let head = packed::take_head(&mut response.mount_type).map(Box::new);
    Ok(Reply { response, head })
}

/// Packs an error's head into its data.
pub fn pack_error(ErrorReply { mut error, head }: ErrorReply) -> Error {
    if let Some(head) = head {
        packed::put_error_head(&head, &mut error);
    }
    error
}

/// The inverse of [`pack_error`].
pub(crate) fn unpack_error(mut error: Error) -> ErrorReply {
    let head = packed::take_error_head(&mut error).map(Box::new);
    ErrorReply { error, head }
}

const PORT: &str = ":port";
const AWAITS_COMMIT: &str = ":awaits-commit";
