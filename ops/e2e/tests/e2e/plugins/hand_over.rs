//! Changes of leader while plugins create accounts and rotate passwords.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::{fs, thread};

use conclave_testkit::plugins::test_plugin;
use conclave_testkit::{Api, Node, Regions, run, wait_until};
use serde_json::Value::Null;
use serde_json::{Value, json};

use crate::plugins::fixture::{Fixture, install_in};

/// Mounts a secrets plugin at `p/` and a database plugin at `db/`. Their accounts are files in `shared`.
pub(crate) fn mount(api: &Api, plugins: &Path, shared: &Path, database_delay: &str) {
    let (api, (command, sha256)) = (api.retrying(&[503]), install_in(plugins, &test_plugin()));
    for kind in ["secret", "database"] {
        let entry = json!({"command": command, "sha256": sha256, "args": [kind]});
        api.post(&format!("sys/plugins/catalog/{kind}/test"), entry);
    }
    for user in ["root", "static"] {
        fs::write(shared.join(user), r#"{"credential": "first"}"#).unwrap();
    }
    api.post("sys/mounts/p", json!({"type": "test", "options": {"directory": shared}}));
    api.post("sys/mounts/db", json!({"type": "database"}));
    let connection = json!({"plugin_name": "test", "directory": shared, "delay": database_delay,
        "username": "root", "password": "first", "allowed_roles": "*"});
    api.post("db/config/main", connection);
    api.post("db/roles/account", json!({"db_name": "main"}));
    let role = json!({"db_name": "main", "username": "static", "rotation_period": "1h",
        "skip_import_rotation": true, "password": "first"});
    api.post("db/static-roles/static", role);
}

fn start(nodes: u8, config: &str, database_delay: &str) -> Fixture {
    let fixture = Fixture::start_with(nodes, config);
    mount(&fixture.api, &fixture.directory(), &fixture.shared(), database_delay);
    fixture
}

pub(crate) fn accounts(shared: &Path) -> BTreeSet<String> {
    let names = shared.read_dir().unwrap().map(|it| it.unwrap().file_name().into_string().unwrap());
    names.filter(|name| name.starts_with("account-")).collect()
}

/// The requests whose outcome is unknown.
fn unknown(api: &Api) -> Vec<Value> {
    let listing = api.retrying(&[503]).get("sys/leases/unknown");
    let calls = listing["data"]["calls"].as_array().unwrap().iter();
    calls.filter(|call| call["operation"] != "periodic").cloned().collect()
}

pub(crate) fn assert_static_password_works(api: &Api, shared: &Path) {
    let is_settled = |read: &Value| read["data"].is_object() && read["warnings"].is_null();
    let read = api.retrying(&[503]).wait_for("db/static-creds/static", is_settled);
    let user: Value = serde_json::from_slice(&fs::read(shared.join("static")).unwrap()).unwrap();
    assert_eq!(read["data"]["password"], user["credential"]);
}

/// One client for each of [`REQUESTS`]. They never retry.
#[derive(Default)]
struct Load {
    /// The node that they use; `None` stops them.
    entry: Mutex<Option<Api>>,
    responses: [AtomicUsize; REQUESTS.len()],
    delivered: Mutex<BTreeSet<String>>,
    failures: Mutex<Vec<String>>,
}

const REQUESTS: [(&str, &str); 4] = [
    ("GET", "db/creds/account"),
    ("GET", "p/outside/creds?delay=300ms"),
    ("POST", "db/rotate-role/static"),
    ("POST", "p/outside/rotate-root"),
];

impl Load {
    fn run(&self, client: usize) {
        let ((method, path), entry) = (REQUESTS[client], || self.entry.lock().unwrap().clone());
        let body = if method == "POST" { json!({"delay": "300ms"}) } else { Null };
        while let Some(api) = entry() {
            let (status, reply) = api.request(method, path, body.clone());
            if ![200, 204].contains(&status) {
                self.failures.lock().unwrap().push(format!("{path}: {status} {reply}"));
            }
            let name = reply["data"]["username"].as_str().map(str::to_owned);
            self.delivered.lock().unwrap().extend(name);
            self.responses[client].fetch_add(1, Relaxed);
        }
    }

    /// Moves the clients to a node, and waits until each has had a response from it.
    fn use_node(&self, api: Api) {
        *self.entry.lock().unwrap() = Some(api);
        for (count, before) in self.responses.each_ref().map(|it| (it, it.load(Relaxed))) {
            wait_until("two responses", || count.load(Relaxed) >= before + 2);
        }
    }
}

/// Takes turns at a step-down, a stop and a switchover.
fn change_leaders(cluster: &mut Regions, load: &Load, count: usize) {
    let mut regions = ["east", "west"];
    for round in 0..count {
        let (old, api) = (Node::leader(&cluster.nodes), cluster.api(regions[1]));
        match round % 3 {
            0 => _ = api.retrying(&[400, 503]).post("sys/step-down", Null),
            1 => {
                assert!(cluster.nodes[old].stop().unwrap().unwrap().success());
                let name = cluster.nodes[old].name.clone();
                cluster.restart(&name);
            }
            _ => {
                regions.reverse();
                let body = json!({"region": regions[0]});
                api.retrying(&[400, 503]).post("sys/storage/raft/region/switch", body);
                cluster.wait_for_state(regions[0], |state| {
                    state["switchover"].is_null() && state["voter_region"] == regions[0]
                });
            }
        }
        assert_ne!(Node::leader(&cluster.nodes), old);
        load.use_node(cluster.api(regions[1]));
    }
}

fn hand_over_under_load(count: usize) {
    let [plugins, shared] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    // Long election timeouts keep the quorum on a busy machine. A hand-over does not wait for them.
    let config = json!({"plugin_directory": plugins.path(), "plugin_writable_paths": [shared.path()],
        "raft": {"heartbeat_ms": 250, "election_timeout_ms_min": 5000, "election_timeout_ms_max": 6000}});
    let mut cluster =
        Regions::builder().voters("east", 3).replicas("west", 3).configure("", config).start();
    let api = cluster.api("west");
    let stabilization = json!({"server_stabilization_time": "1s"});
    api.retrying(&[503]).post("sys/storage/raft/autopilot/configuration", stabilization);
    mount(&api, plugins.path(), shared.path(), "300ms");
    let load = &Load { entry: Some(api.clone()).into(), ..Load::default() };
    thread::scope(|scope| {
        for client in 0..REQUESTS.len() {
            scope.spawn(move || load.run(client));
        }
        let changes = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            load.use_node(api.clone());
            change_leaders(&mut cluster, load, count);
        }));
        load.entry.lock().unwrap().take();
        changes.unwrap();
    });
    assert_eq!(*load.failures.lock().unwrap(), [""; 0]);
    let delivered = load.delivered.lock().unwrap();
    assert_eq!(accounts(shared.path()), *delivered);
    let leases = ["db/creds/account", "p/outside/creds"].map(|path| {
        let listing = api.retrying(&[503]).ok("LIST", &format!("sys/leases/lookup/{path}"), Null);
        listing["data"]["keys"].as_array().unwrap().len()
    });
    assert_eq!(leases[0] + leases[1], delivered.len());
    assert!(leases.iter().all(|leases| *leases >= count));
    assert_eq!(api.get("db/static-creds/static")["warnings"], Null);
    assert_static_password_works(&api, shared.path());
    assert_eq!(unknown(&api), [Null; 0]);
}

