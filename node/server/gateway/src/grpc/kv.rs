//! The `Kv` service: a typed API for the KV version 2 engine.

use bytes::{BufMut, Bytes, BytesMut};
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
use super::context::{CoreCall, parse_data, split};
use crate::config::JsonLimits;
use crate::core::Operation;
use crate::error::ApiError;
use crate::json;

#[async_trait]
impl Kv for Handlers {
    async fn put(&self, request: Request<KvPutRequest>) -> Result<Response<KvPutResponse>, Status> {
        let (context, message) = split(request)?;
        let mut call = secret_call(Operation::Write, &message.mount, "data", &message.path)?
            .with_body(put_body(&message, &self.dispatcher.json)?);
        call.request_id = message.request_id;
        let reply = self.call(context, call).await?;
        let data: Version = reply.parse()?;
        Ok(Response::new(KvPutResponse {
            version: data.version,
            created_time: data.created_time,
            revision: reply.response.revision,
        }))
    }

    async fn get(&self, request: Request<KvGetRequest>) -> Result<Response<KvGetResponse>, Status> {
        let (context, message) = split(request)?;
        let mut call = secret_call(Operation::Read, &message.mount, "data", &message.path)?;
        if message.version > 0 {
            call.query.insert("version".into(), message.version.to_string());
        }
        call.read_level = message.read_level;
        let response = match self.call(context, call).await {
            Ok(reply) => get_response(reply.response.data.as_ref(), reply.response.revision),
            // A deleted version is not an error here: the response carries its metadata.
            Err(error) if is_deleted_version(&error) => get_response(error.data.as_ref(), 0),
            Err(error) => Err(error),
        };
        Ok(Response::new(response?))
    }

    async fn list(
        &self,
        request: Request<KvListRequest>,
    ) -> Result<Response<KvListResponse>, Status> {
        let (context, message) = split(request)?;
        let mut call = list_call(&message.mount, &message.path)?;
        if !message.after.is_empty() {
            call.query.insert("after".into(), message.after);
        }
        if message.limit == u64::MAX {
            call.query.insert("limit".into(), "max".into());
        } else if message.limit > 0 {
            call.query.insert("limit".into(), message.limit.to_string());
        }
        let reply = self.call(context, call).await?;
        let data: Keys = reply.parse()?;
        let revision = reply.response.revision;
        Ok(Response::new(KvListResponse { keys: data.keys, revision }))
    }

    async fn delete(
        &self,
        request: Request<KvDeleteRequest>,
    ) -> Result<Response<KvDeleteResponse>, Status> {
        let (context, message) = split(request)?;
        let mut call = if message.versions.is_empty() {
            secret_call(Operation::Delete, &message.mount, "data", &message.path)?
        } else {
            // Formatted directly: a `Value` would use many times the message's size, and the caller
            // is not authenticated yet.
            let body = format!(r#"{{"versions":{:?}}}"#, message.versions);
            secret_call(Operation::Write, &message.mount, "delete", &message.path)?.with_body(body)
        };
        call.request_id = message.request_id;
        let reply = self.call(context, call).await?;
        Ok(Response::new(KvDeleteResponse { revision: reply.response.revision }))
    }
}

/// A call for a secret's HTTP path. The mount's trailing slash is optional.
fn secret_call(
    operation: Operation,
    mount: &str,
    kind: &str,
    path: &str,
) -> Result<CoreCall, ApiError> {
    let mount = mount_name(mount)?;
    if path.is_empty() {
        return Err(ApiError::invalid("'path' is required"));
    }
    Ok(mount_call(operation, mount, format!("{mount}/{kind}/{path}")))
}

/// A LIST of a directory's HTTP path. The empty path is the mount's root.
fn list_call(mount: &str, path: &str) -> Result<CoreCall, ApiError> {
    let mount = mount_name(mount)?;
    let slash = if path.is_empty() || path.ends_with('/') { "" } else { "/" };
    Ok(mount_call(Operation::List, mount, format!("{mount}/metadata/{path}{slash}")))
}

/// Sets `kv_mount`, because another engine would treat `data/` as part of the secret's name. The
/// core checks the engine type in the request's own transaction.
fn mount_call(operation: Operation, mount: &str, path: String) -> CoreCall {
    CoreCall { kv_mount: format!("{mount}/"), ..CoreCall::new(operation, path) }
}

fn mount_name(mount: &str) -> Result<&str, ApiError> {
    let name = mount.strip_suffix('/').unwrap_or(mount);
    if name.is_empty() {
        return Err(ApiError::invalid("'mount' is required"));
    }
    Ok(name)
}

/// Builds the body of the equivalent HTTP request around the caller's data.
fn put_body(message: &KvPutRequest, limits: &JsonLimits) -> Result<Bytes, ApiError> {
    // Validate the data on its own, so that it cannot inject fields into the enclosing object.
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

/// A 404 with data is about a deleted version, unless it has a message: then it is a path hint.
fn is_deleted_version(error: &ApiError) -> bool {
    error.code == ErrorCode::NotFound && error.message.is_empty() && error.data.is_some()
}

fn get_response(data: Option<&Bytes>, revision: u64) -> Result<KvGetResponse, ApiError> {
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
