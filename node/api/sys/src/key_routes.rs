//! The routes of root token generation, rekeying and key rotation.
//!
//! The leader holds each attempt, so it also serves reads. Starting or cancelling one needs a token
//! unless ceremonies are public. Submitting a share needs only the nonce.

use conclave_kernel::router::{Endpoint, delete, get, post};

use crate::{generate_root, key_shares, name_rotation, rekey, rekey_backup, rotate};

pub(crate) fn routes() -> Vec<Endpoint> {
    vec![
        root_look("sys/generate-root/attempt"),
        root_start("sys/generate-root/attempt"),
        root_cancel("sys/generate-root/attempt"),
        root_give("sys/generate-root/update"),
        root_look("sys/generate-root-token/attempt"),
        root_start("sys/generate-root-token/attempt"),
        root_cancel("sys/generate-root-token/attempt"),
        root_give("sys/generate-root-token/update"),
        rekey_look("sys/rekey/init"),
        rekey_start("sys/rekey/init"),
        rekey_cancel("sys/rekey/init"),
        rekey_give("sys/rekey/update"),
        verification_look("sys/rekey/verify"),
        verification_give("sys/rekey/verify"),
        verification_restart("sys/rekey/verify"),
        rekey_look("sys/rekey-recovery-key/init"),
        rekey_start("sys/rekey-recovery-key/init"),
        rekey_cancel("sys/rekey-recovery-key/init"),
        rekey_give("sys/rekey-recovery-key/update"),
        verification_look("sys/rekey-recovery-key/verify"),
        verification_give("sys/rekey-recovery-key/verify"),
        verification_restart("sys/rekey-recovery-key/verify"),
        rekey_look("sys/rotate/root/init"),
        rekey_start("sys/rotate/root/init"),
        rekey_cancel("sys/rotate/root/init"),
        rekey_give("sys/rotate/root/update"),
        verification_look("sys/rotate/root/verify"),
        verification_give("sys/rotate/root/verify"),
        verification_restart("sys/rotate/root/verify"),
        rekey_look("sys/rotate/recovery/init"),
        rekey_start("sys/rotate/recovery/init"),
        rekey_cancel("sys/rotate/recovery/init"),
        rekey_give("sys/rotate/recovery/update"),
        verification_look("sys/rotate/recovery/verify"),
        verification_give("sys/rotate/recovery/verify"),
        verification_restart("sys/rotate/recovery/verify"),
        backup_read("sys/rekey/backup"),
        backup_delete("sys/rekey/backup"),
        backup_read("sys/rekey/recovery-key-backup"),
        backup_delete("sys/rekey/recovery-key-backup"),
        backup_read("sys/rotate/root/backup"),
        backup_delete("sys/rotate/root/backup"),
        backup_read("sys/rotate/recovery/backup"),
        backup_delete("sys/rotate/recovery/backup"),
        post(
            "sys/rotate/root",
            "Rotate the root key of a cluster that has no key shares.",
            rekey::rotate_root_key,
        )
        .cluster_action()
        .sudo(),
        rotation("sys/rotate"),
        rotation("sys/rotate/keyring"),
        rotation_config("sys/rotate/config"),
        rotation_configure("sys/rotate/config"),
        rotation_config("sys/rotate/keyring/config"),
        rotation_configure("sys/rotate/keyring/config"),
        post(
            "sys/rotate/names",
            "Re-encrypt stored names under a new key: all names, or those of a namespace or mount.",
            name_rotation::begin,
        )
        .cluster_action()
        .takes(&[name_rotation::BEGIN])
        .sudo(),
        get("sys/rotate/names", "Read the status of name re-encryption.", name_rotation::status)
            .sudo(),
        get("sys/key-status", "Read the status of the current encryption key.", rotate::status),
    ]
}

fn root_look(pattern: &'static str) -> Endpoint {
    let help = "Read the progress of root token generation.";
    get(pattern, help, generate_root::look).cluster_action().token_optional()
}

fn root_start(pattern: &'static str) -> Endpoint {
    let help = "Start root token generation.";
    post(pattern, help, generate_root::start)
        .cluster_action()
        .takes(&[generate_root::START_ROOT])
        .public_if_ceremonies_are()
}

fn root_cancel(pattern: &'static str) -> Endpoint {
    let help = "Cancel root token generation.";
    delete(pattern, help, generate_root::cancel)
        .cluster_action()
        .takes(&[key_shares::CANCEL])
        .public_if_ceremonies_are()
}

fn root_give(pattern: &'static str) -> Endpoint {
    let help = "Submit a key share for root token generation.";
    post(pattern, help, generate_root::give).cluster_action().takes(&[key_shares::GIVE]).public()
}

fn rekey_look(pattern: &'static str) -> Endpoint {
    let help = "Read the progress of a rekey.";
    get(pattern, help, rekey::look).cluster_action().token_optional()
}

fn rekey_start(pattern: &'static str) -> Endpoint {
    let help = "Start a rekey.";
    post(pattern, help, rekey::start)
        .cluster_action()
        .public_if_ceremonies_are()
        .takes(&[rekey::START_REKEY])
}

fn rekey_cancel(pattern: &'static str) -> Endpoint {
    let help = "Cancel a rekey.";
    delete(pattern, help, rekey::cancel)
        .cluster_action()
        .public_if_ceremonies_are()
        .takes(&[key_shares::CANCEL])
}

fn rekey_give(pattern: &'static str) -> Endpoint {
    let help = "Submit a key share for a rekey.";
    post(pattern, help, rekey::give).cluster_action().public().takes(&[key_shares::GIVE])
}

fn verification_look(pattern: &'static str) -> Endpoint {
    let (help, handler) = ("Read the progress of rekey verification.", rekey::look_at_verification);
    get(pattern, help, handler).cluster_action().token_optional()
}

fn verification_give(pattern: &'static str) -> Endpoint {
    let help = "Submit a new key share for verification.";
    post(pattern, help, rekey::verify).cluster_action().public().takes(&[key_shares::GIVE])
}

fn verification_restart(pattern: &'static str) -> Endpoint {
    let (help, handler) = ("Restart rekey verification.", rekey::restart_verification);
    delete(pattern, help, handler).cluster_action().public_if_ceremonies_are()
}

fn backup_read(pattern: &'static str) -> Endpoint {
    let help = "Read the backup of the PGP-encrypted key shares.";
    get(pattern, help, rekey_backup::read)
}

fn backup_delete(pattern: &'static str) -> Endpoint {
    let help = "Delete the backup of the PGP-encrypted key shares.";
    delete(pattern, help, rekey_backup::delete)
}

fn rotation(pattern: &'static str) -> Endpoint {
    let help = "Rotate the encryption key.";
    post(pattern, help, rotate::rotate).cluster_action().sudo()
}

fn rotation_config(pattern: &'static str) -> Endpoint {
    let help = "Read the automatic key rotation settings.";
    get(pattern, help, rotate::read_config).sudo()
}

fn rotation_configure(pattern: &'static str) -> Endpoint {
    let help = "Configure automatic key rotation.";
    post(pattern, help, rotate::write_config).sudo().takes(&[rotate::ROTATION])
}
