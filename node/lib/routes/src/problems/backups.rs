//! The texts and commands of the remedies for backups and keys.

use conclave_wire::internal::shell_argument as quoted;

type TextAndCommand = (String, Option<String>);

pub(super) fn run(text: &str, schedule: &str) -> TextAndCommand {
    let path = crate::backups::RUN.call(&[schedule], &()).path;
    (text.into(), Some(format!("conclave write -force {}", quoted(&path))))
}

pub(super) fn add_space(mebibytes: u64) -> TextAndCommand {
    let text = format!(
        "Add {mebibytes} MiB to the volume, move the backups to another one, or lower `retain`."
    );
    (text, None)
}

pub(super) fn prove_backup() -> TextAndCommand {
    let text = "Add a `backup` block for a bucket or a network file system. If you copy the \
                backups yourself, run the command on the other machine, in their directory.";
    (text.into(), Some("conclave operator snapshot prove .".into()))
}

pub(super) fn create_shares() -> TextAndCommand {
    let text = "Create recovery shares, and give each to a different person.";
    let command = "conclave write sys/rotate/recovery/init secret_shares=5 secret_threshold=3";
    (text.into(), Some(command.into()))
}

pub(super) fn prove_key() -> TextAndCommand {
    let text = "Enter a threshold of the shares, or the copy of the static seal key that you keep \
                elsewhere. The cluster checks them, and stores neither.";
    (text.into(), Some("conclave operator prove-key".into()))
}

pub(super) const SCHEDULE: &str = "Add a block such as `backup \"hourly\" { interval = \"1h\" \
    retain = 24 storage_type = \"local\" path_prefix = \"/mnt/backups\" }` to every node's \
    configuration, and restart the nodes one at a time.";
pub(super) const RUN: &str =
    "Correct any fault of the destination or of the leader's disk, and then take a backup.";
pub(super) const READ: &str = "Let the nodes read the destination, such as with s3:GetObject, and \
    take a backup. To keep it write-only, download a backup on another machine, and run \
    `conclave operator snapshot prove FILE` there.";
pub(super) const PARTS: &str =
    "Grant the nodes kms:Decrypt and kms:GenerateDataKey on the bucket's key, and take a backup.";
