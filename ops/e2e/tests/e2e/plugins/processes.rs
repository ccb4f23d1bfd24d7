//! The sandbox and the supervision of plugin processes.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use conclave_testkit::{Signal, signal, wait_for, wait_until};
use serde_json::{Value, json};

use crate::plugins::database::start;
use crate::plugins::fixture::Fixture;

/// Has the plugin run a statement while it creates a user. Returns the password or the error.
fn execute(fixture: &Fixture, statement: &str) -> Result<String, String> {
    let role = json!({"db_name": "main", "creation_statements": statement});
    fixture.api.post("db/roles/probe", role);
    match fixture.api.request("GET", "db/creds/probe", Value::Null) {
        (200, body) => Ok(body["data"]["password"].as_str().unwrap().to_owned()),
        (_, body) => Err(body.to_string()),
    }
}

#[track_caller]
fn assert_fails(fixture: &Fixture, statement: &str, cause: &str) {
    let result = execute(fixture, statement);
    assert!(result.as_ref().is_err_and(|error| error.contains(cause)), "{statement}: {result:?}");
}

fn proc_file(pid: u32, name: &str) -> String {
    fs::read_to_string(format!("/proc/{pid}/{name}")).unwrap_or_default()
}

fn wait_for_exit(pid: u32) {
    wait_until("the process's exit", || proc_file(pid, "cmdline").is_empty());
}

#[test]
#[ignore = "needs go"]
fn a_plugin_reaches_shared_files_but_not_the_node() {
    let listed = tempfile::tempdir().unwrap();
    let fixture = start(1, &format!("plugin_readable_paths = [{:?}]", listed.path()));
    let (node, listed) = (&fixture.cluster.nodes[0], listed.path().display());
    let (config, pid) = (node.config_file.display(), node.pid);
    for statement in
        ["read /etc/passwd", "read /proc/self/status", "write $TMPDIR/a", &format!("read {listed}")]
    {
        execute(&fixture, statement).unwrap();
    }
    for statement in [
        format!("read {config}"),
        format!("read {}", node.directory().display()),
        format!("read /proc/{pid}/cmdline"),
        format!("read /proc/{pid}/mem"),
        format!("write {listed}/a"),
        format!("write {}/a", fixture.directory().display()),
        "read $TMPDIR/..".to_owned(),
    ] {
        assert_fails(&fixture, &statement, "permission denied");
    }
    execute(&fixture, "script $TMPDIR/script").unwrap();
    assert_fails(&fixture, &format!("script {}/a", fixture.shared().display()), "plugin sandbox");
    assert_fails(&fixture, &format!("read {config}"), "plugin_readable_paths");
    execute(&fixture, &format!("chmod {config}")).unwrap();
    assert_eq!(fs::metadata(&node.config_file).unwrap().permissions().mode() & 0o111, 0);
    assert_fails(&fixture, &format!("signal {pid}"), "operation not permitted");

    let plugin = fixture.process_of(&fixture.api, "main");
    assert!(proc_file(plugin, "status").contains("CapPrm:\t0000000000000000"));
    let niceness = |pid| proc_file(pid, "stat").split(' ').nth(18).unwrap().parse::<i32>().unwrap();
    assert_eq!(niceness(plugin), (niceness(pid) + 5).min(19));
    let environment = proc_file(plugin, "environ");
    assert!(environment.contains("TMPDIR=") && !environment.contains("CONCLAVE_"), "{environment}");
    for descriptor in fs::read_dir(format!("/proc/{plugin}/fd")).unwrap() {
        let file = fs::read_link(descriptor.unwrap().path()).unwrap_or_default();
        assert!(!file.starts_with(fixture.cluster.directory()), "{file:?}");
    }
}

