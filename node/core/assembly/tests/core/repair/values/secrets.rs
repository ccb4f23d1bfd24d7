//! KV secrets, and the permissions of lost values.

use std::collections::BTreeSet;

use conclave_core::testing::{CONTROL_GROUP, LoginBench, client_token, entity_id};
use conclave_history::Flush;
use conclave_kernel::testing::finish;
use proptest::prelude::*;

use super::*;

fn bench() -> Bench {
    let bench = Bench::new();
    post(&bench, "sys/config/trash", json!({"retention": "7d"}));
    post(&bench, "sys/mounts/old", json!({"type": "kv"}));
    bench
}

fn put(bench: &Bench, name: &str, text: &str) {
    post(bench, &format!("secret/data/{name}"), json!({"data": {"v": text}}));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    /// The clock stands still, so both halves write the same numbers at the same time.
    #[test]
    fn exactly_the_lost_versions_are_offered_once(
        writes in prop::collection::vec((0..4, 0..3_usize, any::<bool>()), 1..20),
    ) {
        let write = |bench: &Bench, phase| {
            let mut written = BTreeSet::new();
            for (index, &(_, name, is_large)) in writes.iter().enumerate().filter(|it| it.1.0 == phase) {
                let text = format!("{index},").repeat(if is_large { 3000 } else { 1 });
                put(bench, ["a", "a/b", "c"][name], &text);
                written.insert(text);
            }
            written
        };
        let east = bench();
        post(&east, "secret/config", json!({"max_versions": 50}));
        write(&east, 0);
        let west = east.fork();
        write(&west, 1);
        for phase in [2, 3] {
            let mut lost = write(&east, phase);
            west.repair_from(&east.freeze());
            for value in values(&west) {
                let path = value["path"].as_str().unwrap();
                let shown = get(&west, &route("show", path), "id", &value["id"]);
                prop_assert!(lost.remove(shown["data"]["v"].as_str().unwrap()));
                post(&west, &route("restore", path), json!({"version": value["version"]}));
                let read = west.read(&path.replacen('/', "/data/", 1)).unwrap();
                prop_assert_eq!(&read["data"], &shown["data"]);
            }
            prop_assert!(lost.is_empty() && values(&west).is_empty());
        }
    }
}

#[test]
fn a_lost_set_back_hides_no_write_and_invents_none() {
    const STEP_MS: i64 = 7_200_000;
    for is_restore in [false, true] {
        let east = bench();
        east.step_wall_clock_ms(STEP_MS);
        for name in ["shared", "deleted", "destroyed"] {
            put(&east, name, "1");
        }
        east.step_wall_clock_ms(-STEP_MS);
        let (west, backup) = (east.fork(), east.back_up());
        post(&east, "sys/clock/set-back", json!({}));
        east.wait_ms(1000);
        put(&east, "new", "1");
        post(&east, "secret/delete/deleted", json!({"versions": [1]}));
        post(&east, "secret/destroy/destroyed", json!({"versions": [1]}));
        let (report, repaired) = if is_restore {
            (east.restore(backup), &east)
        } else {
            (west.repair_from(&east), &west)
        };
        assert_eq!(paths(repaired), ["secret/new"], "{report:#}");
        assert_eq!(finding(&report, "secret/deleted")["kind"], "version-delete");
        assert_eq!(finding(&report, "secret/destroyed")["kind"], "version-destroy");
        let findings = report["findings"].as_array().unwrap();
        assert!(findings.iter().all(|it| it["kind"] != "record"), "{report:#}");
        restore(repaired, "secret/new").unwrap();
    }
}

#[test]
fn a_finding_names_each_lost_version() {
    let east = bench();
    put(&east, "a", "shared");
    let west = east.fork();
    for text in ["2", "3", "4"] {
        put(&east, "a", text);
    }
    post(&east, "secret/destroy/a", json!({"versions": [3]}));
    let found = finding(&west.repair_from(&east), "secret/a").to_string();
    assert!(found.contains("versions 2, 4 are missing") && found.contains("-version=4"), "{found}");
}

#[test]
fn a_large_version_is_kept_although_both_records_are_equal() {
    let east = bench();
    put(&east, "a", "shared");
    let west = east.fork();
    for (half, text) in [(&east, "e"), (&west, "w")] {
        put(half, "a", &text.repeat(9000));
    }
    west.repair_from(&east);
    assert_eq!(west.read(&route("show", "secret/a")).unwrap()["data"]["v"], "e".repeat(9000));
}

