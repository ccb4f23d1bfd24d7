//! Copies KV secrets, keeping their version numbers.
//!
//! Versions are replayed in order with check-and-set. A version whose data the source does not
//! return is written as a placeholder, and then deleted or destroyed like the original. A pass that
//! finds a readable placeholder finishes the work of an interrupted one.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::objects::walk;
use crate::pass::{Outcome, Pass};
use crate::reader::Reader;
use crate::{Error, Status, fields, limits};

pub(crate) async fn copy(pass: &Pass<'_>, mount: &str, version: u8) -> Result<(), Error> {
    if version == 1 {
        let mut paths = walk(pass, mount).await?;
        paths.retain(|path| pass.covers_secret(path));
        return pass.each(paths, async |path| copy_value(pass, path).await).await;
    }
    let root = format!("{mount}metadata/");
    pass.each([format!("{mount}config")], async |path| copy_config(pass, path, &root).await)
        .await?;
    let copy = async |path: &str| Secret { pass, mount, name: &path[root.len()..] }.copy().await;
    let mut paths = walk(pass, &root).await?;
    paths.retain(|path| pass.covers_secret(path));
    // An exclusion may also be written as for `kv get`, or as in a policy.
    for route in ["", "data/"] {
        paths.retain(|path| !pass.excludes(&format!("{mount}{route}{}", &path[root.len()..])));
    }
    pass.each(paths, copy).await
}

async fn copy_value(pass: &Pass<'_>, path: &str) -> Result<Outcome, Error> {
    let Some(data) = pass.source.read::<Box<RawValue>>(path).await? else {
        return Ok(Outcome::Skipped);
    };
    let change = match pass.target.read::<Box<RawValue>>(path).await? {
        _ if is_too_large(&data) => {
            let message = "the secret exceeds 1 MiB; split it on the source, or use -exclude";
            return Ok(Outcome::Noted(Status::Failed, message.into()));
        }
        None => "create",
        Some(existing) if is_same(data.get(), existing.get()) => return Ok(Outcome::Equal),
        Some(_) if pass.options.overwrite => "replace the value",
        Some(_) => return Ok(Outcome::Refused("replace the value".into())),
    };
    pass.write(path, &data).await?;
    Ok(Outcome::Changed(change.into()))
}

async fn copy_config(pass: &Pass<'_>, path: &str, root: &str) -> Result<Outcome, Error> {
    let wanted = settings(pass, path, &pass.source.object(path).await?.unwrap_or_default());
    let existing = pass.target.object(path).await?.unwrap_or_default();
    let is_unused = fields::entries(&existing).all(|(_, value)| fields::is_unset(value))
        && pass.target.list(root).await?.is_empty();
    pass.update(path, &wanted, &existing, is_unused || pass.options.overwrite).await
}

/// The writable settings of a mount or a secret.
fn settings(pass: &Pass<'_>, path: &str, source: &Value) -> Value {
    let mut settings = fields::pick(source, SETTINGS);
    if source["max_versions"].as_u64() > Some(VERSIONS_MAX) {
        settings["max_versions"] = VERSIONS_MAX.into();
        let advice = "max_versions is lowered to the limit of 2,000; archive older versions";
        pass.note(path, Status::Manual, advice);
    }
    if !fields::is_unset(&source["delete_version_after"]) {
        let advice = "delete_version_after counts from the time of the copy; delete the versions \
            that must expire earlier";
        pass.note(path, Status::Manual, advice);
    }
    settings
}

pub(crate) struct Secret<'a> {
    pub(crate) pass: &'a Pass<'a>,
    pub(crate) mount: &'a str,
    pub(crate) name: &'a str,
}

/// A secret on one server. `metadata` is null if it does not exist.
#[derive(Default)]
pub(crate) struct History {
    pub(crate) metadata: Value,
    pub(crate) current: u64,
    pub(crate) versions: BTreeMap<u64, Version>,
}

pub(crate) enum Version {
    Live(Box<RawValue>),
    Deleted,
    Destroyed,
}

