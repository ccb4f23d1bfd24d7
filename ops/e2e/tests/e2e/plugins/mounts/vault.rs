//! The same plugin gives the same responses in Conclave and in Vault.

use std::path::Path;

use conclave_testkit::plugins::{Published, published, test_plugin};
use conclave_testkit::{Api, Node, run, start_raft_vault};
use serde_json::Value::Null;
use serde_json::{Value, json};

use crate::plugins::fixture::Fixture;

/// Three Conclave nodes and a Vault that have registered one program as `external`.
pub(super) struct Pair {
    vault: Node,
    pub(super) fixture: Fixture,
}

impl Pair {
    pub(super) fn start(kind: &str, program: &Path, args: &[&str]) -> Self {
        let fixture = Fixture::start(3);
        let config = json!({"plugin_directory": fixture.directory()});
        let (vault, _) = start_raft_vault(&fixture.shared().join("vault"), &config);
        let (command, sha256) = fixture.install(program);
        let entry = json!({"command": command, "sha256": sha256, "args": args});
        let pair = Self { vault, fixture };
        pair.both("POST", &format!("sys/plugins/catalog/{kind}/external"), entry);
        pair
    }

    /// A follower of Conclave, and Vault.
    pub(super) fn apis(&self) -> [Api; 2] {
        [self.fixture.cluster.follower(), self.vault.api.clone()]
    }

    /// Repeats a request on each server until it succeeds. The KV plugin returns 400 while it
    /// upgrades its data.
    pub(super) fn both(&self, method: &str, path: &str, body: Value) {
        for api in self.apis() {
            api.retrying(&[400, 503]).ok(method, path, body.clone());
        }
    }

    /// Sends each line of `METHOD PATH [BODY]` to both servers, and compares the responses.
    #[track_caller]
    pub(super) fn compare(&self, script: &str) {
        let differences = script.lines().filter_map(|line| {
            let mut words = line.trim().splitn(3, ' ');
            let (method, path) = (words.next()?, words.next()?);
            let body = words.next().map_or(Null, |body| serde_json::from_str(body).unwrap());
            let [ours, theirs] = self.apis().map(|api| {
                let response = api.send(method, path, &body).unwrap();
                let headers =
                    ["www-authenticate", "x-allowed", "x-other"].map(|it| response.header(it));
                json!([response.status, headers, normalize(response.json())])
            });
            (ours != theirs).then(|| format!("{line}\nours:    {ours}\nVault's: {theirs}\n"))
        });
        let differences: String = differences.collect();
        assert!(differences.is_empty(), "{differences}");
    }
}

impl Drop for Pair {
    /// A killed Vault would leave its plugins running.
    fn drop(&mut self) {
        drop(self.vault.stop());
    }
}

/// Masks IDs, times and server versions, and removes the list around Vault's error messages.
pub(super) fn normalize(value: Value) -> Value {
    let varies = |name: &str| {
        ["ID", "_id", "_time", "accessor", "token", "actor", "version"]
            .iter()
            .any(|it| name.ends_with(it))
    };
    match value {
        // Vault leaves the rest of a wrapped response's envelope empty.
        _ if value["wrap_info"].is_object() => {
            normalize(json!([value["wrap_info"], value["data"]]))
        }
        Value::Object(fields) => Value::from_iter(fields.into_iter().map(|(name, value)| {
            let masked =
                value.as_str().filter(|_| varies(&name)).map(|text| json!(!text.is_empty()));
            (name, masked.unwrap_or_else(|| normalize(value)))
        })),
        Value::Array(items) => items.into_iter().map(normalize).collect(),
        Value::String(text) => text.trim_start_matches("1 error occurred:\n\t* ").trim().into(),
        other => other,
    }
}

#[test]
#[ignore = "compatibility: builds a published plugin"]
fn the_published_kv_plugin_upgrades_and_survives_a_leader_kill() {
    let mut pair = Pair::start("secret", &published(Published::Kv), &[]);
    pair.both("POST", "sys/mounts/kv", json!({"type": "external"}));
    pair.compare(KV_1);
    // Vault also stores a lease for this read, which the plugin cannot revoke.
    let [ours, theirs] = pair.apis().map(|api| api.get("kv/old/a"));
    assert_eq!(ours["lease_id"], "");
    for field in ["data", "lease_duration"] {
        assert_eq!(ours[field], theirs[field]);
    }
    pair.both("POST", "sys/mounts/kv/tune", json!({"options": {"version": "2"}}));
    for api in pair.apis() {
        assert_eq!(api.get("sys/mounts/kv")["data"]["running_sha256"].as_str().unwrap().len(), 64);
    }
    pair.both("GET", "kv/data/old/a", Null);
    pair.compare(KV_2);
    pair.fixture.cluster.kill_leader();
    pair.both("GET", "kv/data/old/a", Null);
    pair.compare(KV_2);
    run(&mut pair.fixture.cluster.cli(&["kv", "put", "kv/cli", "a=b"]));
    let print = ["run", "-env", "A=kv/cli#a", "--", "printenv", "A"];
    assert_eq!(run(&mut pair.fixture.cluster.cli(&print)).trim(), "b");
    assert_eq!(
        run(&mut pair.fixture.cluster.cli(&["kv", "get", "-field=a", "kv/cli"])).trim(),
        "b"
    );
}

