//! `conclave watch` and `vault events subscribe`.

use std::fs::{self, File};
use std::process::{Child, Command};
use std::sync::atomic::{AtomicBool, Ordering};

use conclave_e2e::{Cluster, run};
use conclave_testkit::{Watchdog, program, wait_for};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::changes::{commit, put, token, write};

/// A background process whose output goes to files.
struct Process(Child, TempDir, Watchdog);

impl Process {
    fn spawn(command: &mut Command) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let file = |name| File::create(directory.path().join(name)).unwrap();
        let child = command.stdout(file("out")).stderr(file("err")).spawn().unwrap();
        let watchdog = Watchdog::new("the watcher");
        watchdog.watch(&directory.path().join("err"), 0).unwrap();
        Self(child, directory, watchdog)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.1.path().join(name)).unwrap()
    }

    fn expect_note(&self, text: &str) {
        wait_for(text, || self.read("err").contains(text).then_some(()));
    }

    fn expect_failure(&self, cause: &str) {
        self.2.expect_exit();
        self.expect_note(cause);
    }

    fn events(&self) -> Vec<Value> {
        self.read("out").lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
    }

    fn at_least(&self, count: usize) -> Vec<Value> {
        wait_for("events", || Some(self.events()).filter(|events| events.len() >= count))
    }

    #[track_caller]
    fn expect(&self, expected: &[&str]) {
        let summary = |it: &Value| {
            format!("{} {} {}", it["type"], it["path"], it["version"]).replace('"', "")
        };
        assert_eq!(self.at_least(expected.len()).iter().map(summary).collect::<Vec<_>>(), expected);
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{:.2000}\n{:.2000}", self.read("out"), self.read("err"));
        }
        if let Ok(Some(status)) = self.0.try_wait() {
            self.2.record_exit(status);
        }
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Starts `conclave watch` at the leader, with the other nodes as its alternatives.
fn watch(cluster: &Cluster, token: &str, arguments: &[&str]) -> Process {
    let mut addresses: Vec<_> = cluster.nodes.iter().map(|node| &*node.api.address).collect();
    addresses.rotate_left(cluster.leader());
    let mut command = cluster.cli(&["watch", "-format=json"]);
    command.env("VAULT_ADDR", addresses.join(",")).env("VAULT_TOKEN", token);
    let watcher = Process::spawn(command.args(arguments));
    watcher.expect_note("Watching");
    watcher
}

fn after(event: &Value) -> String {
    format!("-after={}", event["revision"])
}

#[test]
fn watchers_see_exactly_the_committed_writes_through_three_leader_kills() {
    let mut cluster = Cluster::start_with(3, &["--plain-http", "--seal=static"], "");
    let apis: Vec<_> = cluster.nodes.iter().map(|node| node.api.clone()).collect();
    let watcher = watch(&cluster, Cluster::TOKEN, &["secret/app"]);
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for api in &apis {
            scope.spawn(|| {
                while !done.load(Ordering::Relaxed) {
                    api.request("POST", "secret/data/app", json!({"data": {}}));
                    std::thread::sleep(std::time::Duration::from_millis(20));
                }
            });
        }
        let kills = scope.spawn(|| {
            for _ in 0..3 {
                watcher.at_least(watcher.events().len() + 30);
                let index = cluster.leader();
                cluster.nodes[index].kill().unwrap();
                watcher.at_least(watcher.events().len() + 30);
                cluster.nodes[index].start().unwrap();
                apis[index].retrying(&[503]).wait_for_status("secret/data/app", 200);
            }
        });
        let outcome = kills.join();
        done.store(true, Ordering::Relaxed);
        outcome.unwrap();
    });
    let last = apis[0].retrying(&[503]).post("secret/data/app", json!({"data": {}}));
    let last = last["data"]["version"].as_u64().unwrap();
    let events = watcher.at_least(last as usize);
    let versions: Vec<_> = events.iter().map(|event| event["version"].as_u64().unwrap()).collect();
    assert_eq!(versions, Vec::from_iter(1..=last));
    for api in &apis {
        let flags = [&*format!("-address={}", api.address), &after(&events[0])];
        assert_eq!(watch(&cluster, Cluster::TOKEN, &flags).at_least(events.len() - 1), events[1..]);
    }
}

