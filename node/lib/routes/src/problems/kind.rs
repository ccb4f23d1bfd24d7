//! The registry: every kind of problem, with its ID, its severity and its effect on users.

use serde::{Deserialize, Serialize};

/// How urgent a problem is. The worst sorts first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Users are affected now, or one more failure loses data.
    Critical,
    /// Users will be affected unless someone acts.
    Warning,
    /// Nothing fails, but the cluster is not ready for real secrets.
    Setup,
    /// A severity of a newer server.
    #[default]
    #[serde(other)]
    Unknown,
}

macro_rules! kinds {
    ($($name:ident $id:literal $severity:ident $effect:literal;)*) => {
        /// A kind of problem. Each has a section in `docs/operate/problems.md`.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Kind {
            $(#[doc = $effect] $name,)*
        }

        impl Kind {
            /// Every kind.
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            /// The name in the API, in metrics and in the manual. It never changes.
            pub fn id(self) -> &'static str {
                match self {
                    $(Self::$name => $id,)*
                }
            }

            /// How urgent it is.
            pub fn severity(self) -> Severity {
                match self {
                    $(Self::$name => Severity::$severity,)*
                }
            }

            /// What users notice, or what they risk.
            pub fn effect(self) -> &'static str {
                match self {
                    $(Self::$name => $effect,)*
                }
            }
        }
    };
}