#[test]
fn many_and_large_versions_are_kept_and_listed() {
    let east = bench();
    post(&east, "secret/config", json!({"max_versions": 200}));
    let west = east.fork();
    (0..505).for_each(|number| put(&east, &format!("n/{}", number % 5), "x"));
    (0..2).for_each(|_| put(&east, "large", &"x".repeat((1 << 20) - 100)));
    assert_eq!(west.repair_from(&east)["complete"], true);
    assert_eq!(values(&west).len(), 507);
    restore(&west, "secret/large").unwrap();
}

#[test]
fn removals_are_reported_and_nothing_is_overwritten_unasked() {
    let east = bench();
    for name in ["destroyed", "deleted", "it's gone", "tagged"] {
        put(&east, name, "shared");
    }
    let west = east.fork();
    post(&east, "secret/destroy/destroyed", json!({"versions": [1]}));
    east.delete("secret/data/deleted").unwrap();
    east.delete("secret/metadata/it's gone").unwrap();
    post(&east, "secret/metadata/tagged", json!({"custom_metadata": {"owner": "ada"}}));
    for (bench, text) in [(&east, "east"), (&west, "west")] {
        for path in ["old/a", "old/b"] {
            post(bench, path, json!({"v": text}));
        }
    }
    let report = west.repair_from(&east);
    for (object, command) in [
        ("secret/destroyed", "conclave kv destroy -versions=1 secret/destroyed"),
        ("secret/deleted", "conclave kv delete -versions=1 secret/deleted"),
        ("secret/it's gone", r"conclave kv metadata delete secret/'it'\''s gone'"),
    ] {
        assert_eq!(
            finding(&report, object)["command"],
            format!("CONCLAVE_NAMESPACE=root {command}")
        );
    }
    for path in ["old/a", "secret/tagged"] {
        assert_invalid(restore(&west, path));
        assert!(paths(&west).contains(&path.to_owned()));
        post(&west, &route("restore", path), json!({"overwrite": true}));
        assert_eq!(finding(&west.lost_writes(), path)["status"], "restored");
    }
    assert_eq!(west.read("old/a").unwrap()["v"], "east");
    assert_eq!(west.read("secret/metadata/tagged").unwrap()["custom_metadata"]["owner"], "ada");

    post(&west, "sys/mounts/old/tune", json!({"options": {"version": "2"}}));
    west.maintain(3);
    assert_invalid(west.write(&route("restore", "old/b"), &json!({"to": "secret/b"})));
    post(&west, &route("restore", "old/b"), json!({"to": "old/c"}));
    assert_eq!(
        ["b", "c"].map(|it| west.read(&format!("old/data/{it}")).unwrap()["data"]["v"].clone()),
        ["west", "east"]
    );
}

#[test]
fn permanent_removals_leave_no_lost_copy() {
    let (east, names) =
        (bench(), ["early", "purged", "numbered", "same", "longer", "final", "other"]);
    names.iter().for_each(|name| put(&east, name, "shared"));
    post(&east, "sys/namespaces/team", json!({}));
    post(&east, "team/sys/mounts/kv", json!({"type": "kv"}));
    let west = east.fork();
    names.iter().for_each(|name| put(&east, name, "lost"));
    post(&east, "team/kv/a", json!({"v": "lost"}));
    let purge = |name| {
        west.delete(&format!("secret/metadata/{name}")).unwrap();
        post(&west, &format!("sys/trash/purge/secret/{name}"), json!({}));
    };
    let destroy = |bench: &Bench, name| {
        bench.post(&format!("secret/destroy/{name}"), &json!({"versions": [2]})).unwrap().warnings
    };
    purge("early");
    assert_eq!(
        finding(&west.repair_from(&east.freeze()), "secret/early")["status"],
        "needs_operator"
    );
    purge("purged");
    assert!(!west.lost_writes()["findings"].to_string().contains("secret/purged"));
    put(&west, "same", "lost");
    put(&west, "other", "west");
    assert_eq!(["numbered", "same", "other"].map(|name| destroy(&west, name).len()), [0, 0, 1]);
    destroy(&east, "longer");
    west.repair_from(&east);
    post(&west, "sys/config/trash", json!({"retention": 0}));
    west.delete("secret/metadata/final").unwrap();
    assert_eq!(paths(&west), ["secret/other"]);
    assert_eq!(post(&west, &route("purge", "secret/other"), json!({}))["purged"], 1);

    west.read("team/sys/lost-writes/show/kv/a").unwrap();
    west.delete("sys/namespaces/team").unwrap();
    post(&west, "sys/namespaces/team", json!({}));
    post(&west, "team/sys/mounts/kv", json!({"type": "kv"}));
    assert_eq!(code(west.read("team/sys/lost-writes/show/kv/a")), ErrorCode::NotFound);
}