#[test]
fn every_kind_of_change_has_an_event() {
    let cluster = Cluster::shared();
    let api = cluster.api();
    api.post("sys/mounts/old", json!({"type": "kv"}));
    let [all, old, patches] =
        [&[][..], &["old/a"], &["-type=*patch"]].map(|it| watch(&cluster, Cluster::TOKEN, it));
    put(&api, "cubbyhole/a");
    commit(&api, &[write("secret/a"), write("old/a")]);
    api.post("sys/txn", json!({"operations": [write("secret/a")], "dry_run": true}));
    api.ok("PATCH", "secret/data/a", json!({"data": {}}));
    api.ok("DELETE", "secret/data/a", Value::Null);
    for route in ["undelete", "delete", "destroy"] {
        api.post(&format!("secret/{route}/a"), json!({"versions": [2]}));
    }
    api.post("secret/metadata/a", json!({"max_versions": 5}));
    api.ok("PATCH", "secret/metadata/a", json!({"max_versions": 6}));
    api.post("secret/copy/a", json!({"to": "b"}));
    api.post("secret/move/b", json!({"to": "c"}));
    api.ok("DELETE", "secret/metadata/a", Value::Null);
    api.ok("DELETE", "old/a", Value::Null);
    api.post("sys/remount", json!({"from": "old", "to": "older"}));
    api.ok("DELETE", "sys/mounts/older", Value::Null);
    all.expect(&[
        "kv-v2/data-write secret/a 1",
        "kv-v1/write old/a 0",
        "kv-v2/data-patch secret/a 2",
        "kv-v2/data-delete secret/a 2",
        "kv-v2/undelete secret/a 2",
        "kv-v2/delete secret/a 2",
        "kv-v2/destroy secret/a 2",
        "kv-v2/metadata-write secret/a 2",
        "kv-v2/metadata-patch secret/a 2",
        "kv-v2/data-write secret/b 2",
        "kv-v2/metadata-delete secret/b 0",
        "kv-v2/data-write secret/c 2",
        "kv-v2/metadata-delete secret/a 0",
        "kv-v1/delete old/a 0",
        "mount/move old/ 0",
        "mount/move older/ 0",
        "mount/disable older/ 0",
    ]);
    assert_eq!(all.events()[0]["revision"], all.events()[1]["revision"]);
    old.expect(&["kv-v1/write old/a 0", "kv-v1/delete old/a 0", "mount/move old/ 0"]);
    patches.expect(&["kv-v2/data-patch secret/a 2", "kv-v2/metadata-patch secret/a 2"]);
}

#[test]
fn a_commit_that_overflows_the_queue_is_delivered_whole() {
    let cluster = Cluster::shared();
    let watcher = watch(&cluster, Cluster::TOKEN, &[]);
    let writes: Vec<_> = (0..1000).map(|name| write(&format!("secret/from/{name}"))).collect();
    for chunk in writes.chunks(125) {
        commit(&cluster.api(), chunk);
    }
    cluster.api().post("secret/move/from", json!({"to": "to", "recursive": true}));
    put(&cluster.api(), "secret/data/last");
    assert_eq!(watcher.at_least(3001)[3000]["path"], "secret/last");
}

