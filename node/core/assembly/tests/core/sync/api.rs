//! Plans, imports, deletions, the audit log and bad input.

use std::sync::Arc;

use conclave_audit::testing::MemorySink;
use conclave_audit::{Device, DeviceOptions, Head};
use conclave_core::testing::{assert_invalid, code, parsed};
use conclave_core::{AuditSinks, WantedDevice};
use conclave_fakes::{GitHub, GitLab, SecretStore};
use conclave_kernel::{Error, ErrorCode, Operation};
use conclave_ports::Ports;
use futures::future::BoxFuture;
use serde_json::{Value, json};

use super::{Fault, Site};

/// The name and action of each item of a plan or an import, read in pages of two.
fn actions(site: &Site, route: &str, mut body: Value) -> Value {
    let mut all = serde_json::Map::new();
    body["limit"] = 2.into();
    loop {
        let page = site.write(route, &body).unwrap();
        for item in page["items"].as_array().unwrap() {
            assert!(
                all.insert(item["name"].as_str().unwrap().into(), item["action"].clone()).is_none()
            );
        }
        body["after"] = page["next"].clone();
        if page["next"].is_null() {
            return all.into();
        }
    }
}

fn delete(site: &Site, path: &str, flag: &str) -> Result<Vec<String>, Error> {
    let body = json!({flag: true, "wait": false});
    site.send(&site.json_request(Operation::Delete, path, &body)).map(|it| it.warnings)
}

#[test]
fn a_plan_changes_nothing_and_is_what_happens() {
    let site = Site::new();
    let (path, fake) = site.connect("store", GitLab::default());
    let plan = |body| actions(&site, &format!("{path}/plan"), body);
    fake.lock().unwrap().put("THEIRS", "x");
    site.put("app", &json!({"same": "1", "changed": "1", "gone": "1", "drifted": "1"}));
    site.associate(&path, "secret/app");
    site.run();
    site.put(
        "app",
        &json!({"same": "1", "changed": "2", "drifted": "1", "new": "1", "theirs": "1"}),
    );
    site.put("more", &json!({"more": "1"}));
    fake.lock().unwrap().put("DRIFTED", "x");
    let before = (site.commits(), fake.lock().unwrap().writes());

    let expected = json!({
        "SAME": "none", "CHANGED": "update", "GONE": "delete", "DRIFTED": "update", "NEW": "create",
        "THEIRS": "error",
    });
    assert_eq!(plan(json!({})), expected);
    assert_eq!(plan(json!({"path": "secret/more"})), json!({"MORE": "create"}));
    let removal =
        json!({"SAME": "delete", "CHANGED": "delete", "GONE": "delete", "DRIFTED": "delete"});
    assert_eq!(plan(json!({"path": "secret/app", "remove": true})), removal);
    assert_eq!((site.commits(), fake.lock().unwrap().writes()), before);

    site.write(&format!("{path}/reconcile"), &json!({})).unwrap();
    site.run();
    assert_eq!(fake.lock().unwrap().writes(), before.1 + 4);
    site.net.set_faults(|_| Fault::Lost);
    let blind = site.post(&format!("{path}/plan"), &json!({"remove": true})).unwrap();
    assert!(blind.warnings[0].contains("not inspected"), "{:?}", blind.warnings);
    assert_eq!(parsed(blind.data)["items"][0]["action"], "delete");
}

