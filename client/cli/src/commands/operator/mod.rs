//! `conclave operator`: administration of the cluster and its nodes.

mod attempt;
mod autopilot;
mod ca;
pub(super) mod clock;
mod generate_root;
mod init;
mod init_token;
mod join_token;
mod key_status;
pub(super) mod last_view;
mod member;
mod members;
mod pause;
mod peers;
mod pgp;
mod prove;
mod raft;
mod region;
mod rekey;
mod restore;
mod restore_report;
mod restore_upload;
mod rotate;
mod safeguards;
mod seal;
mod snapshot;
mod step_down;
mod unseal;

use clap::Subcommand;

use crate::{Context, Failure, Output};

#[derive(Debug, Subcommand)]
pub(crate) enum Operator {
    /// Initialize a new cluster and print its key shares and root token, once only
    #[command(after_help = "Examples:
  conclave operator init -key-shares=5 -key-threshold=3
  conclave operator init -n=2 -t=2 -pgp-keys=ada.asc,grace.asc -root-token-pgp-key=ada.asc")]
    Init(init::Init),
    /// Submit one unseal key share to a node
    #[command(after_help = "Example:\n  conclave operator unseal -address=https://node-2:8200")]
    Unseal(unseal::Unseal),
    /// Seal a node, or every node with -all
    Seal(seal::Seal),
    /// Generate a root token from a quorum of key shares
    #[command(after_help = "Examples:
  conclave operator generate-root -init
  conclave operator generate-root -nonce=NONCE
  conclave operator generate-root -decode=ENCODED_TOKEN -otp=OTP")]
    GenerateRoot(generate_root::GenerateRoot),
    /// Replace the unseal or recovery key shares
    #[command(after_help = "Examples:
  conclave operator rekey -init -key-shares=5 -key-threshold=3 -verify
  conclave operator rekey -nonce=NONCE
  conclave operator rekey -verify -nonce=VERIFICATION_NONCE")]
    #[command(alias = "rotate-keys")]
    Rekey(rekey::Rekey),
    /// Prove that you have a copy of the seal key, or enough shares; neither is stored
    #[command(after_help = "Examples:
  conclave operator prove-key
  conclave operator prove-key /media/usb/seal.key")]
    ProveKey(prove::ProveKey),
    /// Rotate the encryption key used for new writes
    Rotate(rotate::Rotate),
    /// Show the status of the active encryption key
    KeyStatus(key_status::KeyStatus),
    /// Print the CA certificate of the API and its fingerprint, or replace the CA in stages
    #[command(after_help = "Examples:
  conclave operator ca -fingerprint=HEX > ca.crt
  conclave operator ca stage")]
    Ca(ca::Ca),
    /// List or change cluster members
    Members(members::Members),
    /// Show the cluster's regions, or move the leader or the voters to one
    #[command(after_help = "Examples:
  conclave operator region status
  conclave operator region switch west")]
    #[command(subcommand)]
    Region(region::Region),
    /// Create a single-use token that lets a node join the cluster
    JoinToken(join_token::JoinToken),
    /// Transfer leadership to another node
    StepDown(step_down::StepDown),
    /// Stop revocations, rotations and scheduled backups; requests are still served
    Pause(pause::Pause),
    /// Resume revocations, rotations and scheduled backups after a pause or a restore
    Resume(pause::Resume),
    /// Show the safer defaults that could change a script's result, or turn them on or off
    #[command(after_help = "Examples:
  conclave operator safeguards
  conclave operator safeguards on -dry-run
  conclave operator safeguards on")]
    Safeguards(safeguards::Safeguards),
    /// Confirm a jump of the cluster time, or set that time back
    #[command(after_help = "Examples:
  conclave operator clock confirm
  conclave operator clock set-back")]
    #[command(subcommand)]
    Clock(clock::Clock),
    /// Remove a member; its ID cannot be used again
    RemovePeer(member::Remove),
    /// Save, verify and restore snapshots of the cluster
    #[command(after_help = "Examples:
  conclave operator snapshot save backup.snap
  conclave operator snapshot restore backup.snap")]
    #[command(subcommand)]
    Snapshot(snapshot::Snapshot),
    /// Manage Raft peers and snapshots with Vault's command names
    #[command(after_help = "Examples:
  conclave operator raft list-peers
  conclave operator raft join -address=https://node-2:8200 https://node-1:8200")]
    #[command(subcommand)]
    Raft(raft::Raft),
}

impl Operator {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        match self {
            Self::Init(init) => init.run(context).await,
            Self::Unseal(unseal) => unseal.run(context).await,
            Self::Seal(seal) => seal.run(context).await,
            Self::GenerateRoot(generate_root) => generate_root.run(context).await,
            Self::Rekey(rekey) => rekey.run(context).await,
            Self::ProveKey(prove) => prove.run(context).await,
            Self::Rotate(rotate) => rotate.run(context).await,
            Self::KeyStatus(key_status) => key_status.run(context).await,
            Self::Ca(ca) => ca.run(context).await,
            Self::Members(members) => members.run(context).await,
            Self::Region(region) => region.run(context).await,
            Self::JoinToken(join_token) => join_token.run(context).await,
            Self::StepDown(step_down) => step_down.run(context).await,
            Self::Pause(pause) => pause.run(context).await,
            Self::Resume(resume) => resume.run(context).await,
            Self::Safeguards(safeguards) => safeguards.run(context).await,
            Self::Clock(clock) => clock.run(context).await,
            Self::RemovePeer(remove) => remove.run(context).await,
            Self::Snapshot(snapshot) => snapshot.run(context).await,
            Self::Raft(raft) => raft.run(context).await,
        }
    }
}
