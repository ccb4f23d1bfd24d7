//! `detailed-metadata/*path`: lists secrets with their metadata, all at one revision.

use std::collections::BTreeMap;

use conclave_mount::{Context, EngineError, Response};
use serde::Serialize;

use super::metadata;
use super::record::SecretRecord;
use super::view::MetadataView;
use crate::listing;

/// The most secrets in one response. Each costs a row read.
const NAMES_MAX: usize = 1_000;
/// A response ends after the secret that takes it past this many versions.
const VERSIONS_MAX: usize = 20_000;

/// Lists like `metadata/`, and adds each secret's metadata as `key_info`. This needs no capability on
/// `metadata/`, but omits the secrets that are denied there.
pub(super) async fn list(mut cx: Context<'_>) -> Result<Response, EngineError> {
    let directory = cx.param("path");
    let page = cx.request.page.clone().at_most(NAMES_MAX);
    let rights = cx.request.caller.rights.as_deref();
    let is_allowed = |name: &str| {
        rights.is_none_or(|rights| !rights.is_denied(&format!("metadata/{directory}{name}")))
    };
    let mut names = metadata::names(cx.request, directory, &page, is_allowed, cx.storage())?;
    let (mut records, mut versions) = (BTreeMap::new(), 0);
    for (index, key) in names.keys.iter().enumerate() {
        if versions > VERSIONS_MAX {
            names.keys.truncate(index);
            names.more = true;
            break;
        }
        if key.ends_with('/') {
            continue;
        }
        let record = SecretRecord::load(cx.storage(), &format!("{directory}{key}"))?
            .ok_or_else(|| EngineError::internal("a listed secret has no record"))?;
        versions += record.versions.len();
        records.insert(key.clone(), record);
    }
    let key_info = records.iter().map(|(key, record)| (key, MetadataView::new(record))).collect();
    listing::response(&DetailedView { key_info, keys: &names.keys }, &names.keys, names.more)
}

#[derive(Serialize)]
struct DetailedView<'a> {
    key_info: BTreeMap<&'a String, MetadataView<'a>>,
    keys: &'a [String],
}
