//! `conclaved`: a Conclave node.

mod allocator;
mod snapshot;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};
use conclave_server::commands::{audit, dev, export_backup, recover, rejoin, reload, server};
use conclave_server::import_vault;
use conclave_setup::{AddNode, Configure, RecoverAdmin, Setup};

/// The Conclave server
#[derive(Parser)]
#[command(name = "conclaved", version, after_help = EXAMPLES)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Set up a server with TLS, backups and a first administrator, or add one to a cluster
    #[command(after_help = SETUP_EXAMPLES)]
    Setup(Box<Setup>),
    /// Print the command that sets up another node of this server's cluster
    #[command(after_help = "Example:\n  sudo conclaved add-node")]
    AddNode(AddNode),
    /// Change a setting that members share in this node's configuration files
    #[command(after_help = CONFIGURE_EXAMPLES)]
    Configure(Configure),
    /// Invite an administrator with the recovery shares, when none can log in
    #[command(after_help = RECOVER_ADMIN_EXAMPLES)]
    RecoverAdmin(RecoverAdmin),
    /// Start a node from configuration files
    #[command(after_help = SERVER_EXAMPLES, args_override_self = true)]
    Server(server::Arguments),
    /// Make a running node reload its certificates and log settings, and reopen its logs
    #[command(after_help = "Example:\n  conclaved reload \"$(cat /run/conclave/pid)\"")]
    Reload(reload::Arguments),
    /// Move a node's data aside, so that it joins its cluster again as a new member
    #[command(after_help = "Example:\n  conclaved rejoin --config conclave.hcl")]
    Rejoin(rejoin::Arguments),
    /// Make this node the only member, after a quorum was lost permanently
    #[command(after_help = "Example:\n  conclaved recover --config conclave.hcl --confirm")]
    Recover(recover::Arguments),
    /// Write a backup of set-aside data, or of a stopped node's
    #[command(after_help = "Example:\n  conclaved export-backup data/set-aside-1 old.snap")]
    ExportBackup(export_backup::Arguments),
    /// Create a cluster from a Raft snapshot of Vault or OpenBao
    #[command(after_help = IMPORT_EXAMPLES)]
    ImportVault(import_vault::Arguments),
    /// Start an initialized, unsealed cluster on this machine, for development
    #[command(after_help = "Example:\n  conclaved dev --nodes 1 --plain-http --root-token root")]
    Dev(dev::Arguments),
    /// Inspect and verify backup files
    #[command(subcommand, after_help = "Example:\n  conclaved snapshot verify backup.snap")]
    Snapshot(snapshot::Command),
    /// Verify audit logs
    #[command(subcommand, after_help = "Example:\n  conclaved audit verify audit.log.1 audit.log")]
    Audit(audit::Command),
    /// Write the man pages to a directory, for packaging
    #[command(hide = true)]
    Man { directory: PathBuf },
}

const EXAMPLES: &str = "\
Examples:
  conclaved setup
  conclaved dev
  conclaved server --config /etc/conclave/conclave.hcl";

const SETUP_EXAMPLES: &str = "\
On a terminal, setup asks for the settings that have no flag. It never overwrites
a file, and can be repeated after an interruption.

Examples:
  sudo conclaved setup
  conclaved setup --dir ~/secrets --address 10.0.0.5 --admin anna --yes

See `conclave help start/first-server`.";

const CONFIGURE_EXAMPLES: &str = "\
`conclave doctor` prints this command for a node that differs from the others.
Restart the node afterwards.

Example:
  sudo conclaved configure --config /etc/conclave 'max_lease_ttl = \"8h\"'";

const RECOVER_ADMIN_EXAMPLES: &str = "\
Run it on the leader's machine, while the server is running and unsealed. The
shares are read from the terminal or from standard input.

Example:
  sudo conclaved recover-admin anna";

const SERVER_EXAMPLES: &str = "\
Examples:
  conclaved server --config /etc/conclave/conclave.hcl
  conclaved server --config /etc/conclave --verify-only

See `conclave help reference/configuration` for all keys and variables.";

const IMPORT_EXAMPLES: &str = "\
Vault's unseal shares are read from the terminal or from standard input.

Examples:
  conclaved import-vault --config conclave.hcl --dry-run vault.snap
  conclaved import-vault --config conclave.hcl --vault-config vault.hcl vault.snap

See `conclave help vault/import` for the rehearsal and the cut-over.";

fn main() -> ExitCode {
    rustls::crypto::aws_lc_rs::default_provider()
        .install_default()
        .expect("nothing installed a provider before main");
    conclave_server::enable_driver_processes();
    conclave_server::enable_pkcs11_processes();
    conclave_plugin::enable();
    // Every file that this process creates is private to its owner, including the storage engine's.
    rustix::process::umask(rustix::fs::Mode::RWXG | rustix::fs::Mode::RWXO);
    let outcome = match Arguments::parse_from(std::env::args_os().map(with_two_dashes)).command {
        Command::Setup(setup) => setup.run(conclave_server::plugins()),
        Command::AddNode(add_node) => add_node.run(),
        Command::Configure(configure) => configure.run(),
        Command::RecoverAdmin(recover_admin) => recover_admin.run(),
        Command::Server(arguments) => arguments.run(conclave_server::plugins()),
        Command::Reload(arguments) => reload::run(arguments),
        Command::Rejoin(arguments) => rejoin::run(arguments),
        Command::Recover(arguments) => recover::run(arguments),
        Command::ExportBackup(arguments) => export_backup::run(arguments),
        Command::ImportVault(arguments) => return finish(import_vault::run(arguments)),
        Command::Dev(arguments) => dev::run(arguments),
        Command::Snapshot(command) => snapshot::run(command),
        Command::Audit(command) => return finish(audit::run(command)),
        Command::Man { directory } => {
            clap_mangen::generate_to(Arguments::command(), directory).map_err(Into::into)
        }
    };
    finish(outcome.map(|()| ExitCode::SUCCESS))
}

/// Accepts `-config` for `--config`, as Vault does.
fn with_two_dashes(argument: OsString) -> OsString {
    fn has_flag(command: &clap::Command, name: &str) -> bool {
        command.get_arguments().any(|flag| flag.get_long() == Some(name))
            || command.get_subcommands().any(|below| has_flag(below, name))
    }
    let name = argument.to_str().and_then(|text| text.strip_prefix('-')?.split('=').next());
    match name.is_some_and(|name| name == "help" || has_flag(&Arguments::command(), name)) {
        true => OsString::from_iter(["-".into(), argument]),
        false => argument,
    }
}

fn finish(outcome: anyhow::Result<ExitCode>) -> ExitCode {
    outcome.unwrap_or_else(|error| {
        eprintln!("conclaved: {error:#}");
        ExitCode::FAILURE
    })
}
