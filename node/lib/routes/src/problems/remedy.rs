//! What an operator should do about a problem, and the command that does it.

mod members;
mod stored;
mod sync_values;

use conclave_wire::internal::shell_argument as quoted;
use serde::{Deserialize, Serialize};

use super::NodeRemedy;
use super::backups;

pub use sync_values::SyncRemedy;

/// An operator's action. Paths are relative to the problem's namespace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Remedy {
    // A node and its links.
    /// Unseals the node with this address.
    Unseal { address: String },
    /// Repairs a node, or ends a state of the cluster.
    Node(NodeRemedy),
    /// Restores a node's access to the managed key at this path.
    ReachManagedKey { path: String },
    // The members' settings.
    /// Writes a setting, which is HCL, to the configuration that a node loads from these paths.
    Configure { node: String, paths: Vec<String>, setting: String },
    /// Copies a setting by hand. `reason` says why no command can.
    CopySetting { node: String, from: String, name: String, reason: String },
    /// Restarts a node, so that it applies its changed configuration.
    ApplySettings { node: String },
    // Certificates of the nodes.
    /// Makes the staged CA issue the nodes' certificates.
    SwitchCa,
    /// Erases the CA that has been replaced.
    FinishCaReplacement,
    // Backups and keys.
    /// Adds a `backup` block. No route does that, so that no token can choose where a node writes.
    ScheduleBackups,
    /// Takes this schedule's next backup now, once its destination works.
    RunBackup { schedule: String },
    /// Lets the nodes read this schedule's backups, and takes one.
    AllowReadingBackups { schedule: String },
    /// Lets the nodes upload this schedule's backups in parts, and takes one.
    AllowMultipartUploads { schedule: String },
    /// Adds this much space to a directory of backups, or keeps fewer.
    AddBackupSpace { mebibytes: u64 },
    /// Proves that a backup has a copy on another machine.
    ProveBackup,
    /// Creates the first recovery shares.
    CreateRecoveryShares,
    /// Presents a copy of the seal key, or the shares.
    ProveKey,
    // The audit log and disk space.
    /// Lets a file device keep more records.
    EnlargeAuditLog,
    /// Acknowledges the loss of audit records by deleting the file that records it.
    AcknowledgeAuditLoss { marker: String },
    /// Gives a node more space, or erases data.
    MakeRoom,
    // Secrets, leases and other stored objects.
    /// Retries the revocations of the mount with this accessor.
    RetryRevocations { accessor: String },
    /// Corrects what makes a job fail.
    CorrectJob,
    /// Dismisses these calls with an unknown outcome.
    DismissCalls { ids: Vec<String> },
    /// Replaces the PKI issuer at this path.
    ReplaceIssuer { path: String },
    /// Signs the CRLs of the PKI mount at this path again, once their managed key works.
    RenewCrl { mount: String },
    /// Retries the failed items of a sync destination.
    RetrySync { destination: String },
    /// Overwrites the held copies at a sync destination.
    ReleaseHeld { destination: String },
    /// Deletes the orphaned copies at a sync destination.
    DeleteOrphaned { destination: String },
    /// Deletes the retained copies at a sync destination.
    ReleaseDeletions { destination: String },
    /// Adds a source of a sync again, with the mount that has its path now.
    AttachSource { command: String },
    /// Removes a source of a sync whose path has no mount.
    RemoveSource { destination: String, path: String },
    /// Takes over a sync destination and its sources.
    ConfirmSync { destination: String },
    /// Takes over the notification channel with this name.
    ConfirmChannel { channel: String },
    /// Resends the pending message of the notification channel with this name.
    ResendNotification { channel: String },
    /// Changes the settings of a sync or channel.
    Sync(SyncRemedy),
    /// Gives secrets new values.
    RotateSecrets,
    /// Revokes the token with this accessor.
    RevokeToken { accessor: String },
    /// Does or dismisses the open tasks of the removed person with this ID.
    FinishDeparture { id: String },
    /// Resolves the listed problems of a kind, so that the list has room for the others.
    ResolveListed,
    // Readiness of the installation.
    /// Enables an audit device.
    EnableAudit,
    /// Turns the setting `safeguards` on.
    EnableSafeguards,
    /// Invites another administrator.
    InviteAdministrator,
    /// Lets a program renew a node's API certificate.
    AutomateRenewal,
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
        let prefix = match namespace {
            "" => String::new(),
            path => format!("CONCLAVE_NAMESPACE={} ", quoted(path)),
        };
        Advice {
            text: text.replace("`conclave ", &format!("`{prefix}conclave ")),
            command: command.map(|command| prefix + &command).unwrap_or_default(),
        }
    }

    fn text_and_command(&self) -> (String, Option<String>) {
        match self {
            // A node and its links.
            Self::Unseal { address } => (
                "Enter the unseal shares, one for each run of the command.".into(),
                Some(format!("conclave operator unseal -address={}", quoted(address))),
            ),
            Self::Node(remedy) => remedy.text_and_command(),
            Self::ReachManagedKey { path } => stored::reach_managed_key(path),
            // The members' settings.
            Self::Configure { node, paths, setting } => members::configure(node, paths, setting),
            Self::CopySetting { node, from, name, reason } => {
                members::copy([from, node], name, reason)
            }
            Self::ApplySettings { node } => members::restart(node),
            // Certificates of the nodes.
            Self::SwitchCa => (
                "Give the output of `conclave operator ca` to every client, and then switch."
                    .into(),
                Some("conclave operator ca switch".into()),
            ),
            Self::FinishCaReplacement => (
                "Check that every client still connects, and then erase the old CA.".into(),
                Some("conclave operator ca finish".into()),
            ),
            // Backups and keys.
            Self::ScheduleBackups => (backups::SCHEDULE.into(), None),
            Self::RunBackup { schedule } => backups::run(backups::RUN, schedule),
            Self::AllowReadingBackups { schedule } => backups::run(backups::READ, schedule),
            Self::AllowMultipartUploads { schedule } => backups::run(backups::PARTS, schedule),
            Self::AddBackupSpace { mebibytes } => backups::add_space(*mebibytes),
            Self::ProveBackup => backups::prove_backup(),
            Self::CreateRecoveryShares => backups::create_shares(),
            Self::ProveKey => backups::prove_key(),
            // The audit log and disk space.
            Self::EnlargeAuditLog => (
                "Stop the client that fills the log. If the load is normal, raise the device's \
                 `rotate_max_files`, set its `rotate_min_age` to what you need, and restart the node."
                    .into(),
                None,
            ),
            Self::AcknowledgeAuditLoss { marker } => (
                "Find out what filled the log, and raise the device's `rotate_max_files` if the load \
                 was normal. Then run the command on the node, or wait a week."
                    .into(),
                Some(format!("rm -- {}", quoted(marker))),
            ),
            Self::MakeRoom => (MAKE_ROOM.into(), None),
            // Secrets, leases and other stored objects.
            Self::RetryRevocations { accessor } => stored::retry_revocations(accessor),
            Self::CorrectJob => stored::correct_job(),
            Self::DismissCalls { ids } => stored::dismiss_calls(ids),
            Self::ReplaceIssuer { path } => stored::replace_issuer(path),
            Self::RenewCrl { mount } => stored::renew_crl(mount),
            Self::RetrySync { destination } => stored::retry_sync(destination),
            Self::ReleaseHeld { destination } => stored::release_held(destination),
            Self::DeleteOrphaned { destination } => stored::delete_orphaned(destination),
            Self::ReleaseDeletions { destination } => stored::release_deletions(destination),
            Self::AttachSource { command } => stored::attach_source(command),
            Self::RemoveSource { destination, path } => stored::remove_source(destination, path),
            Self::ConfirmSync { destination } => stored::confirm_sync(destination),
            Self::ConfirmChannel { channel } => stored::confirm_channel(channel),
            Self::ResendNotification { channel } => stored::resend_notification(channel),
            Self::Sync(remedy) => remedy.text_and_command(),
            Self::RotateSecrets => stored::rotate_secrets(),
            Self::RevokeToken { accessor } => stored::revoke_token(accessor),
            Self::FinishDeparture { id } => stored::finish_departure(id),
            Self::ResolveListed => stored::resolve_listed(),
            // Readiness of the installation.
            Self::EnableAudit => stored::enable_audit(),
            Self::EnableSafeguards => stored::enable_safeguards(),
            Self::InviteAdministrator => stored::invite_administrator(),
            Self::AutomateRenewal => stored::automate_renewal(),
        }
    }
}

const MAKE_ROOM: &str = "Enlarge the node's volume, raise `data_bytes_max`, or delete data. Deleted \
    data frees its space only when you erase it with `conclave trash purge`, or by a shorter \
    retention with `-delay=false`.";
