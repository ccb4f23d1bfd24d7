//! The routes of the keys: root token by shares, new shares, another data key.
//!
//! Attempts are the leader's to keep, so even a look at one goes there. Who begins or cancels one
//! needs a token, unless the cluster is open as Vault once was; who gives a share needs none, because
//! the nonce says that they were asked to, and the share decides.

use conclave_mount::Operation::{Delete, Read, Write};

use super::{generate_root, key_shares, rekey, rekey_backup, rotate, route};
use crate::respelling;
use crate::routes::CoreRoute;
use crate::routes::Handler::{Anybody, Now, Waits};
use crate::routes::Kind::{ActsOnCluster, Reads, WritesRows};
use crate::routes::Tokenless::{Always, ToldLess, WhereOpen};

pub(crate) const KEY_ROUTES: &[CoreRoute] = &[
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
    route(
        "sys/rotate/root",
        Write,
        ActsOnCluster,
        Waits(rekey::rotate_root_key),
        "Rotate the root key of a cluster that has no key shares.",
    )
    .sudo(),
    rotation("sys/rotate"),
    rotation("sys/rotate/keyring"),
    rotation_config("sys/rotate/config"),
    rotation_configure("sys/rotate/config"),
    rotation_config("sys/rotate/keyring/config"),
    rotation_configure("sys/rotate/keyring/config"),
    route(
        "sys/rotate/names",
        Write,
        ActsOnCluster,
        Waits(respelling::begin),
        "Re-encrypt stored names under a new key: all names, or those of a namespace or mount.",
    )
    .takes(&[respelling::BEGIN])
    .sudo(),
    route(
        "sys/rotate/names",
        Read,
        Reads,
        Now(respelling::status),
        "Read the status of name re-encryption.",
    )
    .sudo(),
    route(
        "sys/key-status",
        Read,
        Reads,
        Now(rotate::status),
        "Read the status of the current encryption key.",
    ),
];

const fn root_look(pattern: &'static str) -> CoreRoute {
    let help = "Read the progress of root token generation.";
    route(pattern, Read, ActsOnCluster, Anybody(generate_root::look), help).tokenless(ToldLess)
}

const fn root_start(pattern: &'static str) -> CoreRoute {
    let help = "Start root token generation.";
    route(pattern, Write, ActsOnCluster, Anybody(generate_root::start), help)
        .takes(&[generate_root::START_ROOT])
        .tokenless(WhereOpen)
}

const fn root_cancel(pattern: &'static str) -> CoreRoute {
    let help = "Cancel root token generation.";
    route(pattern, Delete, ActsOnCluster, Anybody(generate_root::cancel), help)
        .takes(&[key_shares::CANCEL])
        .tokenless(WhereOpen)
}

const fn root_give(pattern: &'static str) -> CoreRoute {
    let help = "Submit a key share for root token generation.";
    route(pattern, Write, ActsOnCluster, Anybody(generate_root::give), help)
        .takes(&[key_shares::GIVE])
        .tokenless(Always)
}

const fn rekey_look(pattern: &'static str) -> CoreRoute {
    let help = "Read the progress of a rekey.";
    route(pattern, Read, ActsOnCluster, Anybody(rekey::look), help).tokenless(ToldLess)
}

const fn rekey_start(pattern: &'static str) -> CoreRoute {
    let help = "Start a rekey.";
    route(pattern, Write, ActsOnCluster, Anybody(rekey::start), help)
        .tokenless(WhereOpen)
        .takes(&[rekey::START_REKEY])
}

const fn rekey_cancel(pattern: &'static str) -> CoreRoute {
    let help = "Cancel a rekey.";
    route(pattern, Delete, ActsOnCluster, Anybody(rekey::cancel), help)
        .tokenless(WhereOpen)
        .takes(&[key_shares::CANCEL])
}

const fn rekey_give(pattern: &'static str) -> CoreRoute {
    let help = "Submit a key share for a rekey.";
    route(pattern, Write, ActsOnCluster, Anybody(rekey::give), help)
        .tokenless(Always)
        .takes(&[key_shares::GIVE])
}

const fn verification_look(pattern: &'static str) -> CoreRoute {
    let (help, handler) = ("Read the progress of rekey verification.", rekey::look_at_verification);
    route(pattern, Read, ActsOnCluster, Anybody(handler), help).tokenless(ToldLess)
}

const fn verification_give(pattern: &'static str) -> CoreRoute {
    let help = "Submit a new key share for verification.";
    route(pattern, Write, ActsOnCluster, Anybody(rekey::verify), help)
        .tokenless(Always)
        .takes(&[key_shares::GIVE])
}

const fn verification_restart(pattern: &'static str) -> CoreRoute {
    let (help, handler) = ("Restart rekey verification.", rekey::restart_verification);
    route(pattern, Delete, ActsOnCluster, Anybody(handler), help).tokenless(WhereOpen)
}

const fn backup_read(pattern: &'static str) -> CoreRoute {
    let help = "Read the backup of the PGP-encrypted key shares.";
    route(pattern, Read, Reads, Now(rekey_backup::read), help)
}

const fn backup_delete(pattern: &'static str) -> CoreRoute {
    let help = "Delete the backup of the PGP-encrypted key shares.";
    route(pattern, Delete, WritesRows, Now(rekey_backup::delete), help)
}

const fn rotation(pattern: &'static str) -> CoreRoute {
    let help = "Rotate the encryption key.";
    route(pattern, Write, ActsOnCluster, Waits(rotate::rotate), help).sudo()
}

const fn rotation_config(pattern: &'static str) -> CoreRoute {
    let help = "Read the automatic key rotation settings.";
    route(pattern, Read, Reads, Now(rotate::read_config), help).sudo()
}

const fn rotation_configure(pattern: &'static str) -> CoreRoute {
    let help = "Configure automatic key rotation.";
    route(pattern, Write, WritesRows, Now(rotate::write_config), help)
        .sudo()
        .takes(&[rotate::ROTATION])
}
