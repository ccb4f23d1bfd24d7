//! `Kv`: key-value secrets, version 2, typed.

use bytes::{BufMut, Bytes, BytesMut};
use conclave_core::Operation;
use conclave_proto::ErrorCode;
use conclave_proto::v1::kv_server::Kv;
use conclave_proto::v1::{
    KvDeleteRequest, KvDeleteResponse, KvGetRequest, KvGetResponse, KvListRequest, KvListResponse,
    KvPutRequest, KvPutResponse,
};
use serde::Deserialize;
use serde_json::value::RawValue;
use tonic::{Request, Response, Status, async_trait};

use super::Handlers;
use super::context::{Ask, open, parse_data};
use crate::config::JsonLimits;
use crate::error::Refusal;
use crate::json;

#[async_trait]
impl Kv for Handlers {
    async fn put(&self, request: Request<KvPutRequest>) -> Result<Response<KvPutResponse>, Status> {
        let (context, message) = open(request)?;
        let mut ask = of_secret(Operation::Write, &message.mount, "data", &message.path)?
            .with_body(put_body(&message, &self.caller.json)?);
        ask.request_id = message.request_id;
        let answered = self.call(context, ask).await?;
        let data: Version = answered.parse()?;
        Ok(Response::new(KvPutResponse {
            version: data.version,
            created_time: data.created_time,
            revision: answered.response.revision,
        }))
    }

    async fn get(&self, request: Request<KvGetRequest>) -> Result<Response<KvGetResponse>, Status> {
        let (context, message) = open(request)?;
        let mut ask = of_secret(Operation::Read, &message.mount, "data", &message.path)?;
        if message.version > 0 {
            ask.query.insert("version".into(), message.version.to_string());
        }
        ask.read_level = message.read_level;
        let answer = match self.call(context, ask).await {
            Ok(answered) => {
                get_response(answered.response.data.as_ref(), answered.response.revision)
            }
            // A deleted version is an answer here: its metadata says what became of it.
            Err(refusal) if is_deleted_version(&refusal) => get_response(refusal.data.as_ref(), 0),
            Err(refusal) => Err(refusal),
        };
        Ok(Response::new(answer?))
    }

    async fn list(
        &self,
        request: Request<KvListRequest>,
    ) -> Result<Response<KvListResponse>, Status> {
        let (context, message) = open(request)?;
        let mut ask = of_directory(&message.mount, &message.path)?;
        if !message.after.is_empty() {
            ask.query.insert("after".into(), message.after);
        }
        if message.limit == u64::MAX {
            ask.query.insert("limit".into(), "max".into());
        } else if message.limit > 0 {
            ask.query.insert("limit".into(), message.limit.to_string());
        }
        let answered = self.call(context, ask).await?;
        let data: Keys = answered.parse()?;
        let revision = answered.response.revision;
        Ok(Response::new(KvListResponse { keys: data.keys, revision }))
    }

    async fn delete(
        &self,
        request: Request<KvDeleteRequest>,
    ) -> Result<Response<KvDeleteResponse>, Status> {
        let (context, message) = open(request)?;
        let mut ask = if message.versions.is_empty() {
            of_secret(Operation::Delete, &message.mount, "data", &message.path)?
        } else {
            // As text: a `Value` of them would take many times the message, before any token is asked for.
            let body = format!(r#"{{"versions":{:?}}}"#, message.versions);
            of_secret(Operation::Write, &message.mount, "delete", &message.path)?.with_body(body)
        };
        ask.request_id = message.request_id;
        let answered = self.call(context, ask).await?;
        Ok(Response::new(KvDeleteResponse { revision: answered.response.revision }))
    }
}

/// Asks at the HTTP path of a secret. A mount may be named with or without its trailing slash.
fn of_secret(operation: Operation, mount: &str, kind: &str, path: &str) -> Result<Ask, Refusal> {
    let mount = mount_name(mount)?;
    if path.is_empty() {
        return Err(Refusal::invalid("'path' is required"));
    }
    Ok(at_mount(operation, mount, format!("{mount}/{kind}/{path}")))
}

/// Lists at the HTTP path of a directory; the empty path is the mount's root.
fn of_directory(mount: &str, path: &str) -> Result<Ask, Refusal> {
    let mount = mount_name(mount)?;
    let slash = if path.is_empty() || path.ends_with('/') { "" } else { "/" };
    Ok(at_mount(Operation::List, mount, format!("{mount}/metadata/{path}{slash}")))
}

/// Any other engine would take `data/` for a part of the name. The core looks, in the request's own view.
fn at_mount(operation: Operation, mount: &str, path: String) -> Ask {
    Ask { kv_mount: format!("{mount}/"), ..Ask::new(operation, path) }
}

fn mount_name(mount: &str) -> Result<&str, Refusal> {
    let name = mount.strip_suffix('/').unwrap_or(mount);
    if name.is_empty() {
        return Err(Refusal::invalid("'mount' is required"));
    }
    Ok(name)
}

/// The body that HTTP would carry, with the caller's data spliced in.
fn put_body(message: &KvPutRequest, limits: &JsonLimits) -> Result<Bytes, Refusal> {
    // Checked alone first: data that is no whole object must not reach into what is around it.
    json::check_object(&message.data, limits)?;
    let data: &[u8] = if message.data.trim_ascii().is_empty() { b"{}" } else { &message.data };
    let mut body = BytesMut::with_capacity(data.len() + 64);
    body.put_slice(b"{");
    if let Some(cas) = message.cas {
        body.put_slice(format!("\"options\":{{\"cas\":{cas}}},").as_bytes());
    }
    body.put_slice(b"\"data\":");
    body.put_slice(data);
    body.put_slice(b"}");
    Ok(body.freeze())
}

/// A 404 with data and a message is about the path, one without a message about the version.
fn is_deleted_version(refusal: &Refusal) -> bool {
    refusal.code == ErrorCode::NotFound && refusal.message.is_empty() && refusal.data.is_some()
}

fn get_response(data: Option<&Bytes>, revision: u64) -> Result<KvGetResponse, Refusal> {
    let secret: Secret<'_> = parse_data(data)?;
    Ok(KvGetResponse {
        data: secret
            .data
            .filter(|data| data.get() != "null")
            .map(|data| Bytes::copy_from_slice(data.get().as_bytes()))
            .unwrap_or_default(),
        version: secret.metadata.version,
        created_time: secret.metadata.created_time,
        deletion_time: secret.metadata.deletion_time,
        destroyed: secret.metadata.destroyed,
        revision,
    })
}

#[derive(Deserialize)]
struct Secret<'a> {
    #[serde(borrow)]
    data: Option<&'a RawValue>,
    metadata: Version,
}

#[derive(Deserialize)]
struct Version {
    version: u64,
    created_time: String,
    #[serde(default)]
    deletion_time: String,
    #[serde(default)]
    destroyed: bool,
}

#[derive(Deserialize)]
struct Keys {
    keys: Vec<String>,
}
