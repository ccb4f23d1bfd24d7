//! Copies entities, groups and their aliases. They are matched by name, because the target
//! generates its own IDs.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt, stream};
use serde_json::{Value, json};

use crate::fields::{self, items, text};
use crate::pass::{Outcome, Pass};
use crate::{Error, Status};

pub(crate) async fn copy(pass: &Pass<'_>, namespace: &str) -> Result<(), Error> {
    for kind in ["entity", "group"] {
        let identities = Identities { pass, namespace, kind };
        let mut pending = identities.read().await?;
        while !pending.is_empty() {
            let ready = take_innermost(&mut pending);
            let copy = async |path: &str| identities.copy(path, &ready[path]).await;
            pass.each(ready.keys().cloned(), copy).await?;
        }
    }
    Ok(())
}

/// Removes the objects that have no pending member group, or all of them if they form a cycle.
pub(crate) fn take_innermost(pending: &mut BTreeMap<String, Value>) -> BTreeMap<String, Value> {
    let ids: BTreeSet<_> = pending.values().map(|group| text(group, "id").to_owned()).collect();
    let is_pending = |id: &Value| id.as_str().is_some_and(|id| ids.contains(id));
    let ready: BTreeMap<_, _> = pending
        .extract_if(.., |_, group| !items(&group["member_group_ids"]).iter().any(is_pending))
        .collect();
    if ready.is_empty() { std::mem::take(pending) } else { ready }
}

/// The entities or the groups of a namespace.
struct Identities<'a> {
    pass: &'a Pass<'a>,
    namespace: &'a str,
    kind: &'static str,
}

impl Identities<'_> {
    /// The source's objects by their paths in the report. Requests use IDs, because a name such as
    /// `/org/admins` is not a valid path.
    async fn read(&self) -> Result<BTreeMap<String, Value>, Error> {
        let (pass, base) = (self.pass, format!("{}identity/{}", self.namespace, self.kind));
        let mut found = BTreeMap::new();
        if pass.names(&format!("{base}/name/")).await?.is_empty() {
            return Ok(found);
        }
        let ids = pass.tolerate(&base, pass.source.list(&format!("{base}/id/")).await)?;
        let mut objects = stream::iter(ids.unwrap_or_default())
            .map(|id| format!("{base}/id/{id}"))
            .map(|path| async move { pass.tolerate(&path, pass.source.object(&path).await) })
            .buffered(pass.options.concurrency.get());
        while let Some(object) = objects.next().await {
            if let Some(object) = object?.flatten() {
                found.insert(format!("{base}/name/{}", text(&object, "name")), object);
            }
        }
        Ok(found)
    }

    async fn copy(&self, path: &str, source: &Value) -> Result<Outcome, Error> {
        let Self { pass, namespace, kind } = *self;
        let query = json!({"name": source["name"]});
        let mut target = pass.look_up(namespace, kind, &query).await?;
        let route = format!("{namespace}identity/{kind}{}", id_suffix(target.as_ref()));
        let outcome = pass.reconcile(&route, &self.wanted(path, source), target.as_ref()).await?;
        if target.is_none() {
            target = pass.look_up(namespace, kind, &query).await?;
        }
        pass.map_id("id", source, target.as_ref());
        // An alias would give its user the policies of the conflicting identity.
        if matches!(outcome, Outcome::Refused(_)) {
            return Ok(outcome);
        }
        let target = target.unwrap_or_default();
        let label = |alias: &Value| {
            format!("{path}/alias/{}{}", text(alias, "mount_path"), text(alias, "name"))
        };
        for alias in aliases(source) {
            pass.each([label(alias)], async |_| self.copy_alias(alias, &target["id"]).await)
                .await?;
        }
        for existing in aliases(&target) {
            if !aliases(source).any(|alias| self.is_copy(alias, existing)) {
                pass.note_extra(&label(existing));
            }
        }
        Ok(outcome)
    }

    fn wanted(&self, path: &str, source: &Value) -> Value {
        let mut wanted =
            fields::pick(source, &["name", "policies", "metadata", "disabled", "type"]);
        // Logins decide the members of an external group.
        if source["type"] == "internal" {
            for field in ["member_entity_ids", "member_group_ids"] {
                let members = items(&source[field]);
                let mapped: Vec<_> = members.iter().filter_map(|id| self.pass.mapped(id)).collect();
                if mapped.len() < members.len() {
                    let advice = "some members were not copied; add them on the target";
                    self.pass.note(path, Status::Manual, advice);
                }
                wanted[field] = mapped.into();
            }
        }
        wanted
    }

    async fn copy_alias(&self, alias: &Value, owner_id: &Value) -> Result<Outcome, Error> {
        let Self { pass, namespace, kind } = *self;
        let Some(accessor) = pass.mapped(&alias["mount_accessor"]) else {
            let advice = "the alias's auth method was not copied; create one for its replacement";
            return Ok(Outcome::Noted(Status::Manual, advice.into()));
        };
        // A login on the target may already have given the alias to another entity.
        let query = json!({"alias_name": alias["name"], "alias_mount_accessor": accessor});
        let owner = pass.look_up(namespace, kind, &query).await?.unwrap_or_default();
        let existing = aliases(&owner).find(|found| found["mount_accessor"] == accessor);
        let suffix = id_suffix(existing);
        let wanted = json!({
            "name": alias["name"], "mount_accessor": accessor, "canonical_id": owner_id,
            "custom_metadata": alias["custom_metadata"],
        });
        pass.reconcile(&format!("{namespace}identity/{kind}-alias{suffix}"), &wanted, existing)
            .await
    }

    fn is_copy(&self, source: &Value, target: &Value) -> bool {
        let accessor = self.pass.mapped(&source["mount_accessor"]);
        source["name"] == target["name"] && accessor.as_deref() == target["mount_accessor"].as_str()
    }
}

/// An entity has a list of aliases, and a group at most one.
pub(crate) fn aliases(owner: &Value) -> impl Iterator<Item = &Value> {
    items(&owner["aliases"]).iter().chain([&owner["alias"]]).filter(|alias| alias["id"].is_string())
}

/// Turns the route that creates an object into the one that updates it, if it exists.
fn id_suffix(existing: Option<&Value>) -> String {
    existing.map(|found| format!("/id/{}", text(found, "id"))).unwrap_or_default()
}
