//! The list of problems: who sees what, dismissals, and the event `problem`.

use conclave_core::internal::problems::{Dismissal, Dismissals, Monitor};
use conclave_core::internal::tend_problems;
use conclave_core::testing::{assert_invalid, code, parsed};
use conclave_kernel::ErrorCode;
use conclave_kernel::testing::finish;
use prost::Message;
use serde_json::{Value, json};

use super::Site;
use super::notifications::{Inbox, body};

const EXPIRING: &str = "issuer_expiring";
const CHANNEL: &str = "sys/notifications/channels/ops";

/// A cluster whose namespaces `one/` and `two/` each have a CA that is about to expire.
fn tenants() -> Site {
    let site = Site::new();
    for name in ["one", "two"] {
        site.write(&format!("sys/namespaces/{name}"), &json!({})).unwrap();
        site.write(&format!("{name}/sys/mounts/pki"), &json!({"type": "pki"})).unwrap();
        let ca = json!({"common_name": name, "ttl": "48h", "key_type": "ec"});
        site.write(&format!("{name}/pki/root/generate/internal"), &ca).unwrap();
    }
    site.advance_clock_s(47 * 3600);
    site
}

/// The namespaces in which a part of a list has an expiring CA.
fn expiring(list: &Value, part: &str) -> Vec<String> {
    let found = list[part].as_array().unwrap().iter().filter(|it| it["id"] == EXPIRING);
    found.map(|it| it["namespace"].as_str().unwrap().to_owned()).collect()
}

fn listed(site: &Site, namespace: &str) -> Vec<String> {
    expiring(&site.read(&format!("{namespace}sys/problems")).unwrap(), "problems")
}

fn dismiss(site: &Site, namespace: &str, id: &str) -> Value {
    let body = json!({"id": id, "ttl": "10m", "reason": "planned"});
    site.write(&format!("{namespace}sys/problems/dismiss"), &body).unwrap()
}

#[test]
fn a_caller_sees_only_the_namespaces_in_which_it_may_read_the_list() {
    let site = tenants();
    assert_eq!(listed(&site, ""), ["one/", "two/"]);
    let own = site.read("one/sys/problems").unwrap();
    assert_eq!(
        (own["problems"].as_array().unwrap().len(), listed(&site, "one/")),
        (1, vec![String::new()])
    );
    assert_eq!(own["ready_for_secrets"], Value::Null);

    let rule = |path| format!("path \"{path}sys/problems\" {{ capabilities = [\"read\"] }}\n");
    site.write_policy("some", &["", "one/"].map(rule).concat());
    let token = site.create_token(&json!({"policies": ["some"]}));
    let list = parsed(site.get_as(&token, "sys/problems").unwrap().data);
    assert_eq!(expiring(&list, "problems"), ["one/"]);
    assert_eq!(list["unchecked"][0]["check"], "some namespaces below this one");
    assert!(!list.to_string().contains("two/"), "{list}");
    assert_eq!(code(site.get_as(&token, "two/sys/problems")), ErrorCode::PermissionDenied);
    let body = json!({"id": EXPIRING, "ttl": "1h", "reason": "r"});
    assert_eq!(
        code(site.post_as(&token, "sys/problems/dismiss", &body)),
        ErrorCode::PermissionDenied
    );
}

#[test]
fn a_dismissal_changes_only_its_own_namespace_s_list_until_it_ends() {
    let site = tenants();
    let hidden = dismiss(&site, "one/", EXPIRING);
    assert_eq!(hidden["problems"][0]["dismissal"]["reason"], "planned");
    assert_eq!(expiring(&site.read("one/sys/problems").unwrap(), "dismissed"), [""]);
    assert_eq!((listed(&site, "one/").len(), listed(&site, "").len()), (0, 2));

    assert_eq!(expiring(&dismiss(&site, "", EXPIRING), "problems"), ["one/", "two/"]);
    assert_eq!((listed(&site, "two/").len(), listed(&site, "").len()), (1, 0));
    assert_invalid(site.write("two/sys/problems/undismiss", &json!({"id": EXPIRING})));
    let shown = site.write("sys/problems/undismiss", &json!({"id": EXPIRING})).unwrap();
    assert_eq!(expiring(&shown, "problems"), listed(&site, ""));
    assert_eq!((listed(&site, "one/").len(), listed(&site, "").len()), (0, 2));

    site.advance_clock_s(601);
    assert_eq!(listed(&site, "one/"), [""]);
    dismiss(&site, "", "safeguards_off");
    assert_eq!(site.read("sys/problems").unwrap()["ready_for_secrets"], false);
}

#[test]
fn dismissing_one_namespace_s_problem_hides_no_other_s() {
    let site = tenants();
    let body = |path| json!({"id": EXPIRING, "namespace": path, "ttl": "1h", "reason": "planned"});
    site.write("sys/problems/dismiss", &body("one")).unwrap();
    assert_eq!(listed(&site, ""), ["two/"]);
    site.write("sys/problems/dismiss", &body("two/")).unwrap();
    site.write("sys/problems/undismiss", &json!({"id": EXPIRING, "namespace": "one/"})).unwrap();
    assert_eq!(listed(&site, ""), ["one/"]);

    let inbox = Inbox::open(&site, &format!("one/{CHANNEL}"), "one", &json!({"events": "problem"}));
    site.write("one/sys/problems/dismiss", &body("/")).unwrap();
    wait(&site, 130);
    assert_eq!([listed(&site, "one/"), inbox.lines()].concat(), [""; 0]);
}

