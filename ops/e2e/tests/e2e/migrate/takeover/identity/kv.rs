//! KV secrets keep their versions, times and authors.

use conclave_e2e::Api;
use serde_json::{Value, json};

use super::Scenario;
use crate::migrate::text;

pub(super) fn fill(scenario: &mut Scenario, user: &Api) {
    let vault = scenario.vault.clone();
    vault.post("sys/mounts/identity-old", json!({"type": "generic"}));
    vault.post("sys/mounts/identity-kv", json!({"type": "kv-v2"}));
    // A new KV mount refuses requests for a moment.
    vault.retrying(&[400]).wait_for_status("identity-kv/config", 200);
    vault.post("identity-kv/config", json!({"max_versions": 4, "delete_version_after": "900h"}));
    scenario.same("identity-kv/config", &[]);
    for version in 1..=6 {
        let data = json!({"password": format!("canary-{version}").repeat(version * 50)});
        user.post("identity-kv/data/app", json!({"data": data}));
    }
    user.post("identity-kv/delete/app", json!({"versions": [4]}));
    user.post("identity-kv/destroy/app", json!({"versions": [5]}));
    let settings = json!({"custom_metadata": {"owner": "ada"}, "cas_required": true});
    vault.post("identity-kv/metadata/app", settings);
    vault.post("identity-kv/metadata/team/empty", json!({"delete_version_after": "1h"}));
    let exact = format!(r#"{{"n":{EXACT},"html":"<canary>"}}"#);
    for (mount, body) in [("kv/data", format!(r#"{{"data":{exact}}}"#)), ("old", exact)] {
        let path = format!("identity-{mount}/{ODD_NAME}");
        assert!(
            vault.send_raw("POST", &path, &[], body.as_bytes()).expect("a response").is_success()
        );
        scenario.check(move |conclave| {
            assert!(
                conclave
                    .send_raw("GET", &path, &[], &[])
                    .expect("a response")
                    .text()
                    .contains(EXACT)
            );
        });
    }

    let before = ["app", "team/empty", ODD_NAME].map(|name| (name, history(&vault, name)));
    scenario.check(move |conclave| {
        for (name, before) in before {
            assert_eq!(history(conclave, name), before, "{name}");
        }
        conclave.post("identity-kv/undelete/app", json!({"versions": [4]}));
        let restored = conclave.get("identity-kv/data/app?version=4");
        assert_eq!(restored["data"]["data"]["password"], "canary-4".repeat(200));
        let next = json!({"data": {}, "options": {"cas": 6}});
        assert_eq!(conclave.post("identity-kv/data/app", next)["data"]["version"], 7);
    });
}

/// A secret's metadata and readable versions, with times in seconds.
fn history(api: &Api, name: &str) -> Value {
    let metadata = api.get(&format!("identity-kv/metadata/{name}"))["data"].take();
    let time = |time: &Value| Value::from(text(time).chars().take(19).collect::<String>());
    let versions = metadata["versions"].as_object().expect("versions").iter();
    let versions = versions.map(|(number, state)| {
        let path = format!("identity-kv/data/{name}?version={number}");
        let data = &api.request("GET", &path, Value::Null).1["data"]["data"];
        let times = [time(&state["created_time"]), time(&state["deletion_time"])];
        let authors = [&state["created_by"]["actor"], &state["deleted_by"]["actor"]];
        (number.as_str(), json!([data, state["destroyed"], times, authors]))
    });
    let settings = SETTINGS.map(|field| (field, metadata[field].clone()));
    let times = ["created_time", "updated_time"].map(|field| (field, time(&metadata[field])));
    versions.chain(settings).chain(times).collect()
}

const EXACT: &str = "123456789012345678901234567890.10";
const ODD_NAME: &str = "a%20b/%C3%BC%3F%25%7C1";
const SETTINGS: [&str; 6] = [
    "cas_required",
    "current_version",
    "custom_metadata",
    "delete_version_after",
    "max_versions",
    "oldest_version",
];
