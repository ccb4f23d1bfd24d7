//! Destinations and channels in the list of problems.

use conclave_fakes::{SecretStore, Webhook};
use serde_json::json;

use super::holds::Synced;
use super::{Fault, Site};
use crate::stored_problems::{Listed, NONE, listed};

#[test]
fn failed_items_are_listed_again_by_the_next_leader() {
    let mut it = Synced::new(Webhook::default(), &["A"]);
    assert_eq!(listed(&it.site, ""), NONE);
    it.site.net.set_faults(|_| Fault::Status(400));
    it.put("A", "new");
    assert_eq!(listed(&it.site, ""), ["sync_failing :webhook/store"]);

    it.site.crash();
    assert_eq!(Listed::of(&it.site, "").unchecked, [": secrets sync and notification channels"]);
    it.settle();
    assert_eq!(listed(&it.site, ""), ["sync_failing :webhook/store"]);
    it.site.write("sys/namespaces/team", &json!({})).unwrap();
    assert_eq!(listed(&it.site, "team/"), NONE);

    it.site.net.heal();
    it.reconcile(&json!({}));
    assert_eq!(listed(&it.site, ""), NONE);
}

#[test]
fn held_and_orphaned_copies_are_listed_until_a_user_decides() {
    let it = Synced::new(Webhook::default(), &["A"]);
    let backup = it.site.back_up();
    it.put("A", "new");
    it.put("B", "new");
    it.site.restore(backup);
    it.settle();
    let both = ["sync_held :webhook/store", "sync_orphaned :webhook/store"];
    assert_eq!(listed(&it.site, ""), both);
    it.reconcile(&json!({"release_held": true}));
    assert_eq!(listed(&it.site, ""), both[1..]);
    it.reconcile(&json!({"delete_orphaned": true}));
    assert_eq!(listed(&it.site, ""), NONE);
}

#[test]
fn a_channel_is_listed_in_its_namespace_until_its_message_is_delivered() {
    let mut site = Site::new();
    site.write("sys/namespaces/team", &json!({})).unwrap();
    site.write("team/sys/mounts/secret", &json!({"type": "kv"})).unwrap();
    let receiver = site.serve("ops", Webhook::default());
    let mut channel = receiver.lock().unwrap().settings("https://ops.test");
    (channel["events"], channel["paths"]) = ("secret".into(), "secret/".into());
    site.write("team/sys/notifications/channels/ops", &channel).unwrap();
    site.net.set_faults(|_| Fault::Status(400));
    site.write("team/secret/app", &json!({"password": "hunter2"})).unwrap();
    site.run_for(5, 500);
    site.crash();
    assert_eq!(listed(&site, ""), ["channel_failing team/:ops"]);

    site.net.heal();
    site.run_for(5, 500);
    assert_eq!(receiver.lock().unwrap().messages.len(), 1);
    assert_eq!(listed(&site, ""), NONE);
}
