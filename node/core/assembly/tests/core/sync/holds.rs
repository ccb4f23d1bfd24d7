//! After a restore or a promotion, no old value replaces a newer copy until a user allows it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use conclave_core::testing::parsed;
use conclave_fakes::{GitHub, GitLab, SecretStore, Webhook};
use conclave_history::Flush;
use conclave_kernel::testing::finish;
use conclave_kernel::transaction::update;
use conclave_kernel::{ErrorCode, Operation};
use conclave_sync_state::{Destination, store};
use serde_json::{Value, json};

use super::Site;

/// A cluster that syncs `secret/r/` to one destination, under the names of the secrets.
pub(super) struct Synced<S> {
    pub(super) site: Site,
    pub(super) path: String,
    pub(super) fake: Arc<Mutex<S>>,
}

impl<S: SecretStore> Synced<S> {
    /// Syncs these secrets with the value `old`.
    pub(super) fn new(fake: S, names: &[&str]) -> Self {
        let site = Site::new();
        let (path, fake) = site.connect("store", fake);
        let naming = json!({"granularity": "secret-key", "secret_name_template": TEMPLATE});
        site.write(&path, &naming).unwrap();
        site.associate(&path, "secret/r/");
        let synced = Self { site, path, fake };
        names.iter().for_each(|name| synced.put(name, "old"));
        synced
    }

    pub(super) fn put(&self, name: &str, value: &str) {
        self.site.wait_ms(1000);
        self.site.put(&format!("r/{name}"), &json!({"k": value}));
        self.settle();
    }

    pub(super) fn delete(&self, name: &str) {
        let path = format!("secret/metadata/r/{name}");
        self.site.call(Operation::Delete, &path, &json!({})).unwrap();
        self.settle();
    }

    pub(super) fn settle(&self) {
        self.site.run_for(2, 500);
    }

    pub(super) fn reconcile(&self, body: &Value) -> Vec<String> {
        let warnings = self.site.post(&format!("{}/reconcile", self.path), body).unwrap().warnings;
        self.settle();
        warnings
    }

    /// The copies, as `NAME=VALUE`.
    pub(super) fn copies(&self) -> String {
        joined(self.fake.lock().unwrap().values())
    }

    /// The items, as `NAME=STATUS`.
    pub(super) fn statuses(&self) -> String {
        joined(self.site.statuses(&self.path))
    }

    /// The plan, as `NAME=ACTION`.
    pub(super) fn plan(&self, body: &Value) -> String {
        let plan = self.site.write(&format!("{}/plan", self.path), body).unwrap();
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        let items = plan["items"].as_array().unwrap().iter();
        joined(items.map(|it| (text(&it["name"]), text(&it["action"]))).collect())
    }

    /// Deletes the destination with its copies, and returns the warnings.
    pub(super) fn purge(&self) -> String {
        let query = [("purge", "true"), ("wait", "false")];
        let request = self.site.query_request(Operation::Delete, &self.path, &query);
        let warnings = self.site.send(&request).unwrap().warnings;
        self.site.run_for(5, 500);
        assert!(self.site.read(&self.path).is_err());
        warnings.join("\n")
    }

    fn flush_history(&self) {
        let history = self.site.core.history();
        finish(history.flush(Flush::Now, |batch| history.append("local", batch))).unwrap();
    }

    /// Runs `changes`, and then loses them without a trace, as a restore into a new cluster does.
    fn lose(&self, changes: impl FnOnce()) {
        let restore = self.site.ledger.back_up();
        changes();
        restore();
        self.settle();
    }

    /// Runs `changes`, and then promotes a replica that lacks them.
    fn promote_without(self, changes: impl FnOnce(&Self)) -> (Self, Site) {
        let replica = self.site.fork();
        changes(&self);
        replica.advance_clock_ms(self.site.now_ms() - replica.now_ms());
        let site = Site::on(replica);
        site.net.hosts.lock().unwrap().insert("store.test".into(), self.fake.clone());
        (Self { site, path: self.path, fake: self.fake }, self.site)
    }
}

fn joined(pairs: BTreeMap<String, String>) -> String {
    Vec::from_iter(pairs.iter().map(|(name, value)| format!("{name}={value}"))).join(" ")
}

