//! gRPC's framing on HTTP/2, with one memory budget for all messages from a process.
//!
//! ```text
//! compressed: u8 = 0 | length: u32, big-endian | protobuf
//! ```

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use h2::client::{ResponseFuture, SendRequest};
use h2::server::SendResponse;
use h2::{RecvStream, SendStream};
use http::header::{CONTENT_TYPE, TE};
use http::{HeaderMap, HeaderValue, Request, Response, Uri};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode, utf8_percent_encode};
use prost::Message;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::{PluginError, Status, tls};

/// The bytes of incomplete responses and unfinished callbacks that a process may still send.
pub(crate) struct Budget(Semaphore);

/// The node's connection to a plugin's server.
pub(crate) struct Client(pub(crate) SendRequest<Bytes>);

impl Budget {
    pub(crate) fn new() -> Self {
        Self(Semaphore::new(4 * MESSAGE_BYTES_MAX))
    }

    /// Reads a body to its end. The bytes count against the budget until the permit is dropped.
    pub(crate) async fn read(
        &self,
        body: &mut RecvStream,
    ) -> Result<(Bytes, SemaphorePermit<'_>), PluginError> {
        let reserve = |bytes: usize| {
            let permit = self.0.try_acquire_many(bytes.try_into().unwrap_or(u32::MAX));
            permit.map_err(|_| PluginError::Protocol("more than 128 MiB at once"))
        };
        let (mut bytes, mut permit) = (BytesMut::new(), reserve(0)?);
        while let Some(chunk) = body.data().await.transpose()? {
            body.flow_control().release_capacity(chunk.len())?;
            if bytes.len() + chunk.len() > PREFIX_BYTES + MESSAGE_BYTES_MAX {
                return Err(PluginError::Protocol("a message of more than 32 MiB"));
            }
            permit.merge(reserve(chunk.len())?);
            bytes.extend_from_slice(&chunk);
        }
        Ok((bytes.freeze(), permit))
    }
}

impl Client {
    /// Begins a call. Dropping both halves cancels it.
    pub(crate) async fn open(
        &self,
        method: &str,
        mut headers: HeaderMap,
    ) -> Result<(ResponseFuture, SendStream<Bytes>), PluginError> {
        let uri = Uri::builder().scheme("https").authority(tls::NAME).path_and_query(method);
        let request = uri.build().and_then(|uri| Request::post(uri).body(()));
        let mut request = request.map_err(|_| PluginError::Status(Status::unimplemented()))?;
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(MEDIA_TYPE));
        headers.insert(TE, HeaderValue::from_static("trailers"));
        *request.headers_mut() = headers;
        Ok(self.0.clone().ready().await?.send_request(request, false)?)
    }

    /// Sends one framed request, and returns the message in the response.
    pub(crate) async fn call(
        &self,
        method: &str,
        headers: HeaderMap,
        request: Bytes,
        budget: &Budget,
    ) -> Result<Bytes, PluginError> {
        let (response, mut stream) = self.open(method, headers).await?;
        // A server that lacks the method may already have responded and closed the stream.
        _ = stream.send_data(request, true);
        let (head, mut body) = response.await?.into_parts();
        if head.headers.contains_key(STATUS) {
            check_status(&head.headers)?;
        }
        let (bytes, _permit) = budget.read(&mut body).await?;
        check_status(&body.trailers().await?.unwrap_or_default())?;
        unframe(bytes)
    }
}

pub(crate) fn respond(
    mut sender: SendResponse<Bytes>,
    result: Result<Bytes, Status>,
) -> Result<(), h2::Error> {
    let (mut head, mut trailers) = (Response::new(()), HeaderMap::new());
    head.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(MEDIA_TYPE));
    let mut stream = sender.send_response(head, false)?;
    trailers.insert(STATUS, result.as_ref().map_or_else(|status| status.code, |_| 0).into());
    match result {
        Ok(message) => stream.send_data(frame(&message), false)?,
        Err(Status { message, .. }) => {
            let text = utf8_percent_encode(&message, NON_ALPHANUMERIC).to_string();
            trailers.insert(MESSAGE, text.try_into().expect("percent-encoded text is ASCII"));
        }
    }
    stream.send_trailers(trailers)
}

pub(crate) fn frame(message: &[u8]) -> Bytes {
    let mut bytes = BytesMut::with_capacity(PREFIX_BYTES + message.len());
    bytes.put_u8(0);
    bytes.put_u32(message.len().try_into().unwrap_or(u32::MAX));
    bytes.put_slice(message);
    bytes.freeze()
}

/// The message in a body that must have exactly one.
pub(crate) fn unframe(mut body: Bytes) -> Result<Bytes, PluginError> {
    match (body.try_get_u8(), body.try_get_u32()) {
        (Ok(0), Ok(length)) if Ok(length) == u32::try_from(body.len()) => Ok(body),
        _ => Err(INVALID),
    }
}

/// Removes the first message from a stream's buffer, if it is complete.
pub(crate) fn next_message(buffer: &mut BytesMut) -> Option<Bytes> {
    let length = usize::try_from(buffer.get(1..PREFIX_BYTES)?.get_u32()).ok()? + PREFIX_BYTES;
    (buffer.len() >= length).then(|| buffer.split_to(length).freeze().slice(PREFIX_BYTES..))
}

pub(crate) fn decode<M: Message + Default>(message: Bytes) -> Result<M, PluginError> {
    M::decode(message).map_err(|_| INVALID)
}

fn check_status(headers: &HeaderMap) -> Result<(), PluginError> {
    match headers.get(STATUS).and_then(|code| code.to_str().ok()?.parse().ok()).ok_or(INVALID)? {
        0 => Ok(()),
        code => {
            let text = headers.get(MESSAGE).map(HeaderValue::as_bytes).unwrap_or_default();
            let message = percent_decode(text).decode_utf8_lossy().into_owned();
            Err(PluginError::Status(Status { code, message }))
        }
    }
}

/// The flow-control window of a stream. That of a connection is four times as large.
pub(crate) const WINDOW_BYTES: u32 = 1 << 20;
pub(crate) const HEADER_BYTES_MAX: u32 = 64 << 10;
const MESSAGE_BYTES_MAX: usize = 32 << 20;
const PREFIX_BYTES: usize = 5;

const MEDIA_TYPE: &str = "application/grpc";
const STATUS: &str = "grpc-status";
const MESSAGE: &str = "grpc-message";
const INVALID: PluginError = PluginError::Protocol("an invalid message");
