//! A node whose data and backups share a small volume.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use conclave_testkit::{Node, built, faketime_variables, program, run, wait_until};
use serde_json::json;
use tempfile::TempDir;

use super::{RUN, STATUS, backups, refused};
use crate::doctor::{Case, Doctor, Fixture, Problem, check};

struct Site {
    node: Node,
    /// The volume, which only the node's mount namespace has.
    volume: PathBuf,
    directory: TempDir,
}

impl Fixture for Site {
    fn doctor(&self) -> Doctor {
        self.node.doctor()
    }
}

#[test]
#[ignore = "needs user namespaces"]
fn old_backups_make_room_for_a_new_one_and_for_the_data() {
    let cases = [
        Case { id: "backups_thinned", cause: squeeze_backup, repair: add_space },
        Case { id: "backups_thinned", cause: squeeze_data, repair: add_space },
    ];
    check(&mut Site::start(Some(true), &[]), &cases);
}

fn squeeze_backup(site: &mut Site) {
    let before = site.backups();
    site.leave_mib(60);
    site.back_up();
    let after = site.backups();
    assert!(after.len() < before.len() && after.len() > before.len() / 2, "{after:?}");
    assert!(before.ends_with(&after[..after.len() - 1]), "the oldest go first: {after:?}");
    assert_ne!(site.node.api.get(STATUS)["data"]["last_thinned"], "");
    assert!(site.node.log().contains("deleted an old backup to make room"));
}

fn squeeze_data(site: &mut Site) {
    site.fill_with_backups();
    let before = site.backups();
    site.leave_mib(22);
    wait_until("the deletions", || site.backups().len() < before.len());
    site.node.api.retrying(&[507]).post("kv/new", json!({"a": 1}));
    assert_eq!(site.backups().last(), before.last());
}

fn add_space(site: &mut Site, problem: &Problem) {
    assert_eq!(problem.subject, "test");
    fs::remove_file(site.volume.join("filler")).unwrap();
}

#[test]
#[ignore = "needs user namespaces"]
fn a_block_without_the_key_thins_out_only_with_safeguards_and_never_in_vain() {
    let site = Site::start(None, &[]);
    site.leave_mib(60);
    site.fail_without_deleting();
    site.node.api.post("sys/config/safeguards", json!({"enabled": true}));
    site.back_up();
    site.leave_mib(34);
    site.fail_without_deleting();
}

#[test]
#[ignore = "needs faketime, user namespaces"]
fn nothing_is_thinned_out_during_a_clock_hold() {
    let file = [("FAKETIME_TIMESTAMP_FILE", "time"), ("FAKETIME_CACHE_DURATION", "1")];
    let variables = [&faketime_variables()[..], &file].concat();
    let mut site = Site::start(Some(true), &variables);
    site.leave_mib(60);
    let before = site.backups();
    fs::write(site.directory.path().join("later"), "+30d").unwrap();
    fs::rename(site.directory.path().join("later"), site.directory.path().join("time")).unwrap();
    site.node.wait_for_log("clock hold: the cluster time has jumped");
    site.fail_without_deleting();
    assert_eq!(site.backups(), before);
    site.node.api.post("sys/clock/confirm", json!({}));
    site.back_up();
}

impl Site {
    /// Starts a node with 2 MB of secrets and 20 backups on a volume of 256 MiB.
    fn start(thin_out: Option<bool>, variables: &[(&str, &str)]) -> Self {
        let _ = ["unshare", "mount"].map(program);
        let directory = tempfile::tempdir().unwrap();
        let path = |name| directory.path().join(name).display().to_string();
        let (volume, pid) = (path("volume"), path("pid"));
        fs::create_dir(&volume).unwrap();
        fs::write(path("time"), "+0d").unwrap();
        let mut node = Node::new(&built("conclaved"), directory.path(), "one").unwrap();
        let schedule = json!({
            "interval": "1h", "retain": 24, "thin_out": thin_out,
            "storage_type": "local", "path_prefix": format!("{volume}/backups"),
        });
        let storage = json!({"raft": {"path": format!("{volume}/data")}});
        node.configure(&json!({"backup": {"test": schedule}, "storage": storage, "pid_file": pid}))
            .unwrap();
        let mount = r#"mount -t tmpfs -o size=256m none "$0" && exec "$@""#;
        let mut command = node.command_under(&["unshare", "-rm", "sh", "-c", mount, &volume]);
        node.spawn(command.current_dir(&directory).envs(variables.iter().copied())).unwrap();
        node.init(json!({"secret_shares": 1, "secret_threshold": 1}));
        node.api.retrying(&[503]).post("sys/mounts/kv", json!({"type": "kv"}));
        for name in ["kv/a", "kv/b"] {
            node.api.post(name, json!({"value": "x".repeat(1_000_000)}));
        }
        let pid = fs::read_to_string(pid).unwrap();
        let volume = format!("/proc/{}/root{volume}", pid.trim()).into();
        let site = Self { node, volume, directory };
        site.back_up();
        site.fill_with_backups();
        site
    }

    /// Replaces the older backups with 19 copies of the newest, which is quicker than taking them.
    fn fill_with_backups(&self) {
        let mut files = self.backups();
        let newest = files.pop().unwrap();
        files.iter().for_each(|file| fs::remove_file(file).unwrap());
        let series = newest.to_str().unwrap().rsplit_once('-').unwrap().0;
        for day in 10..29 {
            fs::copy(&newest, format!("{series}-202001{day}T000000.000Z.snap")).unwrap();
        }
    }

    fn back_up(&self) {
        let ran = self.node.api.retrying(&[503]).post(RUN, json!({}));
        assert_eq!(ran["data"], json!({"finished": true, "verified": true}));
    }

    fn fail_without_deleting(&self) {
        let before = self.backups();
        refused(&self.doctor(), &format!("conclave write -force {RUN}"), "not enough disk space");
        assert_eq!(self.backups(), before);
    }

    /// Takes all space but this much, as another program would.
    fn leave_mib(&self, mebibytes: u64) {
        let script = r#"rm -f "$0/filler"
            fallocate -l $(($(stat -f -c '%a * %S' "$0") - $1 * 1048576)) "$0/filler""#;
        run(Command::new("sh").args(["-ec", script]).arg(&self.volume).arg(mebibytes.to_string()));
    }

    fn backups(&self) -> Vec<PathBuf> {
        backups(&self.volume.join("backups"))
    }
}