#[test]
#[ignore = "compatibility: starts Vault and three nodes"]
fn unusual_responses_are_those_of_vault() {
    let pair = Pair::start("secret", &test_plugin(), &["secret"]);
    let config = json!({"allowed_response_headers": ["X-Allowed"]});
    pair.both("POST", "sys/mounts/p", json!({"type": "external", "config": config}));
    pair.compare(UNUSUAL);
}

const KV_1: &str = r#"
    PUT kv/old/a {"a": "1", "ttl": "1h"}
    PUT kv/b {"nested": {"n": 1.5, "text": "<é>"}}
    PUT kv/empty {}
    GET kv/missing
    LIST kv/
    LIST kv/missing/
"#;

const KV_2: &str = r#"
    GET kv/data/old/a
    GET kv/data/b
    PUT kv/config {"max_versions": 5}
    GET kv/config
    PUT kv/data/a {"data": {"a": "1"}}
    PUT kv/data/a {"data": {"a": "2"}, "options": {"cas": 0}}
    PUT kv/data/a {"data": {"a": "2"}, "unknown": 1}
    PUT kv/data/a {"data": "text"}
    PUT kv/data/a {}
    PATCH kv/data/a {"data": {"a": null, "b": {"c": 3}}}
    PATCH kv/data/missing {"data": {"a": "1"}}
    GET kv/data/a?version=2
    GET kv/data/a?version=x
    GET kv/subkeys/a
    DELETE kv/data/a
    GET kv/data/a
    PUT kv/undelete/a {"versions": [3]}
    PUT kv/destroy/a {"versions": [1]}
    GET kv/data/a?version=1
    PUT kv/metadata/a {"custom_metadata": {"team": "x"}}
    GET kv/metadata/a
    LIST kv/metadata/
    DELETE kv/metadata/b
    GET kv/data/b
    GET kv/a
    DELETE kv/config
"#;

const UNUSUAL: &str = r#"
    PUT p/respond {}
    GET p/respond
    LIST p/items/
    PUT p/respond {"data": {}, "warnings": "a b"}
    PUT p/respond {"data": {"error": "no"}}
    PUT p/respond {"data": {"error": "no", "other": 1}}
    PUT p/respond {"data": {"error": "no", "data": {"a": 1}}}
    PUT p/respond {"data": {"http_status_code": 204}}
    PUT p/respond {"data": {"http_status_code": 418, "http_content_type": "a/b", "http_raw_body": "[1]"}}
    PUT p/respond {"with": "denial"}
    PUT p/respond {"with": "status"}
    PUT p/respond {"with": "failure"}
    PUT p/respond {"with": "wrapping", "data": {"a": 1}}
    PUT p/fail {"with": "rate limit quota exceeded"}
    PUT p/fail {"with": "lease count quota exceeded"}
    PUT p/fail {"with": "upstream rate limited"}
    PUT p/fail {"with": "required index state not present"}
    PUT p/fail {"with": "overloaded, try again later"}
    PUT p/fail {"with": "relative paths not supported"}
    PUT p/fail {"with": "wrapping token is not valid or does not exist"}
    PUT p/fail {"with": "http: request body too large"}
    PUT p/fail {"with": "Vault is sealed"}
    PUT p/fail {"with": "API access to this namespace has been locked by an administrator"}
    PUT p/fail {"with": "invalid credentials"}
    PUT p/fail {"with": "invalid token"}
    PUT p/fail {"with": "not found"}
    PUT p/fail {"with": "unrecoverable error"}
    PUT p/unknown {}
    PUT p/items/a {"value": "1"}
    PUT p/items/a {"value": "2"}
    PUT p/storage {"do": "list", "key": "ite"}
    GET p/creds?name=a&ttl=1h
    GET p/creds
    GET p/creds?help=1
"#;