/// The changes to versions that the target already has.
#[derive(Default)]
struct Plan {
    /// The route, `delete` or `destroy`, and the version.
    removals: Vec<(&'static str, u64)>,
    /// A change that needs `overwrite`.
    loss: Option<String>,
    /// Whether the histories disagree, so that the secret must be deleted and copied again.
    replaces: bool,
}

impl Secret<'_> {
    async fn copy(&self) -> Result<Outcome, Error> {
        let (pass, path) = (self.pass, self.path("metadata"));
        let source = self.read(pass.source).await?;
        if let Some(outcome) = self.check(&source) {
            return Ok(outcome);
        }
        let mut target = self.read(&pass.target).await?;
        let settings = settings(pass, &path, &source.metadata);
        let plan = Plan::new(&source, &target);
        let change = match plan.loss.or_else(|| fields::change(&settings, &target.metadata)) {
            _ if target.metadata.is_null() => "create".into(),
            Some(change) if pass.options.overwrite => change,
            Some(change) => return Ok(Outcome::Refused(change)),
            None if target.current < source.current => "add versions".into(),
            None if plan.removals.is_empty() => return Ok(Outcome::Equal),
            None => "delete placeholders".into(),
        };

        if plan.replaces {
            pass.delete(&path).await?;
            target = History::default();
        }
        if source.current == 0 || fields::change(&settings, &target.metadata).is_some() {
            let mut body = fields::request(&settings, &target.metadata);
            let version = target.metadata["current_metadata_version"].as_u64();
            body["metadata_cas"] = version.unwrap_or(0).into();
            pass.write(&path, &body).await?;
        }
        for (route, number) in plan.removals {
            self.remove(route, number).await?;
        }
        for number in target.current + 1..=source.current {
            self.append(number, source.versions.get(&number)).await?;
        }
        Ok(Outcome::Changed(change))
    }

    /// Reports what cannot be copied, and returns an outcome if nothing should be.
    fn check(&self, source: &History) -> Option<Outcome> {
        for (number, version) in &source.versions {
            match version {
                Version::Live(data) if is_too_large(data) => {
                    let message = format!("version {number} exceeds 1 MiB; {SPLIT}");
                    return Some(Outcome::Noted(Status::Failed, message));
                }
                // A failure halfway would leave an old version as the current one.
                Version::Live(data) => {
                    let body = format!(r#"{{"data":{},"options":{{"cas":0}}}}"#, data.get());
                    if let Err(limit) = limits::check_body(&body) {
                        let message = format!("version {number}: {limit}; {SPLIT}");
                        return Some(Outcome::Noted(Status::Failed, message));
                    }
                }
                Version::Deleted => {
                    let advice = "the data of soft-deleted versions cannot be read; to keep it, \
                        undelete them on the source and run again with -overwrite";
                    self.pass.note(&self.path("metadata"), Status::Manual, advice);
                }
                Version::Destroyed => {}
            }
        }
        source.metadata.is_null().then_some(Outcome::Skipped)
    }

    pub(crate) async fn read(&self, server: &Reader) -> Result<History, Error> {
        let metadata = server.object(&self.path("metadata")).await?.unwrap_or_default();
        let current = metadata["current_version"].as_u64().unwrap_or(0);
        let mut versions = BTreeMap::new();
        for number in current.saturating_sub(VERSIONS_MAX) + 1..=current {
            let Some(state) = metadata["versions"].get(number.to_string()) else { continue };
            let version = if state["destroyed"] == true {
                Version::Destroyed
            } else {
                let data = server.version(&self.path("data"), number).await?;
                data.map_or(Version::Deleted, Version::Live)
            };
            versions.insert(number, version);
        }
        Ok(History { metadata, current, versions })
    }

    pub(crate) async fn append(&self, number: u64, version: Option<&Version>) -> Result<(), Error> {
        #[derive(Serialize)]
        struct Put<T> {
            data: T,
            options: Value,
        }
        let (path, options) = (self.path("data"), json!({"cas": number - 1}));
        if let Some(Version::Live(data)) = version {
            return self.pass.write(&path, &Put { data, options }).await;
        }
        self.pass.write(&path, &Put { data: placeholder(), options }).await?;
        self.remove(removal(version), number).await
    }

    pub(crate) async fn remove(&self, route: &str, number: u64) -> Result<(), Error> {
        self.pass.write(&self.path(route), &json!({"versions": [number]})).await
    }

    fn path(&self, route: &str) -> String {
        format!("{}{route}/{}", self.mount, self.name)
    }
}

impl Plan {
    fn new(source: &History, target: &History) -> Self {
        use Version::{Deleted, Destroyed, Live};
        let replace = |reason: String| Self {
            removals: Vec::new(),
            loss: Some(format!("replace all versions ({reason})")),
            replaces: true,
        };
        if target.current > source.current {
            return replace("the target has newer versions".into());
        }
        let mut plan = Self::default();
        for number in 1..=target.current {
            let original = source.versions.get(&number);
            match (original, target.versions.get(&number)) {
                (Some(Live(data)), Some(Live(copy))) if is_same(data.get(), copy.get()) => {}
                (Some(Live(_)), None) => {
                    return replace("the target retains fewer; check max_versions".into());
                }
                (Some(Live(_)), _) => return replace(format!("version {number} differs")),
                (_, Some(Live(copy))) if is_same(copy.get(), &placeholder().to_string()) => {
                    plan.removals.push((removal(original), number));
                }
                (Some(_), Some(Live(_))) | (Some(Destroyed), Some(Deleted)) => {
                    plan.removals.push((removal(original), number));
                    plan.loss = Some("delete or destroy versions as on the source".into());
                }
                (None, Some(Live(_) | Deleted)) if number == target.current => {
                    plan.loss = Some("add versions after one that the source no longer has".into());
                }
                _ => {}
            }
        }
        plan
    }
}

pub(crate) fn removal(original: Option<&Version>) -> &'static str {
    if matches!(original, Some(Version::Deleted)) { "delete" } else { "destroy" }
}

