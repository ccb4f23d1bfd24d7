//! `conclaved rejoin`: moves a node's data aside, so that it joins as a new member at its next
//! start.
//!
//! It is for a node that is quarantined, or whose log, vote or identity is damaged. Nothing is
//! deleted. The node gets a new key and a new ID, because IDs are never reused.

use std::fs;
use std::io::{self, BufRead as _, Write as _};
use std::path::{Path, PathBuf};

use anyhow::Context;
use conclave_store::disk::RealDisk;

use super::{check_owner, config_flags};
use crate::config::Config;
use crate::data_dir::layout::parts_in;
use crate::files::{self, make_private_dir, write_private};
use crate::peer::JoinToken;

pub use crate::data_dir::layout::TOKEN_FILE;

/// `conclaved rejoin`
#[derive(clap::Args)]
pub struct Arguments {
    /// The node's configuration file or directory, as for `conclaved server`.
    #[arg(long, value_name = "PATH", required = true)]
    config: Vec<PathBuf>,
    /// A join token of the cluster (create one with `conclave operator join-token`). Needed if
    /// the configuration has neither `join_secret_file` nor `retry_join`, or those peers are gone.
    #[arg(long, value_name = "TOKEN")]
    token: Option<String>,
    /// Skips the confirmation prompt.
    #[arg(long)]
    yes: bool,
}

/// Moves the data aside.
///
/// # Errors
/// The node is running, the operator declined, or a file cannot be moved. The command can be
/// repeated.
pub fn run(arguments: Arguments) -> anyhow::Result<()> {
    let config = Config::load(&arguments.config)?;
    let data_dir = &config.storage.path;
    anyhow::ensure!(data_dir.is_dir(), "there is no data directory {}", data_dir.display());
    check_owner(data_dir)?;
    if let Some(token) = &arguments.token {
        JoinToken::decode(token)?;
    }
    // The lock also proves that the node is not running.
    let _lock = RealDisk::open(data_dir).context("stop the node first")?;
    let moved = parts_in(data_dir);
    if moved.is_empty() && arguments.token.is_none() {
        println!(
            "{} holds no node data: the node will join as a new member when it starts.",
            data_dir.display()
        );
        return Ok(());
    }
    if !arguments.yes {
        confirm(data_dir)?;
    }
    let aside = next_aside(data_dir)?;
    set_aside(data_dir, &aside, &moved)?;
    if let Some(token) = &arguments.token {
        write_private(&data_dir.join(TOKEN_FILE), token.trim().as_bytes())?;
    }
    let name = config.storage.node_name.as_str();
    let mib = files::bytes_in(&aside)
        .map_or_else(|_| "?".to_owned(), |b| b.div_ceil(1 << 20).to_string());
    println!("The data of {name} is in {} ({mib} MiB).", aside.display());
    print_next(&config, &arguments);
    print_deletion(&config, &aside);
    Ok(())
}

/// Prints how to delete the old data, which stays in the data directory and counts against its size
/// limit.
fn print_deletion(config: &Config, aside: &Path) {
    println!("Delete the old data once the node is a member again:");
    println!("  rm -r -- '{}'", aside.display());
    if config.storage.space.data_bytes_max.is_some() {
        println!("Until then it counts against storage.raft.data_bytes_max.");
    }
}

fn print_next(config: &Config, arguments: &Arguments) {
    let name = config.storage.node_name.as_str();
    let start = format!("conclaved server{}", config_flags(&arguments.config));
    let by_secret = config.join_secret_file.is_some() && !config.storage.retry_join.is_empty();
    if arguments.token.is_some() || by_secret {
        println!(
            "Start the node: it joins under its name with a new id, and the old id is removed."
        );
        println!("  {start}");
    } else if !config.storage.retry_join.is_empty() {
        println!(
            "Start the node and unseal it: it joins under its name with a new id, and the old id is removed."
        );
        println!("  {start}");
    } else {
        println!("The configuration has no retry_join. Start the node,");
        println!("  {start}");
        println!(
            "then join it by a token of `conclave operator join-token`, or run this again with --token."
        );
    }
    println!("A member of that name which is still alive has to be removed by an operator first:");
    println!("  conclave operator remove-peer {name}");
}

