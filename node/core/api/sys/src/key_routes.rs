//! The routes of root token generation, rekeying and key rotation.
//!
//! The leader holds each attempt, so it also serves reads. Starting or cancelling one needs a token
//! unless ceremonies are public. Submitting a share needs only the nonce.

use conclave_kernel::endpoint::{Endpoint, delete, get, post};

use crate::{generate_root, key_shares, name_rotation, rekey, rekey_backup, rotate};

pub(crate) fn routes() -> Vec<Endpoint> {
    let aliased = [
        root_token("sys/generate-root/attempt", "sys/generate-root/update"),
        root_token("sys/generate-root-token/attempt", "sys/generate-root-token/update"),
        rekeying("sys/rekey/init", "sys/rekey/update", "sys/rekey/verify"),
        rekeying(
            "sys/rekey-recovery-key/init",
            "sys/rekey-recovery-key/update",
            "sys/rekey-recovery-key/verify",
        ),
        rekeying("sys/rotate/root/init", "sys/rotate/root/update", "sys/rotate/root/verify"),
        rekeying(
            "sys/rotate/recovery/init",
            "sys/rotate/recovery/update",
            "sys/rotate/recovery/verify",
        ),
        backup("sys/rekey/backup"),
        backup("sys/rekey/recovery-key-backup"),
        backup("sys/rotate/root/backup"),
        backup("sys/rotate/recovery/backup"),
        rotation("sys/rotate", "sys/rotate/config"),
        rotation("sys/rotate/keyring", "sys/rotate/keyring/config"),
    ];
    let others = [
        post(
            "sys/rotate/root",
            "Rotate the root key of a cluster that has no key shares.",
            rekey::rotate_root_key,
        )
        .cluster_action()
        .sudo(),
        post(
            "sys/rotate/names",
            "Re-encrypt stored names under a new key: all names, or those of a namespace or mount.",
            name_rotation::begin,
        )
        .cluster_action()
        .sudo(),
        get("sys/rotate/names", "Read the status of name re-encryption.", name_rotation::status)
            .sudo(),
        get("sys/key-status", "Read the status of the current encryption key.", rotate::status),
    ];
    aliased.into_iter().flatten().chain(others).collect()
}

fn root_token(attempt: &'static str, update: &'static str) -> Vec<Endpoint> {
    let steps = [
        get(attempt, "Read the progress of root token generation.", generate_root::read_progress)
            .token_optional(),
        post(attempt, "Start root token generation.", generate_root::start)
            .logs_in()
            .public_if_configured(),
        delete(attempt, "Cancel root token generation.", generate_root::cancel)
            .public_if_configured()
            .body::<key_shares::CancelBody>(),
        post(update, "Submit a key share for root token generation.", generate_root::submit)
            .logs_in()
            .public(),
    ];
    steps.map(Endpoint::cluster_action).into()
}

fn rekeying(init: &'static str, update: &'static str, verify: &'static str) -> Vec<Endpoint> {
    let steps = [
        get(init, "Read the progress of a rekey.", rekey::read_progress).token_optional(),
        post(init, "Start a rekey.", rekey::start).public_if_configured(),
        delete(init, "Cancel a rekey.", rekey::cancel)
            .public_if_configured()
            .body::<key_shares::CancelBody>(),
        post(update, "Submit a key share for a rekey.", rekey::submit).public(),
        get(verify, "Read the progress of rekey verification.", rekey::verification_status)
            .token_optional(),
        post(verify, "Submit a new key share for verification.", rekey::verify).public(),
        delete(verify, "Restart rekey verification.", rekey::restart_verification)
            .public_if_configured(),
    ];
    steps.map(Endpoint::cluster_action).into()
}

fn backup(path: &'static str) -> Vec<Endpoint> {
    vec![
        get(path, "Read the backup of the PGP-encrypted key shares.", rekey_backup::read),
        delete(path, "Delete the backup of the PGP-encrypted key shares.", rekey_backup::delete),
    ]
}

fn rotation(path: &'static str, config: &'static str) -> Vec<Endpoint> {
    vec![
        post(path, "Rotate the encryption key.", rotate::rotate).cluster_action().sudo(),
        get(config, "Read the automatic key rotation settings.", rotate::read_config).sudo(),
        post(config, "Configure automatic key rotation.", rotate::write_config).sudo(),
    ]
}
