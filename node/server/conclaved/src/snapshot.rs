//! `conclaved snapshot`: the runtime's commands for one file, and `newest` for directories.

use std::io::{Write as _, stdout};
use std::path::PathBuf;

use anyhow::{Context, ensure};
use conclave_server::backup::internal::Newest;
use conclave_server::commands::snapshot;

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    #[command(flatten)]
    File(snapshot::Command),
    /// Print the path of the newest backup, by epoch and index rather than by its name
    Newest {
        /// Directory with `.snap` files
        #[arg(required = true, value_name = "DIR")]
        directories: Vec<PathBuf>,
        /// Consider only the cluster whose ID starts like this, as in the files' names
        #[arg(long, value_name = "ID")]
        cluster: Option<String>,
    },
}

pub(crate) fn run(command: Command) -> anyhow::Result<()> {
    match command {
        Command::File(command) => snapshot::run(command),
        Command::Newest { directories, cluster } => {
            print_newest(&directories, &cluster.unwrap_or_default())
        }
    }
}

/// Prints one path. Positions in different clusters are not comparable, so it never chooses a cluster.
fn print_newest(directories: &[PathBuf], cluster: &str) -> anyhow::Result<()> {
    let mut newest = Newest::default();
    for directory in directories {
        newest.scan(directory).with_context(|| format!("cannot list {}", directory.display()))?;
    }
    for (path, error) in &newest.unreadable {
        eprintln!("warning: skipped {}: {error}", path.display());
    }
    newest.by_cluster.retain(|id, _| id.starts_with(cluster));
    let line = |(id, (path, _)): (&String, &(PathBuf, _))| {
        format!("\n  {}  {}", id.escape_default(), path.display())
    };
    ensure!(
        newest.by_cluster.len() <= 1,
        "the backups are from several clusters; choose one with --cluster:{}",
        String::from_iter(newest.by_cluster.iter().map(line))
    );
    let (path, _) = newest.by_cluster.values().next().context("no backup was found")?;
    writeln!(stdout(), "{}", path.display()).context("standard output")
}
