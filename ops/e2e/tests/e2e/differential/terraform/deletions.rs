//! Deletes what Terraform has created, as an operator would by hand.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use conclave_e2e::Api;
use conclave_testkit::wait_for;
use serde_json::{Value, json};

/// The objects in the configuration's outputs, and the tokens in its state.
pub(super) struct Objects<'a> {
    api: &'a Api,
    /// What a read returned after the deletion. Some paths then return defaults.
    when_deleted: BTreeMap<String, Option<Value>>,
}

impl<'a> Objects<'a> {
    pub(super) fn delete(api: &'a Api, state: &Value) -> Result<Self> {
        for accessor in accessors(state) {
            api.post("auth/token/revoke-accessor", json!({"accessor": accessor}));
        }
        let mut when_deleted = BTreeMap::new();
        for path in paths(state)? {
            let before = read(api, &path);
            ensure!(before.is_some(), "{path} does not exist");
            api.ok("DELETE", &path, Value::Null);
            // A namespace is deleted in the background.
            let is_gone = |after: &Option<Value>| match path.starts_with("sys/namespaces/") {
                true => after.is_none(),
                false => *after != before,
            };
            let after = wait_for(&path, || Some(read(api, &path)).filter(is_gone));
            when_deleted.insert(path, after);
        }
        Ok(Self { api, when_deleted })
    }

    /// Checks that all objects of `state` exist, or that none does.
    pub(super) fn check(&self, state: &Value, should_exist: bool) -> Result<()> {
        for path in paths(state)? {
            let found = read(self.api, &path);
            let exists = found.is_some() && self.when_deleted.get(&path) != Some(&found);
            ensure!(exists == should_exist, "{path}: {found:?}");
        }
        for accessor in accessors(state) {
            let body = json!({"accessor": accessor});
            let (status, _) = self.api.request("POST", "auth/token/lookup-accessor", body);
            ensure!((status == 200) == should_exist, "the token {accessor}: {status}");
        }
        Ok(())
    }
}

/// The paths that disable each secrets engine and auth method.
pub(super) fn mounts(api: &Api) -> Vec<String> {
    let of_table = |table| {
        let mounts = api.get(table)["data"].as_object().cloned().unwrap_or_default();
        mounts.into_iter().map(move |(path, _)| format!("{table}/{}", path.trim_end_matches('/')))
    };
    ["sys/mounts", "sys/auth"].into_iter().flat_map(of_table).collect()
}

fn paths(state: &Value) -> Result<Vec<String>> {
    let mut paths = Vec::new();
    for output in state["outputs"].as_object().context("no outputs")?.values() {
        paths.extend(serde_json::from_value::<Vec<String>>(output["value"].clone())?);
    }
    Ok(paths)
}

/// The accessors of created tokens and of logins.
fn accessors(state: &Value) -> impl Iterator<Item = &Value> {
    state["resources"].as_array().into_iter().flatten().filter_map(|resource| {
        let attributes = &resource["instances"][0]["attributes"];
        match resource["type"].as_str()? {
            "vault_token" => Some(&attributes["id"]),
            kind => kind.ends_with("_login").then(|| &attributes["accessor"]),
        }
    })
}

fn read(api: &Api, path: &str) -> Option<Value> {
    // An audit device appears only in the list.
    if let Some(name) = path.strip_prefix("sys/audit/") {
        return api.get("sys/audit")["data"].get(format!("{name}/")).cloned();
    }
    let (status, mut body) = api.request("GET", path, Value::Null);
    (status == 200).then(|| body["data"].take())
}
