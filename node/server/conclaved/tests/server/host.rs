//! A node and its host: volumes that other users own or that are read-only, memory that cannot be
//! locked, and what remains in memory after sealing.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{FileExt as _, PermissionsExt as _, chown};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use conclave_testkit::{poll, program};
use regex::bytes::Regex;
use serde_json::{Value, json};

use crate::nodes::{self, CONCLAVED, static_seal};

const NOBODY: u32 = 65_534;

/// Only root can give a directory to another user. Other users test only the unreadable directory.
#[test]
#[ignore = "needs user namespaces"]
fn a_node_runs_on_a_volume_that_it_does_not_own() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let is_root = rustix::process::geteuid().is_root();
    for (name, mode) in [("group", 0o2775), ("all", 0o777)] {
        let volume = directory.path().join(name).join("data");
        let lost = volume.join("lost+found");
        fs::create_dir_all(&lost)?;
        if is_root {
            chown(&volume, Some(NOBODY), None)?;
            chown(&lost, Some(NOBODY), Some(NOBODY))?;
        }
        fs::set_permissions(&lost, Permissions::from_mode(0o000))?;
        fs::set_permissions(&volume, Permissions::from_mode(mode))?;
        let mut config = static_seal("01");
        config["storage"] = json!({"raft": {"data_bytes_max": 8_u64 << 30}});
        let mut node = nodes::prepare(directory.path(), name, &config);
        node.start()?;
        nodes::init(&mut node);
        node.api.retrying(&[503]).ok("PUT", "cubbyhole/a", json!({"n": 1}));
        if is_root {
            node.wait_for_log("belongs to another user");
        }
        for entry in fs::read_dir(&volume)? {
            let entry = entry?;
            let mode = entry.metadata()?.permissions().mode();
            ensure!(mode & 0o077 == 0, "{:?} has mode {mode:o}", entry.file_name());
        }
        fs::set_permissions(&lost, Permissions::from_mode(0o700))?;
    }
    Ok(())
}

/// Only root can give a directory to another user, so other users test only `--verify-only`.
#[test]
#[ignore = "needs setpriv"]
fn root_leaves_no_file_that_the_nodes_user_cannot_read() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let node = nodes::prepare(directory.path(), "a", &json!({"log_file": "server.log"}));
    let (data, log) = (node.directory().join("data"), node.directory().join("server.log"));
    let run = |arguments: &str| {
        let mut command = Command::new(CONCLAVED);
        command.args(arguments.split(' ')).arg("--config").arg(&node.config_file).output()
    };
    ensure!(run("server --verify-only")?.status.success() && !log.exists());
    node.configure(&json!({"log_file": "missing/server.log"}))?;
    ensure!(!run("server --verify-only")?.status.success());
    node.configure(&json!({"log_file": "server.log"}))?;
    if !rustix::process::geteuid().is_root() {
        return Ok(());
    }

    // First an empty directory of that user, then that user's data on a shared volume.
    for (owned, mode, entries) in [(data.clone(), 0o700, 0), (data.join("node"), 0o777, 1)] {
        fs::create_dir_all(&owned)?;
        chown(&owned, Some(NOBODY), None)?;
        fs::set_permissions(&data, Permissions::from_mode(mode))?;
        for command in ["server", "recover", "recover --confirm", "rejoin --yes"] {
            let errors = String::from_utf8(run(command)?.stderr)?;
            ensure!(errors.contains("sudo -u 'nobody'"), "{command}: {errors}");
            ensure!(fs::read_dir(&data)?.count() == entries && !log.exists(), "{command} wrote");
        }
    }

    // The reverse: without capabilities, root cannot read that user's files.
    fs::set_permissions(data.join("node"), Permissions::from_mode(0o700))?;
    program("setpriv");
    let unprivileged = ["setpriv", "--bounding-set=-all", "--inh-caps=-all"];
    let errors = String::from_utf8(node.command_under(&unprivileged).output()?.stderr)?;
    ensure!(errors.contains("node belongs to the user nobody") && errors.contains("chown -R root"));
    Ok(())
}