#[test]
#[ignore = "needs go"]
fn a_step_down_a_stop_and_a_switchover_lose_nothing() {
    hand_over_under_load(3);
}

#[test]
#[ignore = "faults: twenty hand-overs"]
fn twenty_hand_overs_lose_nothing() {
    hand_over_under_load(20);
}

#[test]
#[ignore = "needs go"]
fn a_seal_a_removal_and_the_crash_of_a_forwarding_node_lose_no_password() {
    let fixture = start(5, "", "");
    let (nodes, password) =
        (&fixture.cluster.nodes, || fs::read(fixture.shared().join("password")).ok());
    let mut serving = BTreeSet::from_iter(0..nodes.len());
    for change in ["sys/storage/raft/remove-peer", "sys/seal", "crash"] {
        let (leader, before) = (fixture.cluster.leader(), password());
        serving.remove(&leader);
        let (leader, entry) = (&nodes[leader], &nodes[*serving.first().unwrap()]);
        let rotate = || entry.api.request("POST", "p/outside/rotate-root", json!({"delay": "1s"}));
        thread::scope(|scope| {
            let rotation = scope.spawn(rotate);
            wait_until("the new password", || password() != before);
            if change == "crash" {
                entry.signal(conclave_testkit::Signal::KILL).unwrap();
                leader.api.retrying(&[500]).post("p/outside/rotate-root", Null);
            } else {
                let node = if change == "sys/seal" { leader } else { entry };
                node.api.retrying(&[503]).post(change, json!({"server_id": leader.name}));
                assert_eq!(rotation.join().unwrap().0, 204, "{change}");
            }
        });
    }
}

