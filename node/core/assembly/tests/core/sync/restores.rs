//! A restore in place knows what each destination has, and keeps whatever stopped a sync.

use conclave_fakes::{GitHub, GitLab, SecretStore, Webhook};
use conclave_kernel::Operation;
use serde_json::json;

use super::holds::Synced;

#[test]
fn a_restore_names_and_holds_exactly_the_copies_that_changed() {
    fn run(fake: impl SecretStore) {
        let it = Synced::new(fake, &["CHANGED", "GONE", "REVERTED", "SAME"]);
        let backup = it.site.back_up();
        for name in ["CHANGED", "LATER", "REVERTED"] {
            it.put(name, "new");
        }
        it.put("REVERTED", "old");
        it.delete("GONE");
        let (copies, preview) = (it.copies(), it.site.preview_restore(&backup, &[]).unwrap());
        for outcome in [preview, it.site.restore(backup)] {
            let warnings = outcome["warnings"].to_string().replace("\\\"", "");
            assert!(
                warnings.contains(
                    "/store has copies that are newer than the backup (2): CHANGED, GONE;"
                ),
                "{warnings}"
            );
            assert!(warnings.contains("without a source in the backup (1): LATER;"), "{warnings}");
        }
        it.site.run_for(700, 50_000);
        it.reconcile(&json!({}));
        assert_eq!(it.copies(), copies);
        assert_eq!(
            it.statuses(),
            "CHANGED=held GONE=held LATER=orphaned REVERTED=synced SAME=synced"
        );

        it.put("GONE", "newest");
        it.reconcile(&json!({"release_held": true, "delete_orphaned": true}));
        assert_eq!(it.copies(), "CHANGED=old GONE=newest REVERTED=old SAME=old");
    }
    run(GitLab::default());
    run(GitHub::default());
    run(Webhook::default());
}

#[test]
fn holds_outlast_a_second_restore_and_end_when_the_first_is_undone() {
    let it = Synced::new(Webhook::default(), &["A"]);
    let old = it.site.back_up();
    it.put("A", "new");
    it.put("B", "new");
    let new = it.site.back_up();
    it.site.restore(old.clone());
    it.site.restore(old);
    it.settle();
    it.site.restore(it.site.back_up());
    it.settle();
    assert_eq!([it.copies(), it.statuses()], ["A=new B=new", "A=held B=orphaned"]);
    it.site.restore(new);
    it.settle();
    assert_eq!([it.copies(), it.statuses()], ["A=new B=new", "A=synced B=synced"]);
}

#[test]
fn a_purge_after_a_restore_leaves_and_names_the_later_copies() {
    let it = Synced::new(Webhook::default(), &["A"]);
    let backup = it.site.back_up();
    it.put("A", "new");
    it.put("LATER", "new");
    it.site.restore(backup);
    assert!(it.purge().starts_with("the orphaned copies (1) stay at the platform: \"LATER\"\n"));
    assert_eq!(it.copies(), "LATER=new");
}

#[test]
fn blocks_marks_removals_and_disconnections_outlive_a_restore() {
    let it = Synced::new(GitLab::default(), &["BLOCKED", "KEPT", "MARKED"]);
    let (site, (third, hook)) = (&it.site, it.site.connect("third", Webhook::default()));
    site.put("REMOVED", &json!({"k": "old"}));
    site.associate(&it.path, "secret/REMOVED");
    site.associate(&third, "secret/r/");
    it.settle();
    let backup = site.back_up();
    site.write("sys/sync/blocks/set", &json!({"path": "secret/r/BLOCKED"})).unwrap();
    let mark = json!({"custom_metadata": {"conclave-sync": "never"}});
    site.write("secret/metadata/r/MARKED", &mark).unwrap();
    let removal = format!("{}/associations/remove", it.path);
    site.write(&removal, &json!({"path": "secret/REMOVED"})).unwrap();
    let purge = [("purge", "true"), ("wait", "false")];
    site.send(&site.query_request(Operation::Delete, &third, &purge)).unwrap();
    site.run_for(5, 500);
    hook.lock().unwrap().messages.clear();

    let outcome = site.restore(backup);
    assert!(!outcome["warnings"].to_string().contains("sync destination"), "{outcome}");
    site.run_for(5, 500);
    it.put("KEPT", "new");
    assert_eq!(it.copies(), "KEPT=new");
    assert_eq!(it.statuses(), "KEPT=synced secret/r/BLOCKED=skipped secret/r/MARKED=skipped");
    assert!(site.read(&third).is_err() && hook.lock().unwrap().messages.is_empty());
}

#[test]
fn a_disabled_sync_stays_disabled_and_then_holds_its_items() {
    let it = Synced::new(Webhook::default(), &["A", "UNSENT"]);
    let disable = |is_set: bool| it.site.write("sys/sync/config", &json!({"disabled": is_set}));
    let backup = it.site.back_up();
    it.put("A", "new");
    disable(true).unwrap();
    it.put("UNSENT", "new");
    it.site.restore(backup);
    assert_eq!(it.site.read("sys/sync/config").unwrap()["disabled"], true);
    disable(false).unwrap();
    it.settle();
    assert_eq!([it.copies(), it.statuses()], ["A=new UNSENT=old", "A=held UNSENT=synced"]);
}

#[test]
fn a_block_that_a_restore_brings_back_deletes_nothing() {
    let it = Synced::new(GitLab::default(), &["A"]);
    let block = |verb: &str| {
        it.site.write(&format!("sys/sync/blocks/{verb}"), &json!({"path": "secret/r/A"})).unwrap();
        it.settle();
    };
    block("set");
    let backup = it.site.back_up();
    block("remove");
    it.site.restore(backup);
    it.settle();
    assert_eq!([it.copies(), it.statuses()], ["A=old", "A=orphaned secret/r/A=skipped"]);
}

#[test]
fn a_restore_names_the_destinations_that_the_backup_lacks() {
    let it = Synced::new(Webhook::default(), &["A"]);
    let backup = it.site.back_up();
    let (later, _) = it.site.connect("later", Webhook::default());
    it.site.associate(&later, "secret/r/");
    it.settle();
    let warnings = it.site.restore(backup)["warnings"].to_string();
    assert!(
        warnings.contains("lacks sync destination webhook/later; its copies (1) stay"),
        "{warnings}"
    );
}
