//! The routes of root token generation, rekeying and key rotation.
//!
//! The leader holds each attempt, so it also serves reads. Starting or cancelling one needs a token
//! unless ceremonies are public. Submitting a share needs only the nonce.

use conclave_kernel::endpoint::{Endpoint, delete, get, post};
use conclave_mount::effects::{CHANGES, DELETES, EXPORTS, SHOWS};

use crate::{generate_root, key_shares, name_rotation, rekey, rekey_backup, rotate};

pub(crate) fn routes() -> Vec<Endpoint> {
    let aliased = [
        root_token("sys/generate-root/attempt", "sys/generate-root/update"),
        root_token("sys/generate-root-token/attempt", "sys/generate-root-token/update"),
        REKEY_PATHS.into_iter().flat_map(rekeying).collect(),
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
        .does(CHANGES)
        .cluster_action()
        .sudo(),
        post(
            "sys/rotate/names",
            "Re-encrypt stored names under a new key: all names, or those of a namespace or mount.",
            name_rotation::begin,
        )
        .does(CHANGES)
        .cluster_action()
        .sudo(),
        get("sys/rotate/names", "Read the status of name re-encryption.", name_rotation::status)
            .does(SHOWS)
            .sudo(),
        get("sys/key-status", "Read the status of the current encryption key.", rotate::status)
            .does(SHOWS),
    ];
    aliased.into_iter().flatten().chain(others).collect()
}

/// Whether this path accepts the current shares for a rekey.
pub fn is_rekey_update(path: &str) -> bool {
    REKEY_PATHS.iter().any(|[_, update, _]| *update == path)
}

fn root_token(attempt: &'static str, update: &'static str) -> Vec<Endpoint> {
    let steps = [
        get(attempt, "Read the progress of root token generation.", generate_root::read_progress)
            .does(SHOWS.on(ROOT_TOKEN))
            .token_optional(),
        post(attempt, "Start root token generation.", generate_root::start)
            .does(CHANGES.on(ROOT_TOKEN).secret(&["otp"]))
            .logs_in()
            .public_if_configured(),
        delete(attempt, "Cancel root token generation.", generate_root::cancel)
            .does(DELETES.on(ROOT_TOKEN))
            .public_if_configured()
            .body::<key_shares::CancelBody>(),
        post(update, "Submit a key share for root token generation.", generate_root::submit)
            .does(CHANGES.on(ROOT_TOKEN).secret(&["key", "encoded_token", "encoded_root_token"]))
            .logs_in()
            .public(),
    ];
    steps.map(Endpoint::cluster_action).into()
}

fn rekeying([init, update, verify]: [&'static str; 3]) -> Vec<Endpoint> {
    let steps = [
        get(init, "Read the progress of a rekey.", rekey::read_progress)
            .does(SHOWS.on(REKEY))
            .token_optional(),
        post(init, "Start a rekey.", rekey::start).does(CHANGES.on(REKEY)).public_if_configured(),
        delete(init, "Cancel a rekey.", rekey::cancel)
            .does(DELETES.on(REKEY))
            .public_if_configured()
            .body::<key_shares::CancelBody>(),
        post(update, "Submit a key share for a rekey.", rekey::submit)
            .does(CHANGES.on(REKEY).secret(&["key", "keys", "keys_base64"]))
            .public(),
        get(verify, "Read the progress of rekey verification.", rekey::verification_status)
            .does(SHOWS.on(REKEY))
            .token_optional(),
        post(verify, "Submit a new key share for verification.", rekey::verify)
            .does(CHANGES.on(REKEY).secret(&["key", "keys", "keys_base64"]))
            .public(),
        delete(verify, "Restart rekey verification.", rekey::restart_verification)
            .does(DELETES.on(REKEY))
            .public_if_configured(),
    ];
    steps.map(Endpoint::cluster_action).into()
}

fn backup(path: &'static str) -> Vec<Endpoint> {
    vec![
        get(path, "Read the backup of the PGP-encrypted key shares.", rekey_backup::read)
            .does(EXPORTS.on(BACKUP).secret(&["keys", "keys_base64"])),
        delete(path, "Delete the backup of the PGP-encrypted key shares.", rekey_backup::delete)
            .does(DELETES.on(BACKUP)),
    ]
}

fn rotation(path: &'static str, config: &'static str) -> Vec<Endpoint> {
    vec![
        post(path, "Rotate the encryption key.", rotate::rotate)
            .does(CHANGES.on("sys/rotate"))
            .cluster_action()
            .sudo(),
        get(config, "Read the automatic key rotation settings.", rotate::read_config)
            .does(SHOWS.on("sys/rotate/config"))
            .sudo(),
        post(config, "Configure automatic key rotation.", rotate::write_config)
            .does(CHANGES.on("sys/rotate/config"))
            .sudo(),
    ]
}

/// The paths that start, authorize and verify a rekey, in each of their forms.
const REKEY_PATHS: [[&str; 3]; 4] = [
    ["sys/rekey/init", "sys/rekey/update", "sys/rekey/verify"],
    [
        "sys/rekey-recovery-key/init",
        "sys/rekey-recovery-key/update",
        "sys/rekey-recovery-key/verify",
    ],
    ["sys/rotate/root/init", "sys/rotate/root/update", "sys/rotate/root/verify"],
    ["sys/rotate/recovery/init", "sys/rotate/recovery/update", "sys/rotate/recovery/verify"],
];
const ROOT_TOKEN: &str = "sys/generate-root/attempt";
const REKEY: &str = "sys/rekey/init";
const BACKUP: &str = "sys/rekey/backup";
