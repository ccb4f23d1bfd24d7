//! The `Logical`, `Kv` and `Session` services.

use bytes::Bytes;
use conclave_proto::v1::kv_server::Kv;
use conclave_proto::v1::logical_server::Logical;
use conclave_proto::v1::session_server::Session;
use conclave_proto::v1::{self, LogicalRequest, LogicalResponse, Operation};
use conclave_proto::{ErrorCode, Reason};
use http::Method;
use serde_json::json;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status, async_trait};

use super::reply::{Object, number, text, texts, value};
use super::{Call, Rest, invalid};

pub(super) type Reply<T> = Result<Response<T>, Status>;

#[async_trait]
impl Logical for Rest {
    async fn call(&self, request: Request<LogicalRequest>) -> Reply<LogicalResponse> {
        let (metadata, _, mut message) = request.into_parts();
        // Some proxies reject the methods LIST and SCAN.
        let (method, flag) = match message.operation() {
            Operation::Read | Operation::Unspecified => (Method::GET, None),
            Operation::List => (Method::GET, Some("list")),
            Operation::Scan => (Method::GET, Some("scan")),
            Operation::Write => (Method::PUT, None),
            Operation::Patch => (Method::PATCH, None),
            Operation::Delete => (Method::DELETE, None),
        };
        message.query.extend(flag.map(|flag| (flag.into(), "true".into())));
        if message.path == "sys/metrics" {
            // As over gRPC.
            message.query.entry("format".into()).or_insert_with(|| "prometheus".into());
        }
        let needs_body = method == Method::PUT || method == Method::PATCH;
        let mut call = Call { query: message.query, ..Call::new(method, message.path, metadata) };
        if !message.body.is_empty() {
            call = call.with_body(message.body);
        } else if needs_body {
            call = call.with_body(Bytes::from_static(b"{}"));
        }
        let call = call.with_tag(message.request_id)?.with_read_level(message.read_level)?;
        self.json(call).await.map(Response::new)
    }
}

#[async_trait]
impl Kv for Rest {
    async fn put(&self, request: Request<v1::KvPutRequest>) -> Reply<v1::KvPutResponse> {
        let (metadata, _, message) = request.into_parts();
        let data = if message.data.trim_ascii().is_empty() { &b"{}"[..] } else { &message.data };
        // Checked on its own, so that it cannot add members to the object around it.
        Object::parse(data).ok_or_else(|| invalid("the secret's data must be a JSON object"))?;
        let options = message.cas.map(|cas| format!(r#""options":{{"cas":{cas}}},"#));
        let body =
            [b"{", options.unwrap_or_default().as_bytes(), br#""data":"#, data, b"}"].concat();
        let call = kv(Method::PUT, &message.mount, "data", &message.path, metadata)?;
        let reply = self.json(call.with_body(body.into()).with_tag(message.request_id)?).await?;
        let written = value(&reply.data);
        Ok(Response::new(v1::KvPutResponse {
            version: number(&written["version"]),
            created_time: text(&written["created_time"]),
            revision: reply.revision,
        }))
    }

    async fn get(&self, request: Request<v1::KvGetRequest>) -> Reply<v1::KvGetResponse> {
        let (metadata, _, message) = request.into_parts();
        let mut call = kv(Method::GET, &message.mount, "data", &message.path, metadata)?;
        if message.version > 0 {
            call.query.insert("version".into(), message.version.to_string());
        }
        let (body, revision) = match self.json(call.with_read_level(message.read_level)?).await {
            Ok(reply) => (reply.data, reply.revision),
            Err(status) => (deleted_version(&status).ok_or(status)?, 0),
        };
        let secret =
            Object::parse(&body).ok_or_else(|| Status::unknown("the response has no data"))?;
        let version = secret.value("metadata");
        Ok(Response::new(v1::KvGetResponse {
            data: secret.raw("data"),
            version: number(&version["version"]),
            created_time: text(&version["created_time"]),
            deletion_time: text(&version["deletion_time"]),
            destroyed: version["destroyed"] == true,
            revision,
        }))
    }

    async fn list(&self, request: Request<v1::KvListRequest>) -> Reply<v1::KvListResponse> {
        let (metadata, _, message) = request.into_parts();
        let mut call = kv(Method::GET, &message.mount, "metadata", &message.path, metadata)?;
        if !call.path.ends_with('/') {
            call.path.push('/');
        }
        let limit = match message.limit {
            0 => String::new(),
            u64::MAX => "max".into(),
            limit => limit.to_string(),
        };
        let query = [("list", "true".into()), ("after", message.after), ("limit", limit)];
        let query = query.into_iter().filter(|(_, value)| !value.is_empty());
        call.query.extend(query.map(|(name, value)| (name.to_owned(), value)));
        let reply = self.json(call).await?;
        let keys = texts(&value(&reply.data)["keys"]);
        Ok(Response::new(v1::KvListResponse { keys, revision: reply.revision }))
    }

    async fn delete(&self, request: Request<v1::KvDeleteRequest>) -> Reply<v1::KvDeleteResponse> {
        let (metadata, _, message) = request.into_parts();
        let call = if message.versions.is_empty() {
            kv(Method::DELETE, &message.mount, "data", &message.path, metadata)?
        } else {
            let body = json!({"versions": message.versions}).to_string();
            kv(Method::PUT, &message.mount, "delete", &message.path, metadata)?
                .with_body(body.into())
        };
        let reply = self.json(call.with_tag(message.request_id)?).await?;
        Ok(Response::new(v1::KvDeleteResponse { revision: reply.revision }))
    }
}

#[async_trait]
impl Session for Rest {
    async fn open(
        &self,
        request: Request<v1::SessionOpenRequest>,
    ) -> Reply<v1::SessionOpenResponse> {
        let (metadata, _, message) = request.into_parts();
        let call = Call::put("sys/sessions/open", metadata, &json!({"ttl_ms": message.ttl_ms}));
        let opened = value(&self.json(call).await?.data);
        let session = hex::decode(text(&opened["session"])).unwrap_or_default().into();
        Ok(Response::new(v1::SessionOpenResponse { session, ttl_ms: number(&opened["ttl_ms"]) }))
    }

    async fn close(
        &self,
        request: Request<v1::SessionCloseRequest>,
    ) -> Reply<v1::SessionCloseResponse> {
        let (metadata, _, message) = request.into_parts();
        let body = json!({"session": hex::encode(message.session)});
        self.json(Call::put("sys/sessions/close", metadata, &body)).await?;
        Ok(Response::new(v1::SessionCloseResponse {}))
    }
}

/// The header makes the node check that `mount` is a KV version 2 engine.
fn kv(
    method: Method,
    mount: &str,
    kind: &str,
    path: &str,
    metadata: MetadataMap,
) -> Result<Call, Status> {
    let mount = format!("{}/", mount.strip_suffix('/').unwrap_or(mount));
    Call::new(method, format!("{mount}{kind}/{path}"), metadata)
        .with_header("x-conclave-kv-mount", &hex::encode(mount))
}

/// The body of the 404 for a deleted version, which has its metadata.
fn deleted_version(status: &Status) -> Option<Bytes> {
    let data = status.metadata().get_bin(ErrorCode::DATA_KEY)?.to_bytes().ok()?;
    let reason = Reason::from_wire(ErrorCode::of(status)?.to_engine(), status.message());
    (reason == Some(Reason::MissingObject)).then_some(data)
}