#[test]
#[ignore = "needs user namespaces"]
fn errors_on_a_read_only_file_system_name_the_systemd_setting() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let volume = tempfile::tempdir()?;
    let volume = volume.path().to_str().context("a path in UTF-8")?;
    let _ = ["unshare", "mount"].map(program);
    let mount = r#"mount -t tmpfs -o ro none "$0" && exec "$@""#;
    let wrapper = ["unshare", "--map-root-user", "--mount", "sh", "-c", mount, volume];
    for patch in [
        json!({"storage": {"raft": {"path": format!("{volume}/data")}}}),
        json!({"log_file": volume}),
        json!({"pid_file": format!("{volume}/pid")}),
    ] {
        let node = nodes::prepare(directory.path(), "refused", &patch);
        let errors = String::from_utf8(node.command_under(&wrapper).output()?.stderr)?;
        ensure!(errors.contains("ReadWritePaths"), "{patch}: {errors}");
    }

    let mut config = static_seal("01");
    config["audit_api_directory"] = json!(volume);
    config["backup"] =
        json!({"hourly": {"interval": "1h", "storage_type": "local", "path_prefix": volume}});
    let mut node = nodes::prepare(directory.path(), "running", &config);
    node.spawn(&mut node.command_under(&wrapper))?;
    nodes::init(&mut node);
    node.api.retrying(&[503]).ok("PUT", "sys/mounts/secret", json!({"type": "kv-v2"}));
    node.wait_for_log("ReadWritePaths");
    let device = json!({"type": "file", "options": {"file_path": format!("{volume}/audit.log")}});
    let (_, refusal) = node.api.request("PUT", "sys/audit/file", device);
    ensure!(refusal.to_string().contains("ReadWritePaths"), "{refusal}");
    Ok(())
}

/// In a user namespace the node has no `CAP_IPC_LOCK`, and the test may read its memory.
#[test]
#[ignore = "needs user namespaces"]
fn a_failed_mlock_is_reported_and_sealing_leaves_no_secret_in_memory() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let mut node = nodes::prepare(directory.path(), "a", &json!({}));
    let _ = ["prlimit", "unshare"].map(program);
    let wrapper = ["prlimit", "--memlock=0", "unshare", "--user", "--map-root-user"];
    node.spawn(&mut node.command_under(&wrapper))?;
    let share_hex = node.init(json!({"secret_shares": 1, "secret_threshold": 1})).remove(0);
    let api = node.api.clone();
    api.retrying(&[503]).ok("PUT", "sys/unseal", json!({"key": share_hex}));
    api.retrying(&[503]).ok("PUT", "sys/seal", Value::Null);
    api.retrying(&[503]).ok("PUT", "sys/unseal", json!({"key": share_hex}));
    node.wait_for_log("mlock failed");

    let value = "canary-6f1d0c2b9a8e4d57";
    api.retrying(&[503]).ok("PUT", "sys/mounts/secret", json!({"type": "kv-v2"}));
    for copies in [1, 10, 100, 1000, 10_000] {
        let (path, data) = (format!("secret/data/{copies}"), json!({"v": value.repeat(copies)}));
        api.retrying(&[503]).ok("PUT", &path, json!({"data": data}));
        api.retrying(&[503]).wait_for(&path, |read| read["data"]["data"] == data);
    }
    api.retrying(&[503]).ok("PUT", "sys/seal", Value::Null);

    let share = hex::decode(&share_hex)?;
    // The search must find this one, or it proves nothing.
    let control = node.directory().join("data").display().to_string();
    let patterns = [
        ("the data directory's path", control.as_bytes()),
        ("a value", value.as_bytes()),
        ("the root token", api.token().as_bytes()),
        ("the share in hex", share_hex.as_bytes()),
        ("the share", &share),
    ];
    let mut found = Vec::new();
    // Requests in progress and background tasks may take a moment to finish.
    let cleared = poll("the secrets to be erased", Duration::from_secs(10), || {
        found = search_memory(node.pid, &patterns).unwrap();
        (found == [patterns[0].0]).then_some(())
    });
    cleared.with_context(|| format!("the sealed node's memory holds {found:?}"))
}

/// The names of the patterns that occur in the writable memory of a process.
fn search_memory<'a>(pid: u32, patterns: &[(&'a str, &[u8])]) -> anyhow::Result<Vec<&'a str>> {
    let memory = File::open(format!("/proc/{pid}/mem"))?;
    let mut used = Vec::new();
    for line in fs::read_to_string(format!("/proc/{pid}/maps"))?.lines() {
        let Some((range, _)) = line.split_once(" rw") else { continue };
        let (start, end) = range.split_once('-').context("an address range")?;
        let (start, end) = (u64::from_str_radix(start, 16)?, u64::from_str_radix(end, 16)?);
        let mut page = [0; 4096];
        for address in (start..end).step_by(page.len()) {
            // A mapping may go away meanwhile.
            if memory.read_exact_at(&mut page, address).is_ok() && page != [0; 4096] {
                used.extend_from_slice(&page);
            }
        }
    }
    let occurs = |pattern: &[u8]| {
        let escaped: String = pattern.iter().map(|byte| format!("\\x{byte:02x}")).collect();
        Regex::new(&format!("(?-u){escaped}")).expect("it is a literal").is_match(&used)
    };
    Ok(patterns.iter().filter(|(_, pattern)| occurs(pattern)).map(|(name, _)| *name).collect())
}