#[test]
#[ignore = "needs go"]
fn only_a_multiplexed_plugin_shares_a_process_and_only_within_a_namespace() {
    let fixture = start(1, "");
    let (api, tenant) = (&fixture.api, fixture.api.with_namespace("team"));
    api.post("sys/namespaces/team", json!({}));
    fixture.mount_database(&tenant);
    fixture.register("database", "single", &["database", "single"]);
    let [main, second, a, b] =
        [("main", "files"), ("second", "files"), ("a", "single"), ("b", "single")].map(
            |(name, plugin)| {
                fixture.connect(api, name, plugin);
                fixture.process_of(api, name)
            },
        );
    let theirs = fixture.process_of(&tenant, "main");
    assert!(main == second && a != b && theirs != main);

    assert_fails(&fixture, "crash", "the plugin crashed (exit status: 2)");
    assert_ne!(fixture.process_of(api, "second"), main);
    assert_eq!((fixture.process_of(&tenant, "main"), fixture.process_of(api, "a")), (theirs, a));
    api.post("db/reset/a", Value::Null);
    assert_ne!(fixture.process_of(api, "a"), a);
    wait_for_exit(a);
}

#[test]
#[ignore = "needs go"]
fn a_failing_plugin_restarts_and_its_output_is_not_logged() {
    let fixture = start(1, "plugin_memory_limit = 268435456");
    let password = execute(&fixture, "print").unwrap();
    assert_fails(&fixture, "grant", "cannot grant with [redacted]");
    execute(&fixture, "reserve").unwrap();
    assert_fails(&fixture, "allocate", "exceeded its memory limit (plugin_memory_limit)");
    for _ in 0..2 {
        assert_fails(&fixture, "crash", "the plugin crashed");
        fixture.api.get("db/creds/main");
    }
    wait_for("the panic's location", || fixture.cluster.log().find("statements.go:"));
    let (log, metrics) = (fixture.cluster.log(), fixture.api.metrics());
    assert!(
        log.contains("a plugin crashed") && !log.contains(&password) && !log.contains("goroutine")
    );
    assert!(metrics.contains(r#"failures_total{kind="plugin",reason="memory"} 1"#), "{metrics}");
}

#[test]
#[ignore = "needs go"]
fn the_largest_plugin_with_its_helpers_gives_way_to_the_memory_budget() {
    let mut fixture = start(1, "memory_budget = 209715200");
    let (root, tenant) = (fixture.api.clone(), fixture.api.with_namespace("team"));
    root.post("sys/namespaces/team", json!({}));
    fixture.mount_database(&tenant);
    let [larger, smaller] = [&root, &tenant].map(|api| fixture.process_of(api, "main"));
    execute(&fixture, "keep 130").unwrap();
    fixture.api = tenant;
    execute(&fixture, "keep 70").unwrap();
    wait_for_exit(larger);

    fixture.api = root.clone();
    fixture.wait_for_plugin();
    assert_fails(&fixture, "helper 130", "memory_budget of 200 MiB is used up");
    assert_eq!(fixture.process_of(&root.with_namespace("team"), "main"), smaller);
    let metrics = root.metrics();
    for line in ["budget_bytes 209715200", r#"budget_evictions_total{kind="plugin"} 2"#] {
        assert!(metrics.contains(line), "{metrics}");
    }
}

#[test]
#[ignore = "needs go"]
fn a_plugin_and_its_children_and_files_end_when_the_node_seals_or_dies() {
    for seals in [true, false] {
        let mut fixture = start(1, "");
        let file = fixture.shared().join("child");
        execute(&fixture, &format!("spawn {}", file.display())).unwrap();
        let plugin = fixture.process_of(&fixture.api, "main");
        let directory = fs::read_link(format!("/proc/{plugin}/cwd")).unwrap();
        if seals {
            fixture.api.post("sys/seal", Value::Null);
        } else {
            fixture.cluster.nodes[0].kill().unwrap();
        }
        wait_for_exit(plugin);
        wait_for_exit(fs::read_to_string(file).unwrap().parse().unwrap());
        wait_until("the directory's removal", || !directory.exists());
    }
}

#[test]
#[ignore = "needs go"]
fn a_program_that_does_not_start_is_explained() {
    let fixture = start(1, "");
    let refusal = |name: &str| {
        fixture.api.expect(400, "POST", "db/config/new", json!({"plugin_name": name})).to_string()
    };
    for (name, text, cause) in [
        ("fails", "#!/bin/sh\necho no licence file >&2", "cannot be started: no licence file"),
        ("old", "#!/bin/sh\necho error parsing wrapping token >&2", "SDK of Vault 1.12"),
        ("prints", "#!/bin/sh\nexec yes", "not a plugin's handshake"),
        ("foreign", "#!/missing/loader", "cannot execute the file or its interpreter"),
    ] {
        let file = fixture.directory().join(name);
        fs::write(&file, text).unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o755)).unwrap();
        fixture.register_program("database", name, &file, &[]);
        let error = refusal(name);
        assert!(error.contains(cause), "{error}");
        fs::write(&file, "replaced").unwrap();
        assert!(refusal(name).contains("checksums did not match"));
    }
    fixture.register("database", "wrong", &["unknown-mode"]);
    wait_for("the back-off", || refusal("wrong").find("the next attempt is in"));
}