fn confirm(data_dir: &Path) -> anyhow::Result<()> {
    eprint!(
        "All data of the node in {} will be moved aside, and the node will rejoin its cluster. If it is the only node or the quorum is lost, use `conclaved recover` instead. Continue? [yes/no] ",
        data_dir.display()
    );
    io::stderr().flush()?;
    let mut input = String::new();
    io::stdin().lock().read_line(&mut input)?;
    anyhow::ensure!(input.trim() == "yes", "nothing was changed; enter yes, or pass --yes");
    Ok(())
}

/// The first unused `set-aside-N` directory.
fn next_aside(data_dir: &Path) -> anyhow::Result<PathBuf> {
    let free = (1..=ASIDES_MAX)
        .map(|number| data_dir.join(format!("set-aside-{number}")))
        .find(|path| fs::symlink_metadata(path).is_err());
    free.with_context(|| {
        format!("{} holds {ASIDES_MAX} sets of old data; delete some", data_dir.display())
    })
}

/// Moves the node's files and directories to `aside`, one at a time. The identity goes last, so
/// that a node whose move was interrupted does not start as a new one.
fn set_aside(data_dir: &Path, aside: &Path, parts: &[&str]) -> anyhow::Result<()> {
    make_private_dir(aside)?;
    for part in parts {
        let to = aside.join(part);
        if let Some(parent) = to.parent() {
            make_private_dir(parent)?;
        }
        fs::rename(data_dir.join(part), &to)
            .with_context(|| format!("moving {part} to {}; run this again", aside.display()))?;
        for directory in
            [data_dir.join(part).parent(), to.parent(), Some(data_dir)].into_iter().flatten()
        {
            fs::File::open(directory)?.sync_all()?;
        }
    }
    Ok(())
}

const ASIDES_MAX: u32 = 1_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_nodes_own_files_are_set_aside_and_never_over_older_ones() {
        let temporary = tempfile::tempdir().expect("a temporary directory");
        let data_dir = temporary.path();
        for round in 1..=2 {
            for file in ["log/mark", "node/identity", "tls/node.key", "tls/api.crt", "state/db"] {
                let path = data_dir.join(file);
                fs::create_dir_all(path.parent().expect("it has one")).expect("writable");
                fs::write(path, round.to_string()).expect("writable");
            }
            let aside = next_aside(data_dir).expect("a free name");
            set_aside(data_dir, &aside, &parts_in(data_dir)).expect("movable");
            assert!(parts_in(data_dir).is_empty());
            for file in ["log/mark", "node/identity", "tls/node.key", "state/db"] {
                let kept = data_dir.join(format!("set-aside-{round}")).join(file);
                assert_eq!(fs::read_to_string(kept).expect("readable"), round.to_string());
            }
        }
        assert!(data_dir.join("tls/api.crt").exists(), "the public listener's stays");
        let bytes = files::bytes_in(&data_dir.join("set-aside-1")).expect("readable");
        assert!(bytes >= 4 * 512, "{bytes}");
    }

    #[test]
    fn an_interrupted_move_can_be_resumed() {
        let temporary = tempfile::tempdir().expect("a temporary directory");
        let data_dir = temporary.path();
        for file in ["log/mark", "node/identity"] {
            let path = data_dir.join(file);
            fs::create_dir_all(path.parent().expect("it has one")).expect("writable");
            fs::write(path, "1").expect("writable");
        }
        set_aside(data_dir, &next_aside(data_dir).expect("free"), &["log"]).expect("movable");
        assert_eq!(parts_in(data_dir), ["node"]);
        set_aside(data_dir, &next_aside(data_dir).expect("free"), &parts_in(data_dir))
            .expect("movable");
        assert!(data_dir.join("set-aside-2/node/identity").exists());
    }
}
