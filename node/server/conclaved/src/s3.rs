//! Keeps scheduled backups in S3.
//!
//! The signature of each upload covers the SHA-256 of its body, which S3 checks before it stores
//! anything. A large backup is uploaded in parts, so that it is never held in memory.
//!
//! `aws-sigv4` signs the requests and `quick-xml` parses the responses. An S3 library would not
//! serve: `rusty-s3` only presigns URLs, which leaves the body unsigned, and `object_store` would
//! need adapters for our network, credentials and clock.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read as _;
use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use bytes::Bytes;
use conclave_cloud::{Cloud, aws, escape};
use conclave_mount::Network;
use conclave_ports::Ports;
use conclave_runtime::backup::BackupStore;
use conclave_runtime::config::S3Location;
use futures::future::BoxFuture;
use http::request::Builder;
use http::{Method, Request, Response};
use serde::Deserialize;

/// A store that takes its credentials from the node's environment.
pub(crate) fn open(
    location: &S3Location,
    network: Arc<dyn Network>,
    ports: Ports,
) -> Box<dyn BackupStore> {
    let cloud = Cloud::new(network, ports);
    let service = aws::Service::new(&cloud, "s3", &location.region, &location.endpoint);
    let identity = aws::Identity::new(aws::Source::Ambient).in_region(&service.region);
    Box::new(S3Store { location: location.clone(), cloud, service, identity })
}

struct S3Store {
    location: S3Location,
    cloud: Cloud,
    service: aws::Service,
    identity: aws::Identity,
}

impl BackupStore for S3Store {
    fn put<'a>(&'a self, name: &'a str, file: &'a Path) -> BoxFuture<'a, anyhow::Result<String>> {
        Box::pin(async move {
            let (file, url) = (File::open(file)?, self.object_url(name));
            if file.metadata()?.len() <= PART_BYTES_MIN {
                self.send(self.create(Method::PUT, &url), read(&file, PART_BYTES_MIN)?).await?;
            } else {
                self.put_multipart(&url, &file).await?;
            }
            Ok(format!("s3://{}/{}{name}", self.location.bucket, self.location.prefix))
        })
    }

    fn list<'a>(&'a self, prefix: &'a str) -> BoxFuture<'a, anyhow::Result<BTreeMap<String, u64>>> {
        Box::pin(async move {
            let (directory, mut sizes) = (&self.location.prefix, BTreeMap::new());
            let prefix = format!("{directory}{prefix}");
            let first = format!("{}?list-type=2&prefix={}", self.bucket_url(), escape(&prefix));
            let mut url = first.clone();
            for _ in 0..PAGES_MAX {
                let response = self.send(Request::get(url), Bytes::new()).await?;
                let page: Listing = aws::parse_xml(response.body())?;
                sizes.extend(page.contents.iter().filter_map(|object| {
                    Some((object.key.strip_prefix(directory)?.to_owned(), object.size))
                }));
                match page.next_continuation_token.filter(|token| !token.is_empty()) {
                    Some(token) => url = format!("{first}&continuation-token={}", escape(&token)),
                    None => return Ok(sizes),
                }
            }
            anyhow::bail!("the listing has more than {PAGES_MAX} pages")
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, anyhow::Result<()>> {
        let request = Request::delete(self.object_url(name));
        Box::pin(async move { self.send(request, Bytes::new()).await.map(drop) })
    }
}

impl S3Store {
    async fn put_multipart(&self, url: &str, file: &File) -> anyhow::Result<()> {
        let create = self.create(Method::POST, &format!("{url}?uploads="));
        let upload: Upload = aws::parse_xml(self.send(create, Bytes::new()).await?.body())?;
        let url = format!("{url}?uploadId={}", escape(&upload.upload_id));
        let outcome = self.put_parts(&url, file).await;
        if outcome.is_err() {
            // Frees the parts if S3 is reachable. The first error is the one to report.
            let _ = self.send(Request::delete(url), Bytes::new()).await;
        }
        outcome
    }

    async fn put_parts(&self, upload_url: &str, file: &File) -> anyhow::Result<()> {
        let size = file.metadata()?.len();
        let part_bytes = size.div_ceil(PARTS_MAX).max(PART_BYTES_MIN);
        let mut parts = String::new();
        for number in 1..=size.div_ceil(part_bytes) {
            let request = Request::put(format!("{upload_url}&partNumber={number}"));
            let response = self.send(request, read(file, part_bytes)?).await?;
            let tag = response.headers().get("etag").context("S3 returned no ETag")?.to_str()?;
            let tag = tag.replace('&', "&amp;").replace('<', "&lt;");
            parts += &format!("<Part><PartNumber>{number}</PartNumber><ETag>{tag}</ETag></Part>");
        }
        let body = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
        let request = Request::post(upload_url).header("content-type", "application/xml");
        let completion: Completion = aws::parse_xml(self.send(request, body.into()).await?.body())?;
        completion.code.map_or(Ok(()), |code| anyhow::bail!("S3 failed to join the parts: {code}"))
    }

    /// A request that creates an object.
    fn create(&self, method: Method, url: &str) -> Builder {
        let request = Request::builder().method(method).uri(url);
        match self.location.kms_key.as_str() {
            "" => request,
            key => request
                .header("x-amz-server-side-encryption", "aws:kms")
                .header("x-amz-server-side-encryption-aws-kms-key-id", key),
        }
    }

    async fn send(&self, request: Builder, body: Bytes) -> anyhow::Result<Response<Bytes>> {
        let credentials = self.identity.credentials(&self.cloud).await?;
        Ok(self.service.send(&credentials, request.body(body)?).await?)
    }

    /// Path-style URLs work with every bucket name, and with compatible services.
    fn bucket_url(&self) -> String {
        format!("{}/{}", self.service.endpoint, self.location.bucket)
    }

    fn object_url(&self, name: &str) -> String {
        let key = format!("{}{name}", self.location.prefix);
        key.split('/').fold(self.bucket_url(), |url, segment| format!("{url}/{}", escape(segment)))
    }
}

/// Reads up to `bytes_max` bytes from the file's current position.
fn read(file: &File, bytes_max: u64) -> std::io::Result<Bytes> {
    let mut bytes = Vec::new();
    tokio::task::block_in_place(|| file.take(bytes_max).read_to_end(&mut bytes))?;
    Ok(bytes.into())
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Listing {
    #[serde(default)]
    contents: Vec<Object>,
    next_continuation_token: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Object {
    key: String,
    size: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Upload {
    upload_id: String,
}

/// S3 can report that an upload failed in a response with status 200.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Completion {
    code: Option<String>,
}

/// S3's limits for multipart uploads.
const PART_BYTES_MIN: u64 = 5 << 20;
const PARTS_MAX: u64 = 10_000;
const PAGES_MAX: usize = 1000;
