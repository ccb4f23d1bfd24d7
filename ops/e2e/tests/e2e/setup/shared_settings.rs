//! A joining node takes the settings that its member runs with.

use std::fs;

use conclave_e2e::run;
use serde_json::{Value, json};

use super::joining::{wait_for_ca, wait_for_voters};
use super::machine::{Machine, notes, text};

const EDITS: &str = r#"
max_lease_ttl  = "8h"
outbound_allow = ["db.example.com"]

backup "weekly" {
  interval     = "168h"
  storage_type = "local"
  path_prefix  = "backups/weekly"
}
"#;

fn append(machine: &Machine, text: &str) {
    let file = machine.path("conclave.hcl");
    fs::write(&file, fs::read_to_string(&file).unwrap() + text).unwrap();
}

#[test]
fn a_new_leader_behaves_like_the_node_that_was_edited_by_hand() {
    let (first, second) = (Machine::new(), Machine::new());
    let printed = first.set_up("--admin anna");
    append(&first, EDITS);
    first.edit_config("backup \"daily\"", "backup \"nightly\"");
    let _first = first.start();
    let anna = first.accept(text(&printed["link"]));
    // The node does not run with this yet.
    append(&first, "emulate_vault = true\n");

    // This code is older than the edits.
    let joined =
        second.set_up(&format!("--join {} --backup-dir safe", text(&printed["join_code"])));
    let taken = joined["settings"]["taken"].as_array().unwrap();
    for name in ["max_lease_ttl", "outbound_allow", "backup \"weekly\"", "audit \"file\" \"local\""]
    {
        assert!(taken.contains(&json!(name)), "{joined}");
    }
    assert_eq!(joined["settings"]["left_out"], json!(["backup \"daily\""]));
    let written = fs::read_to_string(second.path("conclave.hcl")).unwrap();
    assert!(!written.contains("emulate_vault") && !written.contains("daily"), "{written}");
    assert!(!written.contains(first.home.path().to_str().unwrap()), "{written}");
    assert!(second.home.path().join("safe/weekly").is_dir(), "{written}");

    let _second = second.start();
    wait_for_voters(&anna, 2);
    wait_for_ca(&second, &first);
    let api = second.api().with_token(anna.token());
    let at_second = api.retrying(&[429, 474, 501, 503]);
    at_second.wait_for_status("sys/health?standbyok=true", 200);
    at_second.wait_for("sys/leader", |leader| {
        if leader["is_self"] == false {
            anna.request("POST", "sys/step-down", json!({}));
        }
        leader["is_self"] == true
    });
    let token = at_second.post("auth/token/create", json!({"ttl": "700h"}));
    assert_eq!(token["auth"]["lease_duration"], 8 * 3600);
    let weekly = anna.retrying(&[503]).get("sys/storage/raft/snapshot-auto/status/weekly");
    assert_eq!(weekly["data"]["consecutive_errors"], 0);
    for machine in [&first, &second] {
        let log = fs::read_to_string(machine.home.path().join("log")).unwrap();
        assert!(!log.contains("settings differ"), "{log}");
    }
}

#[test]
fn what_cannot_be_taken_is_named_and_an_earlier_code_still_works() {
    let [first, second, third] = [(); 3].map(|()| Machine::new());
    first.set_up("--admin anna");
    fs::write(first.path("join.secret"), "5a".repeat(32)).unwrap();
    // The endpoint is refused before any request.
    let bucket = r#"backup "far" { interval = "1h" storage_type = "aws-s3" aws_s3_bucket = "b"
        aws_s3_endpoint = "http://anna:hunter2@127.0.0.1:1" }"#;
    append(&first, &format!("join_secret_file = \"join.secret\"\n{bucket}\n"));
    let _first = first.start();
    first.wait_until_ready();
    let code = first.join_code();
    assert!(code.len() < 80, "{code}");
    let said = notes(&mut second.setup(&format!("--join {code}")));
    for expected in [
        "Took the cluster's settings: ui, audit \"file\" \"local\", backup \"hourly\"",
        "did not take `backup \"far\"`, because `aws_s3_endpoint` may hold a credential",
        "did not take `join_secret_file`, because `join_secret_file` names /",
    ] {
        assert!(said.contains(expected), "{said}");
    }
    let written = fs::read_to_string(second.path("conclave.hcl")).unwrap();
    assert!(!(said + &written).contains("hunter2"));

    let code = first.join_code();
    for file in fs::read_dir(first.path("data/tickets")).unwrap().map(|it| it.unwrap().path()) {
        let mut ticket: Value = fs::read_to_string(&file).unwrap().parse().unwrap();
        ticket.as_object_mut().unwrap().remove("settings_key").unwrap();
        fs::write(&file, ticket.to_string()).unwrap();
    }
    assert!(notes(&mut third.setup(&format!("--join {code}"))).contains("no settings were taken"));
    run(&mut third.verify());
}