pub(crate) fn placeholder() -> Value {
    json!({"conclave_migrate": "this version was not readable on the source"})
}

/// Compares JSON texts, ignoring key order and escapes.
pub(crate) fn is_same(left: &str, right: &str) -> bool {
    let parse = serde_json::from_str::<Value>;
    left == right
        || (matches!((parse(left), parse(right)), (Ok(left), Ok(right)) if left == right)
            && numbers(left) == numbers(right))
}

/// The numbers of a JSON text as they are written, in key order. A [`Value`] rounds long ones.
fn numbers(text: &str) -> Vec<&str> {
    if text.starts_with(|first: char| first == '-' || first.is_ascii_digit()) {
        return vec![text];
    }
    let children: Vec<&RawValue> = match serde_json::from_str::<BTreeMap<String, _>>(text) {
        Ok(object) => object.into_values().collect(),
        Err(_) => serde_json::from_str(text).unwrap_or_default(),
    };
    children.into_iter().flat_map(|child| numbers(child.get())).collect()
}

fn is_too_large(data: &RawValue) -> bool {
    data.get().len() > VALUE_BYTES_MAX
}

const SPLIT: &str = "split the secret and destroy that version, or use -exclude";
const SETTINGS: &[&str] = &[
    "max_versions",
    "cas_required",
    "metadata_cas_required",
    "delete_version_after",
    "custom_metadata",
];
const VERSIONS_MAX: u64 = 2000;
const VALUE_BYTES_MAX: usize = 1 << 20;

#[cfg(test)]
mod tests {
    use super::is_same;

    #[test]
    fn every_digit_counts_but_not_the_layout() {
        let secret = r#"{"a":[123456789012345678901234],"b":"<","c":1}"#;
        assert!(is_same(secret, r#"{"c": 1, "b": "\u003c", "a": [ 123456789012345678901234 ]}"#));
        assert!(!is_same(secret, &secret.replace("4]", "5]")));
    }
}
