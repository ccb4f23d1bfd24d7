//! Uploads, reads, lists and deletes backups. A transfer holds one part in memory at a time.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read as _;
use std::net::IpAddr;
use std::panic::AssertUnwindSafe;
use std::path::Path;

use anyhow::{Context, anyhow, bail, ensure};
use bytes::Bytes;
use conclave_backup::BackupStore;
use conclave_cloud::{Error, escape};
use futures::future::{BoxFuture, FutureExt};
use http::header::RANGE;
use http::{Request, Uri};
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::multipart::MultipartStore;
use object_store::path::Path as Key;
use object_store::{MultipartId, ObjectStore, PutOptions, PutPayload};
use ring::digest;

use crate::connection::{Connection, REQUEST_TIME_MAX};

/// The library's client of one service. Each method that we use sends at most one request.
pub(crate) trait Api: ObjectStore + MultipartStore + PaginatedListStore {}

impl<T: ObjectStore + MultipartStore + PaginatedListStore> Api for T {}

/// The objects below a prefix.
pub struct Store {
    api: Box<dyn Api>,
    /// Sends the requests.
    pub connection: Connection,
    /// The bucket's URL in the form that the provider's tools accept.
    display_url: String,
    prefix: String,
    /// The size of a part of an upload, unless the file is too large for that.
    pub part_bytes_min: u64,
}

impl Store {
    pub(crate) fn new(
        api: impl Api,
        connection: Connection,
        display_url: String,
        prefix: &str,
    ) -> Self {
        let (api, prefix) = (Box::new(api), prefix.to_owned());
        Self { api, connection, display_url, prefix, part_bytes_min: PART_BYTES_MIN }
    }

    async fn put(&self, name: &str, path: &Path, in_parts: bool) -> anyhow::Result<String> {
        let key = self.key(name)?;
        let file = File::open(path)?;
        let size = file.metadata()?.len();
        match self.upload(&key, &file, size, in_parts).await {
            Err(error) if !self.is_stored_despite(&error, name, size).await => Err(error),
            _ => Ok(format!("{}/{key}", self.display_url)),
        }
    }

    fn key(&self, name: &str) -> anyhow::Result<Key> {
        Key::parse(format!("{}{name}", self.prefix))
            .ok()
            .context("path_prefix must not have a `..` segment or a control character")
    }

    /// If the last response was lost, the retry finds the upload finished or the object locked.
    async fn is_stored_despite(&self, error: &anyhow::Error, name: &str, size: u64) -> bool {
        let is_conflict = |error: &Error| {
            matches!(error.status, 403 | 404 | 409) || error.code == "InvalidBlockList"
        };
        // The library omits an Azure blob whose name equals the prefix.
        let prefix = name.strip_suffix(|_: char| true).unwrap_or_default();
        error.downcast_ref().is_some_and(is_conflict)
            && self.list(prefix).await.is_ok_and(|sizes| sizes.get(name) == Some(&size))
    }

    async fn upload(
        &self,
        key: &Key,
        file: &File,
        size: u64,
        in_parts: bool,
    ) -> anyhow::Result<()> {
        let Self { api, connection, .. } = self;
        if size <= self.part_bytes_min && !in_parts {
            let data = read(file, size)?;
            connection.retry(|| api.put_opts(key, data.clone(), PutOptions::default())).await?;
            return Ok(());
        }
        let id = connection.retry(|| api.create_multipart(key)).await?;
        let outcome = self.upload_parts(key, &id, file, size).await;
        if outcome.is_err() {
            // Frees the parts if the service is reachable. The first error is the one to report.
            let _ = api.abort_multipart(key, &id).await;
        }
        outcome
    }

    async fn upload_parts(
        &self,
        key: &Key,
        id: &MultipartId,
        file: &File,
        size: u64,
    ) -> anyhow::Result<()> {
        let Self { api, connection, .. } = self;
        let part_bytes = size.div_ceil(PARTS_MAX).max(self.part_bytes_min);
        let mut parts = Vec::new();
        for _ in 0..size.div_ceil(part_bytes) {
            let data = read(file, part_bytes)?;
            let part =
                connection.retry(|| api.put_part(key, id, parts.len(), data.clone())).await?;
            ensure!(part.content_id.len() <= ETAG_BYTES_MAX, "a part's ETag is too long");
            parts.push(part);
        }
        connection.retry(|| api.complete_multipart(key, id, parts.clone())).await?;
        Ok(())
    }

    async fn list(&self, prefix: &str) -> anyhow::Result<BTreeMap<String, u64>> {
        let listing = self.connection.ports.within(REQUEST_TIME_MAX, self.list_pages(prefix));
        listing.await.map_err(|_| anyhow!("the listing timed out"))?
    }

    async fn list_pages(&self, prefix: &str) -> anyhow::Result<BTreeMap<String, u64>> {
        let prefix = format!("{}{prefix}", self.prefix);
        let (mut sizes, mut bytes) = (BTreeMap::new(), 0);
        let mut options = PaginatedListOptions::default();
        for _ in 0..PAGES_MAX {
            let request = || self.api.list_paginated(Some(&prefix), options.clone());
            let page = self.connection.retry(request).await?;
            for object in page.result.objects {
                if let Some(name) = object.location.as_ref().strip_prefix(&self.prefix) {
                    bytes += name.len() + ENTRY_BYTES;
                    sizes.insert(name.to_owned(), object.size);
                }
            }
            ensure!(
                bytes <= LISTING_BYTES_MAX,
                "the listing exceeds {} MiB",
                LISTING_BYTES_MAX >> 20
            );
            options.page_token = page.page_token.filter(|token| !token.is_empty());
            if options.page_token.is_none() {
                return Ok(sizes);
            }
        }
        bail!("the listing has more than {PAGES_MAX} pages")
    }