#[test]
fn an_import_overwrites_nothing_and_an_adoption_takes_over_once() {
    let site = Site::new();
    let (path, fake) = site.connect("store", GitLab::default());
    for (name, value) in [("A_TEXT", "t"), ("A_JSON", r#"{"n": 1.50}"#), ("A_OLD", "x"), ("B", "x")]
    {
        fake.lock().unwrap().put(name, value);
    }
    site.put("in/A_OLD", &json!({"kept": "yes"}));
    let expected = json!({"A_TEXT": "create", "A_JSON": "create", "A_OLD": "exists"});
    for is_dry in [true, false] {
        let body = json!({"path": "secret/in", "prefix": "A_", "dry_run": is_dry});
        assert_eq!(actions(&site, &format!("{path}/import"), body), expected);
    }
    let data = |name: &str| site.read(&format!("secret/data/in/{name}")).unwrap()["data"].clone();
    assert_eq!(
        ["A_TEXT", "A_JSON", "A_OLD"].map(data),
        [json!({"value": "t"}), json!({"n": 1.5}), json!({"kept": "yes"})]
    );

    let source =
        json!({"path": "secret/in/A_TEXT", "secret_name_template": "{{ .SecretBaseName }}"});
    site.write(&format!("{path}/associations/set"), &source).unwrap();
    site.run();
    assert_eq!(site.statuses(&path)["A_TEXT"], "failed");
    let adoptable = || {
        let plan = site.write(&format!("{path}/plan"), &json!({})).unwrap();
        plan["items"][0]["adoptable"].clone()
    };
    assert_eq!(adoptable(), true);
    assert_invalid(site.write(&format!("{path}/adopt"), &json!({"names": "B"})));
    site.write(&format!("{path}/adopt"), &json!({"names": "A_TEXT"})).unwrap();
    site.run();
    assert_eq!(site.statuses(&path)["A_TEXT"], "synced");
    assert!(adoptable().is_null());

    fake.lock().unwrap().remove("A_TEXT");
    fake.lock().unwrap().put("A_TEXT", "theirs again");
    site.run_for(605, 5000);
    assert_eq!(site.statuses(&path)["A_TEXT"], "failed");
    assert_eq!(fake.lock().unwrap().values()["A_TEXT"], "theirs again");
}

#[test]
fn a_record_of_one_address_proves_no_ownership_at_another() {
    let site = Site::new();
    let ((path, _), other) =
        (site.connect("one", GitHub::default()), site.serve("two", GitHub::default()));
    other.lock().unwrap().put("K", "theirs");
    site.put("app", &json!({"k": "v"}));
    let source = json!({"path": "secret/app", "secret_name_template": "{{ .SecretKey }}"});
    site.write(&format!("{path}/associations/set"), &source).unwrap();
    site.run();
    let moved = site.post(&path, &GitHub::default().settings("https://two.test")).unwrap();
    assert!(moved.warnings[0].contains("stay there"), "{:?}", moved.warnings);
    site.run();
    assert_eq!(site.statuses(&path)["K"], "failed");
    delete(&site, &path, "purge").unwrap();
    site.run();
    assert_eq!(other.lock().unwrap().values()["K"], "theirs");
}

#[test]
fn a_destination_is_gone_only_when_its_copies_are_deleted_or_given_up() {
    let site = Site::new();
    site.put("app", &json!({"k": "v"}));
    for (flag, copies) in [("purge", 0), ("force_delete", 1)] {
        let (path, fake) = site.connect("store", GitLab::default());
        site.associate(&path, "secret/app");
        site.run();
        assert_invalid(delete(&site, &path, "other"));
        site.net.set_faults(|_| Fault::Lost);
        assert!(delete(&site, &path, "purge").unwrap()[0].contains("has not finished"));
        site.run_for(20, 500);
        assert_eq!(site.statuses(&path)["K"], "failed");
        assert_invalid(
            site.write(&format!("{path}/associations/set"), &json!({"path": "secret/app"})),
        );
        delete(&site, &path, flag).unwrap();
        site.net.heal();
        site.run_for(12, 500);
        assert_eq!(
            (code(site.get(&path)), fake.lock().unwrap().values().len()),
            (ErrorCode::NotFound, copies)
        );
        assert_eq!(code(site.list("sys/sync/destinations")), ErrorCode::NotFound);
    }
}

#[test]
fn vaults_clients_find_the_state_of_a_secret() {
    let site = Site::new();
    let (path, _) = site.connect("store", GitLab::default());
    site.put("app", &json!({"k": "v"}));
    let set = site.write(
        &format!("{path}/associations/set"),
        &json!({"mount": "secret", "secret_name": "app"}),
    );
    let key =
        format!("{}/app/k", site.read("sys/mounts/secret").unwrap()["accessor"].as_str().unwrap());
    assert_eq!(set.unwrap()["associated_secrets"][&key]["sync_status"], "PENDING");
    site.run();
    let state = || {
        site.read("sys/sync/associations/secret/app").unwrap()["associated_destinations"].clone()
    };
    assert_eq!(state()["gitlab/store"]["sync_status"], "SYNCED");
    site.put("app", &json!({"k": "w"}));
    assert_eq!(state()["gitlab/store"]["sync_status"], "PENDING");
    assert_eq!(site.list("sys/sync/destinations").unwrap()["key_info"]["gitlab"], json!(["store"]));
    assert_eq!(
        parsed(site.get("sys/activation-flags").unwrap().data)["activated"],
        json!(["secrets-sync"])
    );
}

#[test]
fn bad_input_names_its_cause_and_stores_nothing() {
    let site = Site::new();
    let (path, _) = site.connect("store", GitLab::default());
    site.put("app/db", &json!({"k": "v"}));
    let set = format!("{path}/associations/set");
    let template = |text: &str| json!({"path": "secret/app/", "secret_name_template": text});
    let aws = "sys/sync/destinations/aws-sm/x".to_owned();
    let regions = Vec::from_iter((0..41).map(|number| format!("r{number}")));
    let plain = json!({
        "region": "r", "access_key_id": "a", "secret_access_key": "s", "endpoint": "http://aws.test",
    });
    let cases = [
        (&aws, json!({"regions": regions}), "'regions'"),
        (&aws, plain, "'endpoint' must be an https URL"),
        (&set, json!({}), "specify either"),
        (&set, json!({"path": "secret/app/", "project": "p"}), "specify either"),
        (&set, json!({"path": "secret/app"}), "trailing slash"),
        (&set, json!({"path": "secret/app/*"}), "does not exist"),
        (&set, json!({"path": "secret/+/"}), "cannot contain"),
        (&set, json!({"path": "secret/app//"}), "segment"),
        (&set, json!({"path": "nowhere/x"}), "no mount"),
        (&set, json!({"path": "cubbyhole/x"}), "neither in a KV mount"),
        (&set, json!({"path": "secret/app/", "granularity": "each"}), "'granularity'"),
        (&set, template("{{ .Nothing }}"), "'secret_name_template'"),
        (&set, template("{{ random 8 }}"), "random"),
        (&path, json!({"secret_name_template": "{{ unix_time }}"}), "time"),
        (&format!("{path}/associations/remove"), json!({"path": "secret/app/"}), "not associated"),
    ];
    let before = site.commits();
    for (route, body, cause) in cases {
        let error = site.write(route, &body).unwrap_err();
        assert!(
            error.code == ErrorCode::InvalidRequest && error.message.contains(cause),
            "{body}: {error}"
        );
    }
    site.set_feature_level(5);
    assert_invalid(site.write(&set, &json!({"path": "secret/app/"})));
    assert_eq!(site.commits(), before);
}

#[test]
fn a_value_is_sent_only_after_its_audit_record() {
    let mut site = Site::new();
    let ((path, fake), sink) = (site.connect("store", GitLab::default()), MemorySink::default());
    site.elect(Arc::new(OneDevice { sink: sink.clone(), ports: site.leader_ports() }));
    site.put("app", &json!({"k": "first-value"}));
    site.associate(&path, "secret/app");
    site.run();
    let records = Vec::from_iter(sink.text().lines().map(|line| line.parse::<Value>().unwrap()));
    let records = Vec::from_iter(records.iter().filter(|it| it["request"]["operation"] == "sync"));
    assert_eq!(records.len(), 2, "{}", sink.text());
    assert_eq!(records[0]["request"]["path"], "secret/data/app");
    assert_eq!(records[0]["auth"]["metadata"]["destination"], "gitlab/store");
    assert!(!sink.text().contains("first-value"));

    sink.change(|memory| memory.space = 0);
    site.put("app", &json!({"k": "second-value"}));
    site.run_for(10, 500);
    assert_eq!(fake.lock().unwrap().values()["K"], "first-value");
    assert_ne!(site.statuses(&path)["K"], "synced");
}

/// One device from a node's configuration.
struct OneDevice {
    sink: MemorySink,
    ports: Ports,
}

impl AuditSinks for OneDevice {
    fn node(&self) -> Option<&str> {
        Some("node")
    }

    fn configured(&self) -> Vec<WantedDevice> {
        let (id, path, kind) = (WantedDevice::derive_id("file/"), "file/".into(), "file".into());
        let (description, options) = Default::default();
        vec![WantedDevice { id, path, kind, description, local: true, options }]
    }

    fn device(&self, _: &WantedDevice, known: Option<Head>) -> Arc<Device> {
        let sink = Box::new(self.sink.clone());
        Device::start_unopened(DeviceOptions::default(), sink, known, &self.ports)
    }

    fn probe<'a>(
        &'a self,
        _: &'a WantedDevice,
        _: &'a [WantedDevice],
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async { Ok(()) })
    }

    fn retain(&self, _: &[[u8; 16]]) {}
}

