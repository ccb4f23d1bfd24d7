//! Compares tokens by their accessors, and leases by their IDs.

use std::cell::Cell;
use std::collections::BTreeSet;

use conclave_sdk::ErrorCode;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::compare;
use crate::Error;
use crate::fields::{is_unset, items, pick, text};
use crate::pass::{Outcome, Pass};
use crate::reader::{Query, Reader, absent_if_invalid};

pub(super) struct Credentials<'a> {
    pass: &'a Pass<'a>,
    /// The accessors of this command's tokens, which the other server need not have.
    own: Vec<String>,
    snapshot_time: Option<Timestamp>,
    newer: Cell<usize>,
}

impl<'a> Credentials<'a> {
    pub(super) async fn new(pass: &'a Pass<'a>, snapshot_time: Option<Timestamp>) -> Self {
        let mut own = Vec::new();
        for server in [pass.source, &pass.target] {
            // A token that may not look itself up is compared like any other.
            if let Ok(Some(token)) = server.object("auth/token/lookup-self").await {
                own.push(text(&token, "accessor").to_owned());
            }
        }
        Self { pass, own, snapshot_time, newer: Cell::new(0) }
    }

    /// How many were skipped because they are newer than the snapshot.
    pub(super) fn newer(&self) -> usize {
        self.newer.get()
    }

    pub(super) async fn compare(&self, namespace: &str) -> Result<(), Error> {
        let root = format!("{namespace}auth/token/accessors/");
        let token = async |path: &str| self.token(namespace, &path[root.len()..]).await;
        self.pass.each(self.paths(&root).await?, token).await?;
        let root = format!("{namespace}sys/leases/lookup/");
        let lease = async |path: &str| self.lease(namespace, &path[root.len()..]).await;
        self.pass.each(self.paths(&root).await?, lease).await
    }

    /// What either server lists below `root`.
    async fn paths(&self, root: &str) -> Result<BTreeSet<String>, Error> {
        let mut paths = compare::listed(self.pass, self.pass.source, root).await?;
        paths.append(&mut compare::listed(self.pass, &self.pass.target, root).await?);
        Ok(paths)
    }

    async fn token(&self, namespace: &str, accessor: &str) -> Result<Outcome, Error> {
        let body = json!({"accessor": accessor});
        let read = async |server: &Reader| match server.query(namespace, Query::Token, &body).await
        {
            Err(Error::Source(cause) | Error::Target(cause)) if is_unknown_token(&cause) => {
                Ok(None)
            }
            read => absent_if_invalid(read),
        };
        let (source, mut target) = (read(self.pass.source).await?, read(&self.pass.target).await?);
        if source.is_some() != target.is_some() && self.own.iter().any(|own| own == accessor) {
            return Ok(Outcome::Skipped);
        }
        // Vault still shows a token that is used up.
        let source = source.filter(|token| token["num_uses"].as_i64().is_none_or(|uses| uses >= 0));
        if let (Some(source), Some(target)) = (&source, &mut target) {
            self.show_like_vault(namespace, source, target).await?;
        }
        Ok(self.outcome([source, target], TOKEN_FIELDS))
    }

    /// Removes what Vault applies to a token too, but does not show.
    async fn show_like_vault(
        &self,
        namespace: &str,
        source: &Value,
        target: &mut Value,
    ) -> Result<(), Error> {
        for limit in ["explicit_max_ttl", "period"] {
            if !is_unset(&source["role"]) && is_unset(&source[limit]) {
                target[limit] = Value::Null;
            }
        }
        if let Some(meta) =
            target["meta"].as_object_mut().filter(|_| source["meta"]["role"].is_null())
        {
            meta.remove("role");
        }
        if source["path"] == "sys/wrapping/rewrap" {
            target["path"] = source["path"].clone();
        }
        if source["entity_id"] != target["entity_id"] && !is_unset(&target["entity_id"]) {
            let path = format!("{namespace}identity/entity/id/{}", text(target, "entity_id"));
            let entity = self.pass.source.object(&path).await?.unwrap_or_default();
            if items(&entity["merged_entity_ids"]).contains(&source["entity_id"]) {
                target["entity_id"] = source["entity_id"].clone();
            }
        }
        // Only Vault shows the policies of a disabled entity. Both servers refuse its tokens.
        if is_unset(&target["identity_policies"]) && !is_unset(&source["identity_policies"]) {
            let path = format!("{namespace}identity/entity/id/{}", text(source, "entity_id"));
            if self.pass.source.object(&path).await?.is_some_and(|it| it["disabled"] == true) {
                target["identity_policies"] = source["identity_policies"].clone();
            }
        }
        Ok(())
    }

    async fn lease(&self, namespace: &str, id: &str) -> Result<Outcome, Error> {
        if is_of_token(id) {
            return Ok(Outcome::Skipped);
        }
        let body = json!({"lease_id": id});
        let read = async |server: &Reader| {
            absent_if_invalid(server.query(namespace, Query::Lease, &body).await)
        };
        Ok(match [read(self.pass.source).await?, read(&self.pass.target).await?] {
            // Each server removes an expired lease at its own time.
            [None, Some(lease)] | [Some(lease), None] if is_expired(&lease) => Outcome::Skipped,
            found => self.outcome(found, LEASE_FIELDS),
        })
    }

    fn outcome(&self, found: [Option<Value>; 2], names: &[&str]) -> Outcome {
        let times =
            found[0].iter().flat_map(|it| [text(it, "issue_time"), text(it, "last_renewal")]);
        let changed = times.filter_map(|time| time.parse::<Timestamp>().ok()).max();
        if self.snapshot_time.is_some() && changed > self.snapshot_time {
            self.newer.update(|count| count + 1);
            return Outcome::Skipped;
        }
        let [source, target] = found.map(|side| side.map(|object| pick(&object, names)));
        compare::values(source.as_ref(), target.as_ref())
    }
}

fn is_expired(lease: &Value) -> bool {
    lease["expire_time"].is_string() && lease["ttl"].as_i64().is_some_and(|ttl| ttl <= 0)
}

/// Only the message distinguishes an unknown accessor from a missing permission.
fn is_unknown_token(error: &conclave_sdk::Error) -> bool {
    error.code() == Some(ErrorCode::PermissionDenied)
        && ["invalid accessor", "bad token"].iter().any(|it| error.to_string().contains(it))
}

/// Whether it is the lease of a token, such as a wrapping token. An import changes its ID.
fn is_of_token(lease_id: &str) -> bool {
    let name = lease_id.rsplit('/').next().and_then(|name| name.split('.').next());
    let hash = name.unwrap_or_default().trim_start_matches('h');
    lease_id.starts_with("auth/")
        || hash.len() >= 40 && hash.bytes().all(|byte| byte.is_ascii_hexdigit())
}

const LEASE_FIELDS: &[&str] = &["expire_time", "issue_time", "renewable"];
const TOKEN_FIELDS: &[&str] = &[
    "bound_cidrs",
    "creation_ttl",
    "display_name",
    "entity_id",
    "expire_time",
    "explicit_max_ttl",
    "identity_policies",
    "meta",
    "num_uses",
    "orphan",
    "path",
    "period",
    "policies",
    "renewable",
    "role",
    "type",
];
