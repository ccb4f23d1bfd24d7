//! A node and its host: volumes of other users, memory that cannot be locked, and what memory holds
//! after sealing.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{FileExt as _, PermissionsExt as _, chown};

use anyhow::{Context, ensure};
use regex::bytes::Regex;
use serde_json::json;

use crate::operator::{Operator, config, until_logged};
use crate::plain::{Process, pause};

const NOBODY: u32 = 65_534;

/// Only root can give a directory to another user. It runs the node without capabilities, so that
/// the node is as unprivileged there as any user. Other users test the unreadable directory alone.
#[tokio::test]
async fn a_node_runs_on_a_volume_that_it_does_not_own() -> anyhow::Result<()> {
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
        let mut config = config(name, "01", &[]);
        config["storage"]["raft"]["data_bytes_max"] = json!(8_u64 << 30);
        let wrapper = if is_root { "setpriv --bounding-set=-all --inh-caps=-all" } else { "" };
        let node = Process::start_under(wrapper, directory.path(), name, &config, &[])?;
        let operator = Operator::init(&node).await?;
        operator.put(&node, "cubbyhole/a", r#"{"n":1}"#).await?;
        if is_root {
            until_logged(&[&node], "belongs to another user").await?;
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

/// In a user namespace the node has no `CAP_IPC_LOCK`, and the test may read its memory.
#[tokio::test]
async fn a_failed_mlock_is_reported_and_sealing_leaves_no_secret_in_memory() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let wrapper = "prlimit --memlock=0 unshare --user --map-root-user";
    let node = Process::start_under(wrapper, directory.path(), "a", &json!({}), &[])?;
    let shamir = r#"{"secret_shares":1,"secret_threshold":1}"#;
    let operator = Operator::init_with(&node, "keys", shamir).await?;
    let unseal = json!({"key": operator.share}).to_string();
    for (path, body) in [("sys/unseal", &*unseal), ("sys/seal", ""), ("sys/unseal", &unseal)] {
        operator.put(&node, path, body).await?;
    }
    until_logged(&[&node], "mlock failed").await?;

    let value = "canary-6f1d0c2b9a8e4d57";
    operator.put(&node, "sys/mounts/secret", r#"{"type":"kv-v2"}"#).await?;
    for copies in [1, 10, 100, 1000, 10_000] {
        let (path, data) = (format!("secret/data/{copies}"), json!({"v": value.repeat(copies)}));
        operator.put(&node, &path, &json!({"data": data}).to_string()).await?;
        operator.until(&node, ("GET", &path, ""), |read| read["data"]["data"] == data).await?;
    }
    operator.put(&node, "sys/seal", "").await?;

    let share = hex::decode(&operator.share)?;
    let control = node.folder.join("data").display().to_string();
    let patterns = [
        ("the data directory's path", control.as_bytes()),
        ("a value", value.as_bytes()),
        ("the root token", operator.token.as_bytes()),
        ("the share in hex", operator.share.as_bytes()),
        ("the share", &share),
    ];
    let mut found = Vec::new();
    // Requests in progress and background tasks may take a moment to end.
    for _ in 0..20 {
        found = search_memory(node.child.id(), &patterns)?;
        if found == [patterns[0].0] {
            return Ok(());
        }
        pause().await;
    }
    anyhow::bail!("the sealed node's memory holds {found:?}")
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
