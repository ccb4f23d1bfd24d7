//! What an operator should do about a problem, and the command that does it.

use conclave_wire::internal::shell_argument as quoted;
use serde::{Deserialize, Serialize};

/// An operator's action. Paths are relative to the problem's namespace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Remedy {
    // A node and its links.
    /// Unseals the node with this address.
    Unseal { address: String },
    // The members' settings.
    // Certificates of the nodes.
    // Backups and keys.
    // The audit log and disk space.
    // Secrets, leases and other stored objects.
    // Readiness of the installation.
}

/// A remedy as the list shows it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Advice {
    /// What to do, in sentences.
    pub text: String,
    /// A command for a POSIX shell that works as printed. Empty if no command can do it.
    pub command: String,
}

impl Remedy {
    /// The text and the command. `namespace` is the full path of the problem's namespace.
    pub fn advice(&self, namespace: &str) -> Advice {
        let (text, command) = self.text_and_command();
        let command = match command {
            Some(command) if !namespace.is_empty() => {
                format!("CONCLAVE_NAMESPACE={} {command}", quoted(namespace))
            }
            command => command.unwrap_or_default(),
        };
        Advice { text, command }
    }

    fn text_and_command(&self) -> (String, Option<String>) {
        match self {
            // A node and its links.
            Self::Unseal { address } => (
                "Enter the unseal shares, one for each run of the command.".into(),
                Some(format!("conclave operator unseal -address={}", quoted(address))),
            ),
            // The members' settings.
            // Certificates of the nodes.
            // Backups and keys.
            // The audit log and disk space.
            // Secrets, leases and other stored objects.
            // Readiness of the installation.
        }
    }
}