kinds! {
    // A node and its links.
    NodeSealed "node_sealed" Critical "The node serves no requests.";
    NodeQuarantined "node_quarantined" Critical "The node neither serves nor votes.";
    NodeNotReady "node_not_ready" Warning "Load balancers send the node no requests.";
    NoLeader "no_leader" Critical "Requests to the node fail, or return old data.";
    MemberUnreachable "member_unreachable" Warning "The member neither serves nor keeps a current copy of the data.";
    NoFailureTolerance "no_failure_tolerance" Critical "If one more voter fails, the cluster serves no requests.";
    LinkBroken "link_broken" Warning "Requests are slower, and the cluster depends on the member that relays.";
    WritesRefused "writes_refused" Critical "Clients cannot store anything.";
    DiskFull "disk_full" Critical "The node cannot lead. If all voters are full, new data is refused.";
    DiskSlow "disk_slow" Warning "Writes are slower, and the node avoids leading.";
    AuditBlocked "audit_blocked" Critical "The node refuses or forwards the requests that it cannot audit.";
    AuditDeviceFailing "audit_device_failing" Warning "The device's log misses requests.";
    SealFailing "seal_failing" Critical "The node may stay sealed after its next restart.";
    ManagedKeyUnreachable "managed_key_unreachable" Warning
        "Requests that need the key to sign, encrypt or decrypt fail on the node.";
    ClockSkew "clock_skew" Warning "Other systems may reject the node's certificates, codes and tokens.";
    ClockHold "clock_hold" Critical "Nothing that has expired since the jump is erased or revoked.";
    ClusterPaused "cluster_paused" Warning "Revocations, rotations and scheduled backups wait.";
    TlsCertificateWarning "tls_certificate_warning" Warning "Clients will reject the node unless its certificate is replaced.";
    TlsCertificateInvalid "tls_certificate_invalid" Critical "Clients reject the node.";
    NoChildProcesses "no_child_processes" Warning "Database drivers and plugins fail while the node leads.";
    MissingPlugins "missing_plugins" Warning "The mounts of these plugins fail while the node leads.";
    LostWrites "lost_writes" Warning "Changes that clients saw succeed may be missing.";
    NotFenced "not_fenced" Warning "Clients may still get old data from the lost members.";
    RivalCluster "rival_cluster" Critical "Clients write to different clusters, and one side's writes will be lost.";
    TiebreakerExposed "tiebreaker_exposed" Warning "Anyone who controls the tiebreaker's site can obtain the root key.";

    // The members' settings.
    SettingDiffers "setting_differs" Warning "What the cluster does depends on which node leads or serves a request.";
    RestartPending "restart_pending" Warning "The node still runs with its old settings.";

    // Certificates of the nodes.
    CaReplacementUnfinished "ca_replacement_unfinished" Warning
        "Clients trust two CAs until the replacement is finished.";

    // Backups and keys.
    BackupFailing "backup_failing" Warning "A restore would lose every change since the last good backup.";
    BackupOverdue "backup_overdue" Warning "A restore would lose more changes than the schedule allows.";
    BackupMultipartFailing "backup_multipart_failing" Warning "Backups will fail once they exceed 5 MiB.";
    BackupsThinned "backups_thinned" Warning "Backups reach less far back than `retain` specifies.";
    NoBackup "no_backup" Setup "If the data is lost or damaged, nothing can restore it.";
    BackupUnverified "backup_unverified" Setup "A damaged backup would be noticed only when it is needed.";
    NoOffsiteBackup "no_offsite_backup" Setup "The backups would be lost together with the machine.";
    NoRecoveryShares "no_recovery_shares" Setup "If the seal's key or the last administrator's login is lost, so are the secrets.";
    RekeyUndone "rekey_undone" Critical "The next start of a node needs shares or a key that may have been destroyed.";
    KeyUnproven "key_unproven" Setup "If no copy of the key or the shares works, no backup can be restored.";

    // The audit log and disk space.
    AuditLogFilling "audit_log_filling" Warning "Audit records may soon be deleted before their minimum age.";
    AuditRecordsDeleted "audit_records_deleted" Critical "The audit log lacks requests that it should still have.";
    AuditLogShort "audit_log_short" Warning "Requests from more than a day ago cannot be investigated on the node.";
    DiskNearlyFull "disk_nearly_full" Warning "The node will soon refuse new data.";

    // Secrets, leases and other stored objects.
    RevocationFailing "revocation_failing" Warning "Credentials whose leases have ended still work.";
    JobFailing "job_failing" Warning
        "Passwords are not rotated, CRLs go out of date, or other work of an engine is left undone.";
    CallOutcomeUnknown "call_outcome_unknown" Warning
        "An external system may have credentials that no lease will revoke.";
    IssuerExpiring "issuer_expiring" Warning
        "Clients will reject the certificates of this CA once it has expired.";
    IssuerExpired "issuer_expired" Critical "Clients reject the certificates of this CA.";
    CrlExpiring "crl_expiring" Warning
        "Without a valid CRL, clients that check revocation reject the certificates of this CA.";
    SyncFailing "sync_failing" Warning "The destination lacks secrets, or has old values.";
    SyncHeld "sync_held" Warning "The destination has other values than the cluster.";
    SyncOrphaned "sync_orphaned" Warning "The destination has secrets that nothing updates.";
    SyncRetained "sync_retained" Warning
        "The destination keeps copies whose secrets are gone, and deletes no further ones.";
    SyncDetached "sync_detached" Warning "A source sends nothing, because its mount is disabled.";
    SyncUnconfirmed "sync_unconfirmed" Warning
        "The destination gets no new values, or gets them for someone who may have lost access.";
    SyncDisabled "sync_disabled" Warning "Destinations get no new values, or channels no notifications.";
    SyncRawValues "sync_raw_values" Warning
        "The destination has the text of a reference or of a null, where an application would get a value.";
    SyncUnprotectedVariables "sync_unprotected_variables" Warning
        "New variables can appear in job logs, or be read by the project's members.";
    SyncRotatedSecret "sync_rotated_secret" Warning "The sync of a secret will fail when the platform next rotates it.";
    SyncNodeCredentials "sync_node_credentials" Warning
        "The destination acts with all rights of the node, and perhaps in another account than intended.";
    ChannelPathLost "channel_path_lost" Warning "The channel reports no changes of the secrets that were at this path.";
    ChannelUnconfirmed "channel_unconfirmed" Warning
        "The channel is silent, or reports to someone who may have lost access.";
    ChannelFailing "channel_failing" Warning "The channel's receiver gets no notifications.";
    OldSecret "old_secret" Warning "A value that has leaked stays useful for longer than you allow.";
    OutlivingToken "outliving_token" Warning "A token keeps access that its user or role no longer gives.";
    DepartureUnfinished "departure_unfinished" Warning
        "A removed person may still know secrets, or have credentials that work.";

    // Readiness of the installation.
    AuditOff "audit_off" Setup "After a breach, no log shows which requests were made.";
    SafeguardsOff "safeguards_off" Setup "Mistakes that the safer defaults prevent go unnoticed.";
    TooFewAdministrators "too_few_administrators" Setup
        "If one person is away or loses their login, nobody can administer the cluster.";
    CertificateNotRenewed "certificate_not_renewed" Setup
        "Clients will reject the node unless someone remembers to replace its certificate.";
    RootToken "root_token" Setup "Anyone who obtains the token can do everything, and it never expires.";
}

impl Kind {
    /// The kind with this ID.
    pub fn from_id(id: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|kind| kind.id() == id)
    }
}