    /// Every service accepts a plain `DELETE`. The library would use Azure's batch API, which not
    /// every kind of account has.
    async fn delete(&self, name: &str) -> anyhow::Result<()> {
        let connection = &self.connection;
        let request = Request::delete(self.url(name)).body(Bytes::new())?;
        let deleted = connection.retry(|| connection.send(request.clone())).await;
        Ok(deleted.map(drop).or_else(Error::ignore_not_found)?)
    }

    /// Downloads an object in ranges, each of which is retried by itself, and returns its SHA-256.
    async fn read_checksum(&self, name: &str, size: u64) -> anyhow::Result<[u8; 32]> {
        let (connection, mut hash) = (&self.connection, digest::Context::new(&digest::SHA256));
        let range_bytes = self.part_bytes_min.min(RANGE_BYTES_MAX);
        for start in (0..size).step_by(range_bytes as usize) {
            let end = size.min(start + range_bytes);
            let range = format!("bytes={start}-{}", end - 1);
            let request = Request::get(self.url(name)).header(RANGE, range).body(Bytes::new())?;
            let body = connection.retry(|| connection.send(request.clone())).await?.into_body();
            ensure!(body.len() as u64 == end - start, "the service did not return the range");
            hash.update(&body);
        }
        Ok(hash.finish().as_ref().try_into()?)
    }

    fn url(&self, name: &str) -> String {
        let segments: Vec<_> = format!("{}{name}", self.prefix).split('/').map(escape).collect();
        format!("{}/{}", self.connection.url, segments.join("/"))
    }

    /// Whether the endpoint is not a loopback address or name.
    fn is_off_machine(&self) -> bool {
        let url = self.connection.url.parse::<Uri>().unwrap_or_default();
        let host = url.host().unwrap_or("localhost").trim_matches(['[', ']', '.']);
        match host.parse::<IpAddr>().map(|ip| ip.to_canonical()) {
            Ok(ip) => !ip.is_loopback() && !ip.is_unspecified(),
            Err(_) => {
                !host.rsplit('.').next().is_some_and(|it| it.eq_ignore_ascii_case("localhost"))
            }
        }
    }
}

/// Reads up to `bytes_max` bytes from the file's current position.
fn read(file: &File, bytes_max: u64) -> std::io::Result<PutPayload> {
    let mut bytes = Vec::new();
    tokio::task::block_in_place(|| file.take(bytes_max).read_to_end(&mut bytes))?;
    Ok(bytes.into())
}

/// Turns invalid settings and the library's panics into errors of an operation. A panic in the
/// scheduler's task would stop the node.
pub fn guarded(store: anyhow::Result<Store>) -> Box<dyn BackupStore> {
    Box::new(Guarded(store))
}

struct Guarded(anyhow::Result<Store>);

impl Guarded {
    fn run<'a, T, F>(
        &'a self,
        operation: impl FnOnce(&'a Store) -> F,
    ) -> BoxFuture<'a, anyhow::Result<T>>
    where
        F: Future<Output = anyhow::Result<T>> + Send + 'a,
    {
        let work = self.0.as_ref().map(operation).map_err(|error| anyhow!("{error:#}"));
        Box::pin(async move {
            let ended = AssertUnwindSafe(work?).catch_unwind().await;
            ended.unwrap_or_else(|_| Err(anyhow!("the storage client panicked")))
        })
    }
}

impl BackupStore for Guarded {
    fn check(&self) -> anyhow::Result<()> {
        let store = self.0.as_ref().map_err(|error| anyhow!("{error:#}"))?;
        store.key("").map(drop)
    }

    fn put<'a>(&'a self, name: &'a str, file: &'a Path) -> BoxFuture<'a, anyhow::Result<String>> {
        self.run(|store| store.put(name, file, false))
    }

    fn put_in_parts<'a>(
        &'a self,
        name: &'a str,
        file: &'a Path,
    ) -> Option<BoxFuture<'a, anyhow::Result<String>>> {
        let is_s3 = self.0.as_ref().is_ok_and(|store| store.connection.is_s3());
        is_s3.then(|| self.run(|store| store.put(name, file, true)))
    }

    fn read_checksum<'a>(
        &'a self,
        name: &'a str,
        size_bytes: u64,
    ) -> BoxFuture<'a, anyhow::Result<[u8; 32]>> {
        self.run(move |store| store.read_checksum(name, size_bytes))
    }

    fn is_off_machine(&self) -> bool {
        self.0.as_ref().is_ok_and(Store::is_off_machine)
    }

    fn list<'a>(&'a self, prefix: &'a str) -> BoxFuture<'a, anyhow::Result<BTreeMap<String, u64>>> {
        self.run(|store| store.list(prefix))
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, anyhow::Result<()>> {
        self.run(|store| store.delete(name))
    }
}

/// The limits of S3 and Google Cloud for multipart uploads. Azure's are wider.
const PART_BYTES_MIN: u64 = 5 << 20;
const PARTS_MAX: u64 = 10_000;
/// Below the network's limit for a response.
const RANGE_BYTES_MAX: u64 = 2 << 20;
const ETAG_BYTES_MAX: usize = 1024;
const PAGES_MAX: usize = 1000;
/// Room for the largest `retain`.
const LISTING_BYTES_MAX: usize = 32 << 20;
/// The memory for one listed object, besides its name.
const ENTRY_BYTES: usize = 64;
