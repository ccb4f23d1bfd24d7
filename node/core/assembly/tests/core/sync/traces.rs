//! What the history, the reviews, the leak report, deletions and the repair say and do about syncs.

use std::sync::{Arc, Mutex};

use conclave_core::testing::{Bench, parsed};
use conclave_fakes::{SecretStore, Webhook};
use conclave_history::Flush;
use conclave_kernel::pause::Pause;
use conclave_kernel::reserve::Level;
use conclave_kernel::testing::finish;
use conclave_kernel::{Error, Operation};
use serde_json::{Value, json};

use super::{Fault, Site};

const HOOK: &str = "sys/sync/destinations/webhook/hook";
const REPORT: &str = "sys/access/leak/report";
const REVOKE: &str = "sys/access/leak/revoke";

type Fake = Arc<Mutex<Webhook>>;

/// A recording cluster with the destination [`HOOK`], and the secrets `app/a`, `app/b` and `other`.
fn site() -> (Site, Fake) {
    let site = Site::new();
    let history = site.core.history();
    history.start();
    finish(history.flush(Flush::Now, |batch| history.append("local", batch))).unwrap();
    site.wait_ms(1000);
    for name in ["app/a", "app/b", "other"] {
        site.put(name, &json!({"password": format!("value of {name}")}));
    }
    let (_, fake) = site.connect("hook", Webhook::default());
    site.wait_ms(1000);
    (site, fake)
}

/// Connects [`HOOK`] in a new namespace, and syncs one secret. Returns the destination's path.
fn in_namespace(site: &Site, name: &str) -> (String, Fake) {
    site.write(&format!("sys/namespaces/{name}"), &json!({})).unwrap();
    site.write(&format!("{name}/sys/mounts/kv"), &json!({"type": "kv"})).unwrap();
    site.write(&format!("{name}/kv/a"), &json!({"k": "1"})).unwrap();
    let (path, fake) = (format!("{name}/{HOOK}"), site.serve(name, Webhook::default()));
    let settings = fake.lock().unwrap().settings(&format!("https://{name}.test"));
    site.write(&path, &settings).unwrap();
    site.associate(&path, "kv/a");
    site.run_for(1, 500);
    assert_eq!(copies(&fake), 1);
    (path, fake)
}

fn copies(fake: &Fake) -> usize {
    fake.lock().unwrap().values().len()
}

/// The given fields of each item, as sorted lines.
fn rows(list: &Value, fields: &str) -> Vec<String> {
    let row = |item: &Value| {
        let cells = fields.split(' ').map(|field| item[field].to_string().replace('"', ""));
        Vec::from_iter(cells).join(" ")
    };
    let mut rows = Vec::from_iter(list.as_array().unwrap().iter().map(row));
    rows.sort();
    rows
}

fn sources(site: &Bench, path: &str) -> Vec<String> {
    rows(&site.read(&format!("{path}/associations")).unwrap()["sources"], "path")
}

fn admin_token(site: &Site) -> String {
    let all = r#"path "*" { capabilities = ["create", "read", "update", "delete", "sudo"] }"#;
    site.write_policy("all", all);
    site.create_token(&json!({"policies": ["all"], "display_name": "build"}))
}

fn block(site: &Bench, verb: &str, path: &str) -> Result<Value, Error> {
    site.write(&format!("sys/sync/blocks/{verb}"), &json!({"path": path}))
}

fn dissociate(site: &Bench, destination: &str, path: &str) {
    site.write(&format!("{destination}/associations/remove"), &json!({"path": path})).unwrap();
}