#[test]
fn policies_apply_at_delivery_and_the_watch_ends_with_its_token() {
    let cluster = Cluster::shared();
    let api = cluster.api();
    let rules = r#"
        path "secret/data/a" { capabilities = ["read"] }
        path "secret/data/b" { capabilities = ["read"], conditions { source_cidrs = ["192.0.2.1"] } }
        path "secret/data/c" { capabilities = ["subscribe"], subscribe_event_types = ["*delete"] }
        path "secret/data/d" { capabilities = ["subscribe"], subscribe_event_types = ["kv*"] }"#;
    let app = token(&api, rules, json!({}));
    let watcher = watch(&cluster, &app, &[]);
    let write_all = || commit(&api, &["secret/a", "secret/b", "secret/c", "secret/d"].map(write));
    write_all();
    watcher.at_least(2);
    let short =
        token(&api, r#"path "secret/data/b" { capabilities = ["read"] }"#, json!({"ttl": "1h"}));
    write_all();
    watcher.at_least(3);
    api.post("auth/token/revoke", json!({"token": app}));
    write_all();
    watcher.expect_failure("invalid token");
    watcher.expect(&[
        "kv-v2/data-write secret/a 1",
        "kv-v2/data-write secret/d 1",
        "kv-v2/data-write secret/b 2",
    ]);

    let idle = watch(&cluster, &short, &[]);
    api.post("auth/token/renew", json!({"token": short, "increment": "1s"}));
    idle.expect_failure("invalid token");
}

#[test]
fn a_watch_stays_in_its_namespace_and_pauses_while_that_is_sealed() {
    let cluster = Cluster::start(1);
    let api = cluster.api();
    let created = api.post(
        "sys/namespaces/team",
        json!({"seal": r#"seal "shamir" { shares = 1 threshold = 1 }"#}),
    );
    let unseal =
        || api.post("sys/namespaces/team/unseal", json!({"key": created["data"]["key_shares"][0]}));
    api.post("team/sys/mounts/secret", json!({"type": "kv-v2"}));
    let [root, team] =
        [&[][..], &["-namespace=team"]].map(|it| watch(&cluster, Cluster::TOKEN, it));
    let by_path = watch(&cluster, Cluster::TOKEN, &["team/secret/c"]);
    put(&api, "team/secret/data/a");
    api.post("sys/namespaces/team/seal", json!({}));
    put(&api, "secret/data/b");
    team.expect_note("sealed");
    unseal();
    put(&api, "team/secret/data/c");
    team.expect(&["kv-v2/data-write secret/a 1", "kv-v2/data-write secret/c 1"]);
    by_path.expect(&["kv-v2/data-write team/secret/c 1"]);
    root.expect(&["kv-v2/data-write secret/b 1"]);
}

#[test]
fn a_restore_or_an_unknown_position_requires_a_resync() {
    let cluster = Cluster::start(1);
    let watcher = watch(&cluster, Cluster::TOKEN, &["secret/"]);
    put(&cluster.api(), "secret/data/a");
    watcher.at_least(1);
    for action in ["save", "restore"] {
        run(&mut cluster.cli(&["operator", "snapshot", action, "backup"]));
    }
    watcher.at_least(2);
    put(&cluster.api(), "secret/data/a");
    watcher.expect(&[
        "kv-v2/data-write secret/a 1",
        "resync secret/ 0",
        "kv-v2/data-write secret/a 2",
    ]);
    let [old, new] = [0, 2].map(|index| after(&watcher.events()[index]));
    for flags in [&[&*old][..], &[&new, "-epoch=1"], &["-after=999999"]] {
        assert_eq!(watch(&cluster, Cluster::TOKEN, flags).at_least(1)[0]["type"], "resync");
    }
    let (status, error) =
        cluster.api().request("GET", "sys/events/subscribe/*?after=x", Value::Null);
    assert!(status == 400 && error.to_string().contains("'after'"), "{error}");
}

#[test]
#[ignore = "needs vault"]
fn the_vault_cli_subscribes_over_a_web_socket() {
    let cluster = Cluster::start_with(1, &[], "");
    let api = cluster.api();
    let rules = r#"path "secret/*" { capabilities = ["list", "subscribe"], subscribe_event_types = ["*"] }"#;
    let app = token(&api, rules, json!({}));
    let mut vault = cluster.command(program("vault"));
    let vault = Process::spawn(
        vault.args(["events", "subscribe", "kv-v2/data-*"]).env("VAULT_TOKEN", &app),
    );
    let event = wait_for("an event", || {
        put(&api, "secret/data/app");
        vault.events().pop()
    });
    assert_eq!(event["data"]["event_type"], "kv-v2/data-write");
    assert_eq!(event["data"]["event"]["metadata"]["data_path"], "secret/data/app");
    assert_eq!(event["data"]["plugin_info"]["plugin"], "kv");
    assert!(!event.to_string().contains("canary"));
    api.post("auth/token/revoke", json!({"token": app}));
    vault.expect_failure("invalid token");
}
