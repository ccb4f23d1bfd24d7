//! Events as Vault's subscribers expect them: one CloudEvents 1.0 document per WebSocket message.

use std::time::Duration;

use bytes::Bytes;
use conclave_ports::Ports;
use futures::future::BoxFuture;
use futures::{SinkExt, StreamExt, stream};
use http::header::UPGRADE;
use http::{Request, Response};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use serde_json::json;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::handshake::server::create_response_with_body;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};

use crate::core::{
    Error, ErrorCode, WatchBatch, WatchEvent, WatchStream, check_namespace, format_time,
};
use crate::error::ApiError;
use crate::gateway::{ResponseBody, full_body};

/// A valid request for a WebSocket.
pub(super) struct Handshake {
    response: Response<()>,
    upgrade: OnUpgrade,
    namespace: String,
}

impl Handshake {
    /// `None` if the request is not a WebSocket upgrade.
    pub(super) fn of<B>(
        request: &mut Request<B>,
        call: &crate::core::Request,
    ) -> Result<Option<Self>, ApiError> {
        let protocol = request.headers().get(UPGRADE);
        if !protocol.is_some_and(|name| name.as_bytes().eq_ignore_ascii_case(b"websocket")) {
            return Ok(None);
        }
        let json = call.query.get("json").map(|value| value.to_ascii_lowercase());
        if !matches!(json.as_deref(), Some("true" | "t" | "1")) {
            return Err(ApiError::invalid("protobuf events are not supported; add 'json=true'"));
        }
        let response = create_response_with_body(request, || ())
            .map_err(|error| ApiError::invalid(error.to_string()))?;
        let namespace = check_namespace(&call.namespace)?;
        Ok(Some(Self { response, upgrade: hyper::upgrade::on(request), namespace }))
    }

    /// Returns the upgrade response, and a future that then streams `batches` over the WebSocket.
    pub(super) fn accept(
        self,
        batches: WatchStream,
        source: String,
        ports: Ports,
    ) -> (Response<ResponseBody>, BoxFuture<'static, ()>) {
        let Self { response, upgrade, namespace } = self;
        let session = async move {
            if let Ok(connection) = upgrade.await {
                Session { namespace, source, ports }.run(connection, batches).await;
            }
        };
        (response.map(|()| full_body(Bytes::new())), Box::pin(session))
    }
}

struct Session {
    namespace: String,
    source: String,
    ports: Ports,
}

impl Session {
    async fn run(self, connection: Upgraded, mut batches: WatchStream) {
        let config = WebSocketConfig::default()
            .read_buffer_size(READ_BYTES_MAX)
            .max_frame_size(Some(READ_BYTES_MAX))
            .max_message_size(Some(READ_BYTES_MAX))
            .max_write_buffer_size(WRITE_BYTES_MAX);
        let mut socket =
            WebSocketStream::from_raw_socket(TokioIo::new(connection), Role::Server, Some(config))
                .await;
        loop {
            tokio::select! {
                biased;
                Some(batch) = batches.next() => {
                    let messages = self.messages(batch);
                    let closes = messages.last().is_some_and(Message::is_close);
                    let mut messages = stream::iter(messages).map(Ok);
                    let sent = self.ports.within(SEND_TIME_MAX, socket.send_all(&mut messages));
                    if !matches!(sent.await, Ok(Ok(()))) || closes {
                        break;
                    }
                }
                // Reading responds to pings and to a close frame.
                message = socket.next() => {
                    let Some(Ok(_)) = message else { return };
                }
            }
        }
        // Closing a socket with unread pongs could discard the close frame.
        let _ = self.ports.within(CLOSE_TIME_MAX, socket.count()).await;
    }

    fn messages(&self, batch: Result<WatchBatch, Error>) -> Vec<Message> {
        let (code, reason) = match &batch {
            Ok(batch) if batch.resync => {
                (CloseCode::Library(4000), "events were lost; read the secrets again")
            }
            Ok(batch) if batch.events.is_empty() => return vec![Message::Ping(Bytes::new())],
            Ok(batch) => {
                return batch.events.iter().map(|event| self.message(batch.epoch, event)).collect();
            }
            Err(error) if error.code == ErrorCode::PermissionDenied => {
                (CloseCode::Policy, &*error.message)
            }
            Err(error) => (CloseCode::Again, &*error.message),
        };
        let reason = reason[..reason.floor_char_boundary(REASON_BYTES_MAX)].into();
        vec![Message::Close(Some(CloseFrame { code, reason }))]
    }

    fn message(&self, epoch: u64, event: &WatchEvent) -> Message {
        let id = format!("{epoch}-{}-{}", event.revision, event.index);
        let mut metadata = json!({
            "path": event.api_path,
            "data_path": event.data_path,
            "operation": event.operation(),
            "modified": "true",
            "epoch": epoch.to_string(),
            "revision": event.revision.to_string(),
        });
        if event.version > 0 {
            metadata["current_version"] = event.version.to_string().into();
        }
        let document = json!({
            "id": id,
            "source": self.source,
            "specversion": "1.0",
            "type": "*",
            "datacontentype": "application/cloudevents", // Vault has this typo.
            "time": format_time(event.time_ms),
            "data": {
                "event": {"id": id, "metadata": metadata},
                "event_type": event.event_type,
                "namespace": self.namespace,
                "plugin_info": {
                    "mount_class": "secret",
                    "mount_accessor": event.mount_accessor,
                    "mount_path": event.mount_path,
                    "plugin": event.mount_type,
                },
            },
        });
        Message::text(format!("{document}\n"))
    }
}

/// Clients send only control frames.
const READ_BYTES_MAX: usize = 1 << 10;
const WRITE_BYTES_MAX: usize = 256 << 10;
/// RFC 6455, §5.5.
const REASON_BYTES_MAX: usize = 123;
const SEND_TIME_MAX: Duration = Duration::from_secs(60);
const CLOSE_TIME_MAX: Duration = Duration::from_secs(1);