#[test]
#[ignore = "needs go"]
fn output_is_logged_if_the_operator_chooses_so() {
    let fixture = start(1, "unsafe_log_plugin_output = true");
    execute(&fixture, "log hello").unwrap();
    for text in ["logged hello", "printed hello"] {
        wait_for(text, || fixture.cluster.log().find(text));
    }
}

#[test]
#[ignore = "faults: waits for two time limits"]
fn a_hung_call_times_out_and_a_frozen_process_is_replaced() {
    let fixture = start(1, "");
    assert_fails(&fixture, "hang", "timed out");
    let frozen = fixture.process_of(&fixture.api, "main");
    signal(frozen, Signal::STOP).unwrap();
    assert_fails(&fixture, "", "stopped responding");
    wait_for_exit(frozen);
    fixture.wait_for_plugin();
    assert_ne!(fixture.process_of(&fixture.api, "main"), frozen);
}

#[test]
#[ignore = "needs go"]
fn plugins_restart_when_a_permitted_file_is_replaced() {
    let directory = tempfile::tempdir().unwrap();
    let [file, new] = ["token", "new"].map(|name| directory.path().join(name));
    fs::write(&file, "").unwrap();
    let fixture = start(1, &format!("plugin_readable_paths = [{file:?}]"));
    fixture.register("secret", "test", &["secret"]);
    fixture.api.post("sys/mounts/p", json!({"type": "test"}));
    let starts = || fixture.api.post("p/storage", json!({"key": "log/initialize/"}))["data"].take();
    let (before, old) = (starts(), fixture.process_of(&fixture.api, "main"));

    fs::write(&new, "").and_then(|()| fs::rename(&new, &file)).unwrap();
    wait_for("the new file", || execute(&fixture, &format!("read {}", file.display())).ok());
    wait_for_exit(old);
    wait_until("the mount's restart", || starts() != before);
}

#[test]
fn a_plugin_gets_only_the_proxy_and_the_listed_variables() {
    let environment = [("NO_PROXY", "127.0.0.1"), ("LISTED", "first"), ("OTHER", "second")];
    let fixture = Fixture::start_in(&environment, 1, r#"plugin_pass_env = ["LISTED"]"#);
    let file = fixture.directory().join("lengths");
    fs::write(&file, "#!/bin/sh\necho ${#NO_PROXY}-${#LISTED}-${#OTHER} >&2").unwrap();
    fs::set_permissions(&file, fs::Permissions::from_mode(0o755)).unwrap();
    fixture.register_program("secret", "lengths", &file, &[]);
    let error = fixture.api.expect(400, "POST", "sys/mounts/p", json!({"type": "lengths"}));
    assert!(error.to_string().contains("9-5-0"), "{error}");
}