#[test]
fn a_dismissal_may_name_each_problem_that_the_caller_can_list_and_no_other() {
    let site = tenants();
    let rule = |path, right| format!("path \"{path}\" {{ capabilities = [\"{right}\"] }}\n");
    let rules = [rule("sys/problems/*", "update"), rule("one/sys/problems", "read")];
    site.write_policy("some", &rules.concat());
    let token = site.create_token(&json!({"policies": ["some"]}));
    let send = |route: &str, body| site.post_as(&token, &format!("sys/problems/{route}"), &body);
    let body = |path| json!({"id": EXPIRING, "namespace": path, "ttl": "1h", "reason": "planned"});
    assert_eq!(code(send("dismiss", body("one"))), ErrorCode::PermissionDenied);
    assert_eq!(code(send("undismiss", json!({"id": EXPIRING}))), ErrorCode::PermissionDenied);

    site.write_policy("some", &(rules.concat() + &rule("sys/problems", "read")));
    assert_invalid(send("dismiss", body("two")));
    let hidden = send("dismiss", body("one"));
    assert_eq!(listed(&site, ""), ["two/"]);
    for response in [hidden, send("undismiss", json!({"id": EXPIRING}))] {
        assert_eq!(expiring(&parsed(response.unwrap().data), "problems"), ["one/"]);
    }
}

#[test]
fn a_bad_dismissal_is_refused_with_the_name_of_its_field() {
    let site = tenants();
    let valid = json!({"id": EXPIRING, "ttl": "1h", "reason": "planned"});
    for (field, value) in [
        ("id", Value::Null),
        ("id", json!("unknown")),
        // It is a problem of the root namespace.
        ("id", json!("safeguards_off")),
        ("subject", json!("other")),
        ("node", json!("other")),
        ("namespace", json!("two")),
        ("ttl", Value::Null),
        ("ttl", json!(0)),
        ("ttl", json!("366d")),
        ("reason", json!(" ")),
        ("reason", json!("a\nb")),
        ("reason", json!("x".repeat(513))),
    ] {
        let mut body = valid.clone();
        body[field] = value;
        let error = site.write("one/sys/problems/dismiss", &body).unwrap_err();
        assert!(error.message.contains(&format!("'{field}'")), "{body}: {error}");
        assert_eq!(error.code, ErrorCode::InvalidRequest);
    }
    site.set_feature_level(6);
    assert_invalid(site.write("one/sys/problems/dismiss", &valid));
    assert_invalid(site.write(CHANNEL, &body("ops", &json!({"events": "problem"}))));
}

#[test]
fn a_promotion_reports_no_lost_dismissal() {
    let site = tenants();
    let promoted = site.fork();
    dismiss(&site, "one/", EXPIRING);
    let report = promoted.repair_from(&site.bench);
    assert!(!report.to_string().contains("dismissal"), "{report}");
}

#[test]
fn dismissals_have_a_stable_layout() {
    let [id, reason, by] = ["i", "r", "b"].map(String::from);
    let (subject, node) = (Some(String::new()), Some("n".into()));
    let (from_ms, until_ms, namespace) = (4, 5, Some(String::new()));
    let entries = vec![Dismissal { id, subject, node, from_ms, until_ms, reason, by, namespace }];
    let golden = b"\x0a\x14\x0a\x01i\x12\x00\x1a\x01n\x20\x04\x28\x05\x32\x01r\x3a\x01b\x42\x00";
    assert_eq!(Dismissals { entries }.encode_to_vec(), golden);
}

/// Lets time pass while the leader keeps its list current.
fn wait(site: &Site, seconds: u64) {
    let mut monitor = Monitor::default();
    for _ in 0..seconds / 5 {
        finish(tend_problems(&site.leader, &mut monitor, site.now_ms())).unwrap();
        site.run_for(5, 1000);
    }
}

#[test]
fn a_problem_is_announced_once_when_it_appears_and_once_when_it_clears() {
    let mut site = tenants();
    let switch = |site: &Site, is_on: bool| {
        site.write("sys/config/safeguards", &json!({"enabled": is_on})).unwrap();
    };
    switch(&site, true);
    let events = json!({"events": "problem"});
    let ops = Inbox::open(&site, CHANNEL, "ops", &events);
    let one = Inbox::open(&site, &format!("one/{CHANNEL}"), "one", &events);
    let other = Inbox::open(&site, &format!("{CHANNEL}2"), "other", &json!({"events": "sync"}));
    wait(&site, 130);
    assert!(!ops.lines().concat().contains(EXPIRING));
    let [line] = one.lines().try_into().unwrap();
    assert!(line.starts_with("problem failing issuer_expiring pki/"), "{line}");

    // A problem that one scan finds causes no message.
    for (is_on, seconds) in [(false, 20), (true, 70)] {
        switch(&site, is_on);
        wait(&site, seconds);
    }
    assert_eq!(ops.lines(), [""; 0]);
    switch(&site, false);
    wait(&site, 70);
    assert_eq!(ops.lines(), ["problem failing safeguards_off"]);
    site.crash();
    wait(&site, 200);
    assert_eq!([ops.lines(), one.lines()].concat(), [""; 0]);

    switch(&site, true);
    dismiss(&site, "one/", EXPIRING);
    wait(&site, 70);
    assert_eq!(ops.lines(), ["problem ended safeguards_off"]);
    assert_eq!(one.lines(), [line.replace("failing", "ended")]);
    assert_eq!(other.lines(), [""; 0]);

    site.write_policy("channels", r#"path "sys/notifications/*" { capabilities = ["update"] }"#);
    let token = site.create_token(&json!({"policies": ["channels"]}));
    assert_eq!(code(site.post_as(&token, CHANNEL, &events)), ErrorCode::PermissionDenied);
}