#[test]
fn a_requested_check_keeps_the_items_pending_until_it_has_run_also_under_a_new_leader() {
    let mut site = Site::new();
    let (path, fake) = site.connect("store", GitLab::default());
    site.put("app", &json!({"k": "v"}));
    site.associate(&path, "secret/app");
    site.run();
    fake.lock().unwrap().put("K", "drift");
    site.net.set_faults(|_| Fault::Lost);
    site.write(&format!("{path}/reconcile"), &json!({})).unwrap();
    site.crash();
    for _ in 0..20 {
        assert_ne!(site.statuses(&path)["K"], "synced");
        site.run_for(1, 1000);
    }
    site.net.heal();
    site.run_for(15, 1000);
    assert_eq!(
        (&*site.statuses(&path)["K"], &*fake.lock().unwrap().values()["K"]),
        ("synced", "v")
    );
}

#[test]
fn a_deletion_counts_only_if_the_copy_is_gone_and_a_rename_keeps_the_last_copy() {
    let site = Site::new();
    let (path, fake) = site.connect("store", GitLab::default());
    let names = || Vec::from_iter(fake.lock().unwrap().values().into_keys());
    site.put("app", &json!({"k": "destination"}));
    site.associate(&path, "secret/app");
    site.run();
    fake.lock().unwrap().put("NEW", "theirs");
    site.write(&path, &json!({"secret_name_template": "NEW"})).unwrap();
    site.run_for(3, 1000);
    assert_eq!(names(), ["K", "NEW"]);
    assert_eq!(Vec::from_iter(site.statuses(&path).into_values()), ["failed", "failed"]);
    // A gap in our own message would show the value.
    assert!(site.items(&path)[1]["error"].as_str().unwrap().contains("at the destination"));

    fake.lock().unwrap().remove("NEW");
    site.net
        .set_faults(|it| if it.method() == "DELETE" { Fault::Status(200) } else { Fault::None });
    site.run_for(30, 1000);
    assert_eq!(Vec::from_iter(site.statuses(&path).into_values()), ["failed", "synced"]);
    site.net.heal();
    site.run_for(15, 1000);
    assert_eq!(names(), ["NEW"]);
}

#[test]
fn a_block_that_would_protect_nothing_says_so() {
    let site = Site::new();
    site.put("app/db", &json!({"k": "v"}));
    let block = |path: &str| site.post("sys/sync/blocks/set", &json!({"path": path}));
    assert_invalid(block("secret/app"));
    for (path, warnings) in [("app/", 0), ("app/db", 0), ("data/app/db", 1), ("typo/", 1)] {
        let response = block(&format!("secret/{path}")).unwrap();
        assert_eq!(response.warnings.len(), warnings, "{path}");
        assert_eq!(parsed(response.data)["exists"], warnings == 0, "{path}");
    }
}