#[test]
#[ignore = "needs go"]
fn after_a_crash_each_account_without_a_lease_has_a_listed_call() {
    let mut fixture = start(3, "", "1h");
    let api = &fixture.cluster.follower();
    api.retrying(&[503]).get("p/outside/creds");
    thread::scope(|scope| {
        for path in ["db/creds/account", "p/outside/creds?delay=1h"].repeat(2) {
            scope.spawn(move || api.expect(503, "GET", path, Null));
        }
        wait_until("the accounts", || accounts(&fixture.shared()).len() == 5);
        assert_eq!(unknown(api), [Null; 0]);
        fixture.cluster.kill_leader();
    });
    assert_eq!(accounts(&fixture.shared()).len(), 5, "nothing ran twice");
    let table = run(&mut fixture.cluster.cli(&["lease", "unknown"]));
    assert_eq!(["creds/account", "outside/creds"].map(|it| table.matches(it).count()), [2, 2]);
    let leader = &fixture.cluster.nodes[fixture.cluster.leader()].api;
    let gauge = format!("conclave_outside_calls_unknown {}\n", table.matches("/ ").count());
    wait_until(&gauge, || leader.metrics().contains(&gauge));
    let calls = unknown(api);
    let ids = calls.iter().map(|call| call["id"].as_str().unwrap());
    run(fixture.cluster.cli(&["lease", "dismiss"]).args(ids));
    assert_eq!(unknown(api), [Null; 0]);
}

