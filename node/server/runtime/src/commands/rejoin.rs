//! `conclaved rejoin`: moves a node's data aside, so that it joins as a new member at its next
//! start.
//!
//! It is for a node that is quarantined, or whose log, vote or identity is damaged. Nothing is
//! deleted. The node gets a new key and a new ID, because IDs are never reused. If a recovery or
//! promotion has excluded the node, it then uploads its lost writes.

use std::io::{self, BufRead as _, Write as _};
use std::path::{Path, PathBuf};

use anyhow::Context;
use conclave_store::disk::RealDisk;

use super::{check_owner, config_flags};
use crate::config::{NodeConfig, Overrides};
use crate::data_dir::Returning;
use crate::data_dir::layout::{next_aside, parts_in, set_aside};
use crate::files::{self, write_private};
use crate::peer::JoinToken;

pub use crate::data_dir::layout::TOKEN_FILE;

/// `conclaved rejoin`
#[derive(clap::Args)]
pub struct Arguments {
    /// The node's configuration file or directory, as for `conclaved server`.
    #[arg(long, value_name = "PATH", required = true)]
    config: Vec<PathBuf>,
    /// A join token of the cluster (create one with `conclave operator join-token`). Needed if
    /// the configuration has no `retry_join`, or those peers are gone.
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
    let config = NodeConfig::load(&arguments.config, &Overrides::from_environment())?;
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
    Returning::after_rejoin(data_dir, &aside)?;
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
fn print_deletion(config: &NodeConfig, aside: &Path) {
    println!("Delete the old data once the node is a member again and, after a recovery or");
    println!("promotion, `conclave operator region lost-writes` has its complete report:");
    println!("  rm -r -- '{}'", aside.display());
    if config.storage.space.data_bytes_max.is_some() {
        println!("Until then it counts against storage.raft.data_bytes_max.");
    }
}

fn print_next(config: &NodeConfig, arguments: &Arguments) {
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