#[test]
fn a_lost_value_needs_the_ordinary_permissions_and_approvals() {
    let east = bench();
    let west = LoginBench::on(east.fork());
    put(&east, "a", "lost");
    put(&east, "deleted", "lost");
    east.delete("secret/data/deleted").unwrap();
    west.repair_from(&east);
    // The rules below did not apply at the promotion, so no restore misses them.
    west.wait_ms(1);
    let [lead, user] = ["lead", "user"].map(|name| west.log_in(name, &json!({"policies": "p"})));
    post(&west, "identity/group/name/leads", json!({"member_entity_ids": entity_id(&lead)}));
    let grant = |own: &str, rule: &str| {
        let all = r#"capabilities = ["read", "update", "sudo"]"#;
        let text = format!(
            "path \"sys/*\" {{ {all} }}\npath \"sys/lost-writes/show/*\" {{ {all}\n{own} }}\n\
             path \"secret/data/*\" {{ capabilities = {rule} }}"
        );
        west.write_policy("p", &text);
    };
    let (token, approved) = (client_token(&user), format!("[\"read\"]\n{CONTROL_GROUP}"));
    let show = |path| west.get_as(&token, &route("show", path));
    let send = |verb, body| west.post_as(&token, &route(verb, "secret/a"), &body);
    let elsewhere = "[\"read\", \"create\"]\nconditions { source_cidrs = [\"10.0.0.0/8\"] }";
    for rule in [r#"["list"]"#, elsewhere, &approved, r#"["deny"]"#] {
        grant("", rule);
        let restores = [false, true].map(|it| send("restore", json!({"dry_run": it})));
        for result in restores.into_iter().chain([show("secret/a"), send("purge", json!({}))]) {
            assert_eq!(code(result), ErrorCode::PermissionDenied, "{rule}");
        }
    }
    assert_eq!(
        parsed(west.get_as(&token, "sys/lost-writes/values").unwrap().data)["values"],
        json!([])
    );
    for path in ["secret/a", "secret/deleted"] {
        assert_eq!(show(path).unwrap_err().message, show("secret/none").unwrap_err().message);
    }

    grant(CONTROL_GROUP, &approved);
    let held = parsed(show("secret/a").unwrap().wrap_info);
    let body = json!({"accessor": held["accessor"]});
    west.post_as(&client_token(&lead), "sys/control-group/authorize", &body).unwrap();
    let shown = west.post_as(&token, "sys/wrapping/unwrap", &json!({"token": held["token"]}));
    assert_eq!(parsed(shown.unwrap().data)["data"]["v"], "lost");

    grant("", r#"["read"]"#);
    assert_eq!(code(show("secret/deleted")), ErrorCode::PermissionDenied);
    assert!(show("secret/deleted").unwrap_err().message.contains("secret/undelete/deleted"));
    grant("", r#"["create"]"#);
    send("restore", json!({"dry_run": true})).unwrap();
    assert_eq!(code(send("restore", json!({"to": "secret/b"}))), ErrorCode::PermissionDenied);
    send("restore", json!({})).unwrap();
}

#[test]
fn the_access_history_has_the_show_and_the_restore() {
    let east = bench();
    let west = east.fork();
    put(&east, "a", "lost");
    west.repair_from(&east);
    let history = west.core.history();
    let flush =
        || finish(history.flush(Flush::Now, |batch| history.append("local", batch))).unwrap();
    history.start();
    flush();
    west.read(&route("show", "secret/a")).unwrap();
    restore(&west, "secret/a").unwrap();
    flush();
    let seen = get(&west, "sys/access/history", "path", &json!("secret/a")).to_string();
    assert!(seen.contains(r#":"read""#) && seen.contains(r#":"write""#), "{seen}");
}