#[test]
#[ignore = "needs go"]
fn a_hung_mount_delays_no_other_and_its_held_request_moves_to_the_next_leader() {
    let fixture = start(3, r#"hand_over_timeout = "80s""#, "");
    let (api, old) = (&fixture.cluster.follower(), fixture.cluster.leader());
    let leader = &fixture.cluster.nodes[old];
    api.retrying(&[503]).get("p/echo");
    thread::scope(|scope| {
        scope.spawn(|| api.expect(500, "GET", "p/outside/creds?delay=1h", Null));
        wait_until("the account", || accounts(&fixture.shared()).len() == 1);
        scope.spawn(|| api.post("sys/step-down", Null));
        wait_until("the wait", || leader.log().contains("waits for outside calls"));
        let held = scope.spawn(|| api.get("p/outside/creds"));
        api.get("db/creds/account");
        assert!(!held.is_finished() && fixture.cluster.leader() == old);
        for child in leader.children() {
            drop(conclave_testkit::signal(child, conclave_testkit::Signal::KILL));
        }
    });
    assert_eq!((accounts(&fixture.shared()).len(), unknown(api).len()), (3, 1));
}

#[test]
#[ignore = "needs go"]
fn a_rotation_that_times_out_is_reported_with_the_password() {
    let fixture = start(1, r#"database_plugin_timeout = "1s""#, "1h");
    let api = &fixture.api;
    let error = api.expect(500, "POST", "db/rotate-role/static", Null).to_string();
    assert!(error.contains("timed out after 1 s"), "{error}");
    assert!(api.get("db/static-creds/static")["warnings"].to_string().contains("not finished"));
    api.post("db/config/main", json!({"delay": ""}));
    assert_static_password_works(api, &fixture.shared());
}

#[test]
#[ignore = "faults: waits for slow calls"]
fn slow_calls_have_their_own_limits_and_fence_no_other() {
    let fixture = start(1, r#"database_plugin_timeout = "30s""#, "20s");
    let write = |arguments: &[&str]| {
        let mut write = fixture.cluster.cli(&["write", "-f"]);
        run(write.args(arguments).env("VAULT_CLIENT_TIMEOUT", "90"));
    };
    thread::scope(|scope| {
        scope.spawn(|| write(&["p/outside/creds", "delay=70s"]));
        write(&["db/rotate-role/static"]);
        write(&["p/outside/rotate-root", "delay=50s"]);
    });
    assert_static_password_works(&fixture.api, &fixture.shared());
}

/// Sends a request that rotates the password, and calls `change` before the plugin has stored it.
fn during_rotation(fixture: &Fixture, path: &str, delay: &str, change: impl FnOnce()) {
    let password = || fs::read(fixture.shared().join("password")).ok();
    let (api, before) = (&fixture.api, password());
    thread::scope(|scope| {
        scope.spawn(|| api.retrying(&[503]).post(path, json!({"delay": delay})));
        wait_until("the new password", || password() != before);
        change();
    });
}

#[test]
#[ignore = "needs go"]
fn a_change_of_the_mount_lets_a_rotation_finish_and_succeed() {
    let fixture = start(1, "", "");
    let api = &fixture.api;
    during_rotation(&fixture, "p/outside/rotate-root", "7s", || {
        api.post("sys/plugins/reload/backend", json!({"mounts": "p"}));
        api.post("sys/mounts/p/tune", json!({"options": {"a": "b"}}));
        api.post("sys/remount", json!({"from": "p", "to": "q"}));
    });
    during_rotation(&fixture, "q/outside/rotate-root", "1s", || {
        api.ok("DELETE", "sys/mounts/q", Null);
    });
    assert_eq!(unknown(api), [Null; 0]);
}

#[test]
#[ignore = "needs go"]
fn a_step_down_and_a_reload_wait_for_a_plugins_own_rotation() {
    let fixture = start(3, "", "");
    let api = fixture.api.retrying(&[400, 503]);
    for (change, body) in
        [("sys/step-down", Null), ("sys/plugins/reload/backend", json!({"mounts": "p"}))]
    {
        during_rotation(&fixture, "p/outside/keep-rotating", "2s", || _ = api.post(change, body));
        api.post("p/outside/rotate-root", Null);
    }
}

/// The old backend owns the storage until its replacement has started.
#[test]
#[ignore = "needs go"]
fn a_backend_that_is_stopping_cannot_begin_a_rotation() {
    let fixture = start(1, "", "");
    let api = &fixture.api;
    api.post("p/outside/rotate-at-cleanup", json!({"delay": "3s"}));
    api.post("sys/plugins/reload/backend", json!({"mounts": "p"}));
    let outcome = || fs::read_to_string(fixture.shared().join("cleanup")).unwrap_or_default();
    wait_until("the cleanup", || !outcome().is_empty());
    assert!(outcome().contains("readonly storage"), "{}", outcome());
    api.post("p/outside/rotate-root", Null);
}

#[test]
#[ignore = "needs go"]
fn a_reply_that_the_plugin_lost_is_listed_and_a_step_down_warns() {
    let fixture = start(1, "", "");
    let warns = || {
        let output = fixture.cluster.cli(&["operator", "step-down"]).output().unwrap();
        String::from_utf8_lossy(&output.stderr).contains("lease unknown")
    };
    for (error, listed) in [
        ("invalid request_timeout for GEOFF", 0),
        ("dial tcp 127.0.0.1:389: connect: connection refused", 0),
        ("dial tcp 127.0.0.1:389: i/o timeout", 0),
        ("unable to read LDAP response packet: EOF", 1),
        ("read tcp 127.0.0.1:1->127.0.0.1:389: i/o timeout", 2),
        ("context deadline exceeded", 3),
    ] {
        fixture.api.expect(400, "POST", "p/respond", json!({"data": {"error": error}}));
        assert_eq!((unknown(&fixture.api).len(), warns()), (listed, listed > 0), "{error}");
    }
    assert!(!run(&mut fixture.cluster.cli(&["lease", "unknown"])).contains("n/a"));
}