const TEMPLATE: &str = "{{ .SecretBaseName }}";

#[test]
fn a_leak_report_names_the_copies_whose_values_are_lost() {
    for is_in_place in [true, false] {
        let it = Synced::new(GitLab::default(), &["CHANGED", "DELETED", "SAME"]);
        it.site.core.history().start();
        it.flush_history();
        let changes =
            || ["CHANGED", "DELETED", "LATER"].iter().for_each(|name| it.put(name, "new"));
        if is_in_place {
            let backup = it.site.back_up();
            changes();
            it.site.restore(backup);
        } else {
            it.lose(changes);
        }
        it.site.run_for(700, 50_000);
        it.delete("DELETED");
        // The history has a gap until the node reports again.
        it.flush_history();
        it.site.wait_ms(1000);
        it.site.write_policy("reader", r#"path "secret/*" { capabilities = ["read"] }"#);
        let token = it.site.create_token(&json!({"policies": ["reader"]}));
        let tasks = || {
            let report = it.site.write("sys/access/leak/report", &json!({"token": token})).unwrap();
            assert_eq!(report["unknown"], json!([]), "{is_in_place}: {report}");
            let tasks = report["manual"].as_array().unwrap().iter();
            String::from_iter(
                tasks.filter(|task| task["path"] == it.path).flat_map(|it| it["action"].as_str()),
            )
        };
        assert_eq!(tasks(), "", "no value has leaked");
        it.site.get_as(&token, "secret/data/r/SAME").unwrap();
        assert!(tasks().contains(r#": "CHANGED", "LATER"."#), "{}", tasks());
        it.reconcile(&json!({"release_held": true}));
        assert!(tasks().contains(r#": "LATER"."#), "{}", tasks());
        it.reconcile(&json!({"delete_orphaned": true}));
        assert_eq!(tasks(), "");
    }
}

#[test]
fn a_leak_report_names_the_held_copies_if_it_cannot_tell_what_was_read() {
    let it = Synced::new(GitLab::default(), &["A"]);
    it.site.core.history().start();
    it.flush_history();
    it.site.write_policy("reader", r#"path "secret/*" { capabilities = ["read"] }"#);
    it.site.write_policy(
        "reporter",
        r#"path "sys/access/leak/*" { capabilities = ["update", "sudo"] }"#,
    );
    let token = |policy| it.site.create_token(&json!({"policies": [policy]}));
    let (early, backup) = (token("reader"), it.site.back_up());
    it.put("A", "new");
    it.site.get_as(&early, "secret/data/r/A").unwrap();
    it.site.restore(backup);
    it.settle();
    let late = token("reader");
    it.site.get_as(&late, "secret/data/r/A").unwrap();
    for (caller, leaked, reason) in [
        (it.site.root_token.clone(), early, "discarded_writes"),
        (token("reporter"), late, "secrets_skipped"),
    ] {
        let report = it.site.post_as(&caller, "sys/access/leak/report", &json!({"token": leaked}));
        let report = parsed(report.unwrap().data);
        assert!(report["unknown"].to_string().contains(reason), "{report}");
        assert!(report["manual"].to_string().contains(&it.path), "{report}");
    }
}

#[test]
fn after_a_restore_a_leak_report_names_all_copies_of_an_unreadable_destination() {
    for is_restored in [false, true] {
        let it = Synced::new(GitLab::default(), &["A"]);
        it.site.core.history().start();
        it.flush_history();
        if is_restored {
            it.site.restore(it.site.back_up());
            it.settle();
        }
        it.put("B", "new");
        let damage = update(&it.site.barrier, |tx, _| {
            let stored = store::destinations(tx)?.remove(0);
            store::put_destination(tx, &Destination { settings: vec![0xff], ..stored })
        });
        finish(damage).unwrap();
        it.site.write_policy("reader", r#"path "secret/*" { capabilities = ["read"] }"#);
        let token = it.site.create_token(&json!({"policies": ["reader"]}));
        it.site.get_as(&token, "secret/data/r/A").unwrap();
        let report = it.site.write("sys/access/leak/report", &json!({"token": token})).unwrap();
        let mut actions = report["manual"].as_array().unwrap().iter().map(|task| &task["action"]);
        let names_all = |action: &Value| action.as_str().unwrap().contains(r#"value: "A", "B"."#);
        assert_eq!(actions.any(names_all), is_restored, "{report}");
    }
}

#[test]
fn changed_copies_are_held_until_they_are_released() {
    fn run(fake: impl SecretStore, same: &str) {
        let it = Synced::new(fake, &["CHANGED", "GONE", "SAME"]);
        it.lose(|| {
            it.put("CHANGED", "new");
            it.delete("GONE");
        });
        let held = format!("CHANGED=held GONE=held SAME={same}");
        assert_eq!(it.statuses(), held);
        assert!(it.plan(&json!({})).starts_with("CHANGED=hold GONE=hold"));

        // Neither the periodic drift check nor a scheduled one releases them.
        it.site.run_for(700, 50_000);
        assert!(it.reconcile(&json!({}))[0].contains("-release-held"));
        assert_eq!((it.copies().as_str(), it.statuses()), ("CHANGED=new SAME=old", held));

        let release = json!({"release_held": true});
        assert!(it.plan(&release).starts_with("CHANGED=update GONE="));
        assert_eq!(it.reconcile(&release), [""; 0]);
        assert_eq!(it.copies(), "CHANGED=old GONE=old SAME=old");
        assert_eq!(it.statuses(), "CHANGED=synced GONE=synced SAME=synced");
    }
    run(GitLab::default(), "synced");
    // GitHub shows no values, but the time of each change. A webhook shows nothing.
    run(GitHub::default(), "synced");
    run(Webhook::default(), "held");
}

#[test]
fn what_a_user_changes_after_a_promotion_is_synced() {
    let it = Synced::new(Webhook::default(), &["A", "B", "C", "D", "E"]);
    let (it, _) = it.promote_without(|old| old.put("A", "lost"));
    // This write precedes the lane's first step.
    it.put("B", "new");
    it.put("C", "new");
    it.put("F", "new");
    it.delete("D");
    it.site.write("sys/sync/blocks/set", &json!({"path": "secret/r/E"})).unwrap();
    it.settle();
    assert_eq!(it.copies(), "A=lost B=new C=new F=new");

    it.site.write("sys/sync/blocks/remove", &json!({"path": "secret/r/E"})).unwrap();
    it.settle();
    assert_eq!(it.statuses(), "A=held B=synced C=synced E=held F=synced");
}

#[test]
fn a_hold_outlasts_a_new_leader_new_settings_and_another_restore() {
    let mut it = Synced::new(GitLab::default(), &["A"]);
    it.lose(|| it.put("A", "new"));
    it.site.crash();
    it.site.write(&it.path, &json!({"protected": true})).unwrap();
    it.settle();
    it.lose(|| ());
    assert_eq!([it.copies(), it.statuses()], ["A=new", "A=held"]);

    // The old value goes to a name that never had another, but the newer copy stays.
    it.site.write(&it.path, &json!({"secret_name_template": "X_{{ .SecretBaseName }}"})).unwrap();
    it.settle();
    assert_eq!([it.copies(), it.statuses()], ["A=new X_A=old", "A=held X_A=synced"]);
}

#[test]
fn a_release_applies_only_to_its_own_epoch() {
    let it = Synced::new(Webhook::default(), &["A"]);
    it.lose(|| it.put("A", "new"));
    it.reconcile(&json!({"release_held": true}));
    let restore = it.site.ledger.back_up();
    it.put("A", "newer");
    restore();
    let early = it.site.post(&format!("{}/reconcile", it.path), &json!({"delete_orphaned": true}));
    assert_eq!(early.err().map(|it| it.code), Some(ErrorCode::Unavailable));
    it.settle();
    assert_eq!([it.copies(), it.statuses()], ["A=newer", "A=held"]);
}

#[test]
fn the_expiry_of_an_old_value_deletes_no_newer_copy() {
    let it = Synced::new(GitLab::default(), &[]);
    it.site.write("secret/config", &json!({"delete_version_after": "100s"})).unwrap();
    it.put("A", "old");
    it.lose(|| it.put("A", "new"));
    it.site.run_for(200, 10_000);
    assert_eq!([it.copies(), it.statuses()], ["A=new", "A=held"]);
}

#[test]
fn a_secret_without_versions_is_new_once_its_value_changes() {
    let it = Synced::new(Webhook::default(), &[]);
    it.site.write("sys/mounts/kv", &json!({"type": "kv"})).unwrap();
    it.site.associate(&it.path, "kv/");
    let put = |value: &str| {
        it.site.write("kv/A", &json!({"k": value})).unwrap();
        it.settle();
    };
    put("old");
    it.lose(|| put("lost"));
    assert_eq!([it.copies(), it.statuses()], ["A=lost", "A=held"]);
    put("new");
    assert_eq!([it.copies(), it.statuses()], ["A=new", "A=synced"]);
}

#[test]
fn a_source_that_is_added_again_is_held_but_a_new_destination_is_not() {
    let it = Synced::new(Webhook::default(), &[]);
    it.site.put("other/A", &json!({"k": "old"}));
    it.lose(|| {
        it.site.put("other/A", &json!({"k": "new"}));
        it.site.associate(&it.path, "secret/other/");
        it.settle();
    });
    let (path, _) = it.site.connect("second", Webhook::default());
    [&it.path, &path].iter().for_each(|path| it.site.associate(path, "secret/other/"));
    it.settle();
    assert_eq!([it.copies(), it.statuses()], ["A=new", "A=held"]);
    assert_eq!(it.site.statuses(&path)["A"], "synced");
}

#[test]
fn copies_without_a_record_are_shown_and_deleted_only_on_request() {
    let orphaned = || {
        let it = Synced::new(GitLab::default(), &["A"]);
        it.fake.lock().unwrap().put("THEIRS", "x");
        it.lose(|| it.put("LATER", "new"));
        assert_eq!(it.statuses(), "A=synced LATER=orphaned");
        it
    };
    let it = orphaned();
    it.reconcile(&json!({"release_held": true}));
    assert_eq!(it.plan(&json!({})), "A=none LATER=keep");
    let request = json!({"path": "secret/back", "prefix": "LATER"});
    it.site.write(&format!("{}/import", it.path), &request).unwrap();
    assert_eq!(it.site.read("secret/data/back/LATER").unwrap()["data"], json!({"value": "new"}));
    assert_eq!(it.plan(&json!({"delete_orphaned": true})), "A=none LATER=delete");
    it.reconcile(&json!({"delete_orphaned": true}));
    assert_eq!([it.copies(), it.statuses()], ["A=old THEIRS=x", "A=synced"]);

    let it = orphaned();
    assert_eq!(it.plan(&json!({"remove": true})), "A=delete LATER=keep");
    assert!(it.purge().contains(r#"orphaned copies (1) stay at the platform: "LATER""#));
    assert_eq!(it.copies(), "LATER=new THEIRS=x");
}

#[test]
fn a_mark_that_a_promotion_lost_applies_again() {
    let it = Synced::new(Webhook::default(), &["A"]);
    let (it, old) = it.promote_without(|old| {
        let mark = json!({"custom_metadata": {"conclave-sync": "never"}});
        old.site.write("secret/metadata/r/A", &mark).unwrap();
    });
    it.settle();
    it.site.repair_from(&old);
    it.settle();
    assert_eq!([it.copies(), it.statuses()], ["", "secret/r/A=skipped"]);
}

#[test]
fn a_channel_reports_held_items() {
    let it = Synced::new(Webhook::default(), &["A"]);
    let inbox = it.site.serve("ops", Webhook::default());
    let channel = json!({
        "url": "https://ops.test/hook", "signing_secret": Webhook::SIGNING_SECRET, "events": "sync",
    });
    it.site.write("sys/notifications/channels/ops", &channel).unwrap();
    it.lose(|| it.put("A", "new"));
    it.site.run_for(70, 5000);
    let messages = json!(inbox.lock().unwrap().messages).to_string();
    assert!(messages.contains("items whose copies may be newer: 1"), "{messages}");
}
