//! Nodes on machines that offer less than this one. A seccomp filter imitates an older kernel.

use std::collections::BTreeMap;
use std::process::Command;

use conclave_testkit::{Node, Postgres, program, run, wait_until};
use seccompiler::SeccompCmpOp::{Ge, MaskedEq};
use seccompiler::{
    BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCondition, SeccompFilter, SeccompRule,
};
use serde_json::json;

use crate::doctor::Fixture as _;
use crate::plugins::database;
use crate::plugins::fixture::Fixture;
use crate::plugins::missing::wait_for_missing;

#[test]
#[ignore = "needs go, postgres"]
fn drivers_plugins_and_host_info_work_with_the_system_calls_of_linux_5_13() {
    let fixture = on_old_kernel(LAST_OF_LINUX_5_13, || database::start(1, ""));
    let (api, postgres) = (&fixture.api, Postgres::shared());
    fixture.process_of(api, "main");

    // Meanwhile, the driver's watchdog and the plugin's monitor both run several times.
    let slow = [r#"CREATE ROLE "{{name}}""#, "SELECT pg_sleep(2.5)"];
    fixture.cluster.mount_database(&postgres, "1h");
    api.post("database/roles/slow", json!({"db_name": "main", "creation_statements": slow}));
    let issued = api.get("database/creds/slow");
    let name = issued["data"]["username"].as_str().unwrap();
    let count = format!("SELECT count(*) FROM pg_roles WHERE rolname = '{name}'");
    assert_eq!(postgres.query(&count).unwrap(), "1");
    api.post("sys/leases/revoke", json!({"lease_id": issued["lease_id"]}));
    wait_until("the revocation", || postgres.query(&count).unwrap() == "0");

    fixture.process_of(api, "main");
    assert!(api.get("sys/host-info")["data"]["cpu_times"][0]["user"].is_number());
    let log = fixture.cluster.log();
    for failure in ["panicked", "crashed", "cannot run"] {
        assert!(!log.contains(failure), "{log}");
    }
}

#[test]
#[ignore = "needs go"]
fn a_leader_without_landlock_reports_it_and_hands_over() {
    let mut fixture = database::start(3, "");
    for index in 0..3 {
        on_old_kernel(LAST_OF_LINUX_5_12, || _ = restart(&mut fixture, index, &[]));
    }
    for node in &mut fixture.cluster.nodes {
        node.wait_for_log("plugins are disabled: cannot set up the sandbox: Landlock");
        wait_for_missing(node, 1);
    }
    fixture.api.retrying(&[503]).post("secret/data/a", json!({"data": {"a": "b"}}));

    let upgraded = (fixture.cluster.leader() + 1) % 3;
    restart(&mut fixture, upgraded, &[]);
    wait_until("the transfer", || fixture.cluster.leader() == upgraded);
    fixture.process_of(&fixture.api, "main");
}

#[test]
#[ignore = "needs go"]
fn without_landlock_plugins_run_with_a_warning_if_the_sandbox_is_optional() {
    let start = || database::start(1, "plugin_require_sandbox = false");
    let mut fixture = on_old_kernel(LAST_OF_LINUX_5_12, start);
    fixture.cluster.nodes[0].wait_for_log("plugins run without a complete sandbox");
    fixture.process_of(&fixture.api, "main");
}

#[test]
#[ignore = "needs go, user namespaces"]
fn a_node_that_cannot_run_a_child_process_reports_it_until_it_can() {
    let mut fixture = database::start(1, "");
    let _ = ["unshare", "mount"].map(program);
    let hide = r#"mount -t tmpfs none /proc && exec "$@""#;
    let wrapper = ["unshare", "--map-root-user", "--mount", "sh", "-c", hide, "sh"];
    let node = restart(&mut fixture, 0, &wrapper);
    node.wait_for_log("this node cannot run child processes");
    wait_for_missing(node, 1);
    node.doctor().wait_for("no_child_processes");

    let mut inside = Command::new(program("nsenter"));
    inside.args(["--user", "--mount", "--preserve-credentials", "--target", &node.pid.to_string()]);
    run(inside.args(["umount", "--no-mtab", "/proc"]));
    wait_for_missing(node, 0);
    node.doctor().wait_until_clear("no_child_processes");
    fixture.wait_for_plugin();
}

fn restart<'a>(fixture: &'a mut Fixture, index: usize, wrapper: &[&str]) -> &'a mut Node {
    let (keys, directory) = (fixture.cluster.unseal_keys(), fixture.directory());
    let config =
        json!({"plugin_directory": directory, "plugin_writable_paths": [fixture.shared()]});
    let node = &mut fixture.cluster.nodes[index];
    node.stop().unwrap();
    node.configure(&config).unwrap();
    node.spawn(&mut node.command_under(wrapper)).unwrap();
    node.unseal(&keys);
    node.api.retrying(&[503]).get("sys/mounts");
    node
}

/// The processes that `start` creates have no system call after `last`, and none of the options
/// that `prctl`, `madvise` and `memfd_create` gained after Linux 5.13.
fn on_old_kernel<T: Send>(last: i64, start: impl FnOnce() -> T + Send) -> T {
    let rule = |argument, operator, value| {
        let condition = SeccompCondition::new(argument, SeccompCmpArgLen::Dword, operator, value);
        SeccompRule::new(vec![condition.unwrap()]).unwrap()
    };
    let has_flag = |flag: u32| rule(1, MaskedEq(flag.into()), flag.into());
    let options = [
        (libc::SYS_prctl, vec![rule(0, Ge, PR_SCHED_CORE)]),
        (libc::SYS_madvise, vec![rule(2, Ge, MADV_POPULATE_READ)]),
        (libc::SYS_memfd_create, [libc::MFD_EXEC, libc::MFD_NOEXEC_SEAL].map(has_flag).into()),
    ];
    // A filter applies to one thread and to its descendants.
    let filtered = || {
        refuse(options.into(), libc::EINVAL);
        refuse((last + 1..512).map(|call| (call, Vec::new())).collect(), libc::ENOSYS);
        start()
    };
    std::thread::scope(|scope| scope.spawn(filtered).join().unwrap())
}

fn refuse(calls: BTreeMap<i64, Vec<SeccompRule>>, error: i32) {
    let action = SeccompAction::Errno(error.unsigned_abs());
    let architecture = std::env::consts::ARCH.try_into().unwrap();
    let filter = SeccompFilter::new(calls, SeccompAction::Allow, action, architecture).unwrap();
    seccompiler::apply_filter(&BpfProgram::try_from(filter).unwrap()).unwrap();
}

const LAST_OF_LINUX_5_12: i64 = libc::SYS_mount_setattr;
const LAST_OF_LINUX_5_13: i64 = libc::SYS_landlock_restrict_self;
/// Added in Linux 5.14. Later options, including `PR_GET_AUXV` of 6.4, have higher numbers.
const PR_SCHED_CORE: u64 = 62;
/// Added in Linux 5.14.
const MADV_POPULATE_READ: u64 = 22;
