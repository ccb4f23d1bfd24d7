//! An empty server on this machine, on which a dry run tries the copy.
//!
//! Its API is a socket in a private directory. Its unseal key is discarded, so nobody can read its
//! files. It deletes them and exits when this process ends, however that happens.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use conclave_sdk::{Client, Config, Timeouts};
use tempfile::TempDir;
use tokio::process::{Child, Command};

use crate::commands::monitor::sleep;
use crate::{Failure, conclaved};

pub(super) struct TrialServer {
    process: Child,
    directory: TempDir,
}

impl TrialServer {
    pub(super) fn start() -> Result<Self, Failure> {
        let start = || {
            let directory = tempfile::tempdir()?;
            Ok(Self { process: spawn(directory.path())?, directory })
        };
        start().map_err(|error: io::Error| Failure::local(format!("cannot run conclaved: {error}")))
    }

    /// Initializes the server, and returns a client with its root token.
    pub(super) async fn initialize(&mut self) -> Result<Client, Failure> {
        let socket = self.directory.path().join(SOCKET);
        for _ in 0..START_POLLS_MAX {
            if socket.exists() {
                break;
            }
            if !matches!(self.process.try_wait(), Ok(None)) {
                let log = fs::read_to_string(self.directory.path().join(LOG)).unwrap_or_default();
                let cause = log.lines().last().unwrap_or_default();
                return Err(Failure::local(format!("conclaved exited: {cause}")));
            }
            sleep(START_POLL).await;
        }
        let address = format!("unix://{}", socket.display());
        let timeouts = Timeouts { connect: TIMEOUT, attempt: TIMEOUT, request: TIMEOUT };
        let config =
            Config { discover: false, request_ids: false, timeouts, ..Config::new([&address]) };
        let operator = Client::connect(config.clone()).await?.operator();
        let token = operator.init(&address, 1, 1).await?.root_token;
        Ok(Client::connect(config.with_token(token)).await?)
    }

    /// Waits until the server has deleted its files.
    pub(super) async fn stop(mut self) {
        // This closes its standard input.
        let _ = self.process.wait().await;
    }
}

fn spawn(directory: &Path) -> io::Result<Child> {
    let config = format!(r#"storage "inmem" {{}} listener "unix" {{ address = "{SOCKET}" }}"#);
    fs::write(directory.join(CONFIG), config)?;
    let mut command = Command::new(conclaved::program());
    for (name, _) in std::env::vars_os() {
        if NODE_VARIABLES.iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            command.env_remove(name);
        }
    }
    command.args(["server", "--exit-with-parent", "--config", CONFIG]).current_dir(directory);
    command.env("TMPDIR", directory);
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(File::create(directory.join(LOG))?);
    // In its own group, it outlives a signal from the terminal and cleans up.
    command.process_group(0).spawn()
}

/// The prefixes of variables that could give it the storage, addresses or seal of a real node.
const NODE_VARIABLES: [&str; 4] = ["CONCLAVE_", "BAO_", "VAULT_", "NOTIFY_SOCKET"];

const CONFIG: &str = "config.hcl";
const LOG: &str = "log";
const SOCKET: &str = "api";

const START_POLL: Duration = Duration::from_millis(50);
const START_POLLS_MAX: usize = 2400;
const TIMEOUT: Duration = Duration::from_secs(120);