#[test]
fn the_task_for_a_childs_held_copy_names_its_namespace() {
    let (site, _) = site();
    let (path, _fake) = in_namespace(&site, "team");
    let (token, backup) = (admin_token(&site), site.back_up());
    site.write("team/kv/a", &json!({"k": "2"})).unwrap();
    site.run_for(2, 500);
    site.restore(backup);
    let report = site.write(REPORT, &json!({"token": token})).unwrap();
    let task = report["manual"].as_array().unwrap().iter().find(|it| it["path"] == path);
    let action = task.expect("a task")["action"].as_str().unwrap();
    assert!(action.contains("reconcile -namespace=NAMESPACE "), "{action}");
    assert!(action.ends_with(r#"where NAMESPACE is "team/"."#), "{action}");
}

#[test]
fn each_sent_version_is_a_read_even_if_its_outcome_is_unknown() {
    let (site, _) = site();
    site.associate(HOOK, "secret/app/a");
    site.run();
    site.net.set_faults(|_| Fault::Unanswered);
    site.put("app/a", &json!({"password": "new"}));
    site.run();
    let query = site.query_request(Operation::Read, "sys/access/history", &[("path", "secret/")]);
    let entries = &parsed(site.send(&query).unwrap().data)["entries"];
    let mut reads = rows(entries, "action path version display_name");
    reads.retain(|row| row.starts_with("read"));
    assert_eq!(reads, [1, 2].map(|it| format!("read secret/app/a {it} sync-webhook/hook")));
    let uses = site.read("sys/access/last-use").unwrap();
    assert_eq!(rows(&uses["entries"], "path"), ["secret/app/a"]);
}

#[test]
fn a_secret_with_a_copy_is_not_unread_however_old_the_copy_is() {
    let (site, _) = site();
    site.associate(HOOK, "secret/app/");
    site.run();
    block(&site, "set", "secret/app/b").unwrap();
    site.run_for(1, 500);
    site.wait_ms(3_600_000);
    let body = json!({"kinds": ["unread_secret"], "unused_for": "10m"});
    let report = site.write("sys/access/hygiene", &body).unwrap();
    assert_eq!(rows(&report["findings"], "name"), ["secret/app/b", "secret/other"]);
}

#[test]
fn a_synced_static_role_is_used_and_reviewed_like_a_secret() {
    let (site, _) = site();
    site.serve("accounts", Webhook::default());
    site.write("sys/mounts/accounts", &json!({"type": "webhook"})).unwrap();
    site.write("accounts/config", &Webhook::default().settings("https://accounts.test")).unwrap();
    for name in ["app", "idle"] {
        let role = json!({"username": name, "rotation_period": "24h"});
        site.write(&format!("accounts/static-roles/{name}"), &role).unwrap();
    }
    site.associate(HOOK, "accounts/static-creds/app");
    site.run();
    let uses = rows(&site.read("sys/access/last-use").unwrap()["entries"], "path");
    assert_eq!(uses, ["accounts/static-creds/app", "accounts/static-roles/app"]);
    let review = site.write("sys/access/who-can", &json!({"path": "accounts/static-creds/app"}));
    assert_eq!(rows(&review.unwrap()["syncs"], "name"), ["hook"]);
    site.wait_ms(3_600_000);
    let body = json!({"kinds": ["unused_role"], "unused_for": "10m"});
    let report = site.write("sys/access/hygiene", &body).unwrap();
    assert_eq!(rows(&report["findings"], "name"), ["accounts/static-roles/idle"]);
}

#[test]
fn who_can_lists_the_destinations_of_a_secret_unless_it_is_blocked() {
    let (site, _) = site();
    site.associate(HOOK, "secret/app/");
    let ask = |body: Value| site.write("sys/access/who-can", &body).unwrap()["syncs"].take();
    let syncs = |path: &str| rows(&ask(json!({"path": path})), "type name source created_by");
    for path in ["secret/app/a", "secret/data/app/b", "secret/app/not/yet"] {
        assert_eq!(syncs(path), ["webhook hook secret/app/ root"], "{path}");
    }
    assert_eq!(
        ask(json!({"path": "secret/app/a"}))[0]["address"],
        site.read(HOOK).unwrap()["address"]
    );
    assert_eq!(ask(json!({"path": "secret/app/a", "capabilities": ["update"]})), json!([]));

    block(&site, "set", "secret/app/a").unwrap();
    let mark = json!({"custom_metadata": {"conclave-sync": "never"}});
    site.write("secret/metadata/app/b", &mark).unwrap();
    for path in ["secret/app/a", "secret/app/b", "secret/other", "sys/mounts"] {
        assert_eq!(syncs(path), [""; 0], "{path}");
    }
}

#[test]
fn revoking_a_leak_removes_the_associations_of_its_descendants_and_no_others() {
    let (site, fake) = site();
    let (token, set) = (admin_token(&site), format!("{HOOK}/associations/set"));
    site.post_as(&token, &set, &json!({"path": "secret/other"})).unwrap();
    site.run_for(60, 20_000);
    let child = site.create_child(&token, &json!({}));
    site.post_as(&child, &set, &json!({"path": "secret/app/"})).unwrap();
    site.run();
    site.put("app/a", &json!({"password": "rotated in vain"}));
    site.run();

    let body = json!({"token": token, "since": "30s"});
    let report = site.write(REPORT, &body).unwrap();
    let mut credentials = rows(&report["credentials"], "type id path status");
    credentials.retain(|row| row.starts_with("sync"));
    assert_eq!(credentials, ["sync webhook/hook:secret/app/ secret/app/ active"]);
    let secrets = rows(&report["secrets"], "path version status");
    assert_eq!(secrets, ["secret/app/a 2 unchanged", "secret/app/b 1 unchanged"]);

    let done = site.write(REVOKE, &body).unwrap();
    assert_eq!((&done["revoked"], &done["remaining"]), (&json!(3), &json!(0)));
    assert_eq!(rows(&done["unknown"], "reason"), ["changed_sync"]);
    site.put("app/a", &json!({"password": "safe at last"}));
    site.run_for(1, 500);
    assert_eq!((sources(&site, HOOK), copies(&fake)), (vec!["secret/other".to_owned()], 1));
    let secrets = rows(&site.write(REPORT, &body).unwrap()["secrets"], "path status");
    assert_eq!(secrets, ["secret/app/a changed", "secret/app/b unchanged"]);
}

#[test]
fn revoking_a_leak_deletes_the_destination_that_it_redirected_without_contacting_it() {
    let (site, own) = site();
    site.write(HOOK, &json!({"granularity": "secret-key"})).unwrap();
    site.put("app/b", &json!({"nested": {"password": "a nested value"}}));
    site.associate(HOOK, "secret/app/");
    site.run();
    let (token, theirs) = (admin_token(&site), site.serve("theirs", Webhook::default()));
    let settings = theirs.lock().unwrap().settings("https://theirs.test");
    site.post_as(&token, HOOK, &settings).unwrap();
    site.run_for(1, 500);
    assert_eq!(copies(&theirs), 2);
    site.write("auth/token/revoke", &json!({"token": token})).unwrap();

    let body = json!({"token": token});
    let report = site.write(REPORT, &body).unwrap();
    let mut credentials = rows(&report["credentials"], "status path");
    credentials.retain(|row| row.starts_with("active"));
    assert_eq!(credentials, ["active secret/app/".to_owned(), format!("active {HOOK}")]);
    let secrets = rows(&report["secrets"], "path status");
    assert_eq!(secrets, ["secret/app/a unchanged", "secret/app/b unchanged"]);

    let requests = site.net.requests();
    let done = site.write(REVOKE, &body).unwrap();
    assert_eq!((&done["remaining"], &done["complete"]), (&json!(0), &json!(false)));
    site.put("app/a", &json!({"password": "rotated"}));
    site.run_for(5, 500);
    assert_eq!((site.net.requests(), copies(&own)), (requests, 2));
    assert!(site.read(HOOK).is_err());
}

#[test]
fn disabling_a_mount_warns_of_the_copies_that_it_deletes() {
    let (site, fake) = site();
    let consequences = || {
        let body = json!({"operation": "delete", "path": "sys/mounts/secret", "advice_only": true});
        rows(&site.write("sys/internal/ui/consequences", &body).unwrap()["consequences"], "message")
    };
    assert_eq!(consequences(), [""; 0]);
    site.associate(HOOK, "secret/app/");
    site.run();
    let text = "disabling secret/ also deletes 2 synced copies at other platforms: webhook/hook";
    assert_eq!(consequences(), [text]);
    site.delete("sys/mounts/secret").unwrap();
    site.run_for(2, 500);
    assert_eq!(copies(&fake), 0);
}

#[test]
fn a_deleted_namespace_leaves_its_copies_and_syncs_again_after_a_restore() {
    let site = Site::new();
    let (path, fake) = in_namespace(&site, "team");
    let delete = site.request(Operation::Delete, "sys/namespaces/team", b"");
    let warnings = site.send(&delete).unwrap().warnings;
    assert!(warnings.iter().any(|it| it.contains("synced copies (1) stay")), "{warnings:?}");
    site.run_for(3, 500);
    site.maintain(3);
    assert_eq!(copies(&fake), 1);

    site.write("sys/trash/restore/team", &json!({})).unwrap();
    site.write("team/kv/a", &json!({"k": "2"})).unwrap();
    site.run_for(3, 500);
    assert_eq!(sources(&site, &path), ["kv/a"]);
    assert_eq!(fake.lock().unwrap().values()["a"], r#"{"k":"2"}"#);

    let id = site.kernel().namespaces.current().get("team/").unwrap().id().unwrap();
    site.send(&delete).unwrap();
    site.write("sys/trash/purge/team", &json!({})).unwrap();
    site.maintain(10);
    site.run_for(3, 500);
    let tx = &mut site.transaction();
    assert_eq!(tx.erase(id, 1).unwrap(), 0, "the namespace has no rows left");
    assert_eq!(tx.count(&conclave_kernel::rows::sync(&["namespaces"]), false).unwrap(), 0);
    assert_eq!(copies(&fake), 1);
}

#[test]
fn the_rows_survive_a_rotation_of_the_name_keys() {
    let (mut site, fake) = site();
    let (path, _) = in_namespace(&site, "team");
    site.associate(HOOK, "secret/app/");
    block(&site, "set", "secret/app/b").unwrap();
    site.run_for(1, 500);
    let before = [site.items(HOOK), site.items(&path)];
    site.write("sys/rotate/names", &json!({})).unwrap();
    site.wait_ms(3_600_000);
    site.maintain(20);
    assert_eq!(site.read("sys/rotate/names").unwrap()["in_progress"], false);
    site.crash();
    assert_eq!([site.items(HOOK), site.items(&path)], before);
    site.put("app/c", &json!({"k": "v"}));
    site.run_for(1, 500);
    assert_eq!(copies(&fake), 2);
}

#[test]
fn a_full_disk_accepts_everything_that_stops_a_sync() {
    let (site, fake) = site();
    let (token, set) = (admin_token(&site), format!("{HOOK}/associations/set"));
    site.post_as(&token, &set, &json!({"path": "secret/other"})).unwrap();
    site.associate(HOOK, "secret/app/a");
    site.associate(HOOK, "secret/app/b");
    site.run();
    *site.ledger.level.lock().unwrap() = Level::FirstHalf;
    assert!(site.write(&set, &json!({"path": "secret/app/"})).is_err());
    block(&site, "set", "secret/app/a").unwrap();
    dissociate(&site, HOOK, "secret/app/b");
    assert_eq!(site.write(REVOKE, &json!({"token": token})).unwrap()["remaining"], 0);
    assert_eq!(sources(&site, HOOK), ["secret/app/a"]);
    site.write("sys/sync/config", &json!({"disabled": true})).unwrap();
    site.write("sys/sync/config", &json!({"disabled": false})).unwrap();
    site.send(&site.query_request(Operation::Delete, HOOK, &[("purge", "true")])).unwrap();

    *site.ledger.level.lock().unwrap() = Level::Free;
    site.run_for(5, 500);
    assert_eq!(copies(&fake), 0);
    assert!(site.read(HOOK).is_err());
}

#[test]
fn resuming_a_restored_cluster_warns_of_its_destinations() {
    let (site, _) = site();
    site.associate(HOOK, "secret/app/");
    let warns = |route: &str| {
        let warnings = site.post(route, &json!({})).unwrap().warnings;
        warnings
            .iter()
            .any(|it| it.contains("sync to 1 destination; items whose copies may be newer"))
    };
    site.write("sys/pause", &json!({})).unwrap();
    assert!(!warns("sys/resume"));
    let ledger = site.barrier.ledger();
    finish(Pause::default().copied(1, 1).store(ledger.as_ref(), ledger.view().as_ref())).unwrap();
    assert!(warns("sys/resume-check") && warns("sys/resume") && !warns("sys/resume-check"));
}

#[test]
fn a_promotion_loses_nothing_that_stopped_a_sync() {
    let (east, _) = site();
    let [(kept, _), (purged, _)] =
        ["kept", "purged"].map(|it| east.connect(it, Webhook::default()));
    for (path, source) in [(HOOK, "app/a"), (HOOK, "app/b"), (&kept, "other"), (&purged, "other")] {
        east.associate(path, &format!("secret/{source}"));
    }
    for path in ["secret/lifted-east", "secret/lifted-west"] {
        block(&east, "set", path).unwrap();
    }
    east.run_for(1, 500);
    let west = east.fork();
    block(&west, "remove", "secret/lifted-west").unwrap();
    block(&west, "set", "secret/west").unwrap();

    let delete = |path: &str, flag: &str| {
        let query = [(flag, "true"), ("wait", "false")];
        east.send(&east.query_request(Operation::Delete, path, &query)).unwrap();
    };
    delete(&kept, "force_delete");
    dissociate(&east, HOOK, "secret/app/a");
    east.associate(HOOK, "secret/other");
    east.connect("new", Webhook::default());
    block(&east, "set", "secret/app/b").unwrap();
    block(&east, "remove", "secret/lifted-east").unwrap();
    east.run_for(2, 500);
    delete(&purged, "purge");
    east.write("sys/sync/config", &json!({"disabled": true})).unwrap();

    let report = west.repair_from(&east);
    let expected = [
        "needs_operator sys/sync/blocks",
        "needs_operator sys/sync/destinations/webhook/hook (secret/other)",
        "needs_operator sys/sync/destinations/webhook/new",
        "repaired sys/sync/blocks",
        "repaired sys/sync/config",
        "repaired sys/sync/destinations/webhook/hook (secret/app/a)",
        "repaired sys/sync/destinations/webhook/kept",
        "repaired sys/sync/destinations/webhook/purged",
    ];
    assert_eq!(rows(&report["findings"], "status object"), expected);
    assert_eq!(west.read("sys/sync/config").unwrap()["disabled"], true);
    let blocks = rows(&west.read("sys/sync/blocks").unwrap()["blocks"], "path");
    assert_eq!(blocks, ["secret/app/b", "secret/lifted-east", "secret/west"]);
    assert_eq!(sources(&west, HOOK), ["secret/app/b"]);

    let west = Site::on(west);
    let fakes = ["kept", "purged"].map(|name| west.serve(name, Webhook::default()));
    west.write("sys/sync/config", &json!({"disabled": false})).unwrap();
    west.run_for(5, 500);
    assert_eq!(fakes.map(|fake| fake.lock().unwrap().messages.len()), [0, 1]);
    assert!(west.read(&kept).is_err() && west.read(&purged).is_err());
}

#[test]
fn a_lost_namespace_syncs_only_after_it_is_restored() {
    let east = Site::new();
    let west = east.fork();
    in_namespace(&east, "team");
    west.repair_from(&east);
    let west = Site::on(west);
    let fake = west.serve("team", Webhook::default());
    west.run_for(3, 500);
    assert_eq!(copies(&fake), 0);
    west.write("sys/lost-writes/restore/team", &json!({})).unwrap();
    west.run_for(3, 500);
    // The returned node may have lagged behind the one that last synced.
    assert_eq!(west.statuses(&format!("team/{HOOK}"))["a"], "held");
    west.write(&format!("team/{HOOK}/reconcile"), &json!({"release_held": true})).unwrap();
    west.run_for(3, 500);
    assert_eq!(copies(&fake), 1);
}
