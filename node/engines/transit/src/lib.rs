//! The transit secrets engine: encryption and signing with keys that stay in the cluster or on a device.
//!
//! Ciphertexts, signatures, key derivation and backups use Vault's formats, so a key can move
//! between the two. Operations that only use a key are read-only, and every node serves them.

pub mod import;
mod routes;

mod key;

mod crypto;
mod text;

#[cfg(test)]
mod tests;

use conclave_mount::effects::{CHANGES, DELETES, EXPORTS, Effects, SHOWS, USES};
use conclave_mount::internal::{Claim, Coverage, Facts, LostMount};
use conclave_mount::{Endpoint, Operation, Router, delete, get, list, post};

use routes::{backup, certificate, config, encrypt, export, keys, reserved, sign, tools};

/// The `transit` engine.
pub fn engine() -> Router {
    Router::secrets("transit")
        .covering(COVERAGE)
        .with_facts(Facts {
            reserves_key_names: true,
            settings_rows: key::repair::SETTINGS_ROWS,
            lost_mount: LOST_MOUNT,
            ..Facts::default()
        })
        .serving([
            post("encrypt/:name", "Encrypt data.", encrypt::encrypt)
                .does(USES_KEY)
                .creates("keys/:name")
                .read_only(),
            post("decrypt/:name", "Decrypt data.", encrypt::decrypt).does(USES_KEY).read_only(),
            post("rewrap/:name", "Re-encrypt data with a newer key version.", encrypt::rewrap)
                .does(USES_KEY)
                .read_only(),
            post("datakey/:plaintext/:name", "Generate a data key.", encrypt::data_key)
                .does(USES_KEY)
                .read_only(),
        ])
        .serving(
            [
                post("sign/:name", "Sign data.", sign::sign).does(USES_KEY),
                post("sign/:name/:urlalgorithm", "Sign data.", sign::sign).does(USES_KEY),
                post("verify/:name", "Verify a signature or HMAC.", sign::verify).does(USES_KEY),
                post("verify/:name/:urlalgorithm", "Verify a signature or HMAC.", sign::verify)
                    .does(USES_KEY),
                post("hmac/:name", "Compute an HMAC.", sign::hmac).does(USES_KEY),
                post("hmac/:name/:urlalgorithm", "Compute an HMAC.", sign::hmac).does(USES_KEY),
                post("hash", "Hash data.", tools::hash).does(SHOWS.secret(&["input", "sum"])),
                post("hash/:urlalgorithm", "Hash data.", tools::hash)
                    .does(SHOWS.secret(&["input", "sum"])),
                post("random", "Generate random bytes.", tools::random)
                    .does(SHOWS.secret(&["random_bytes"])),
                post("random/:source", "Generate random bytes.", tools::random)
                    .does(SHOWS.secret(&["random_bytes"])),
                post("random/:source/:urlbytes", "Generate random bytes.", tools::random)
                    .does(SHOWS.secret(&["random_bytes"])),
                post("keys/:name/csr", "Create a certificate signing request.", certificate::csr)
                    .does(USES_KEY),
            ]
            .map(Endpoint::read_only),
        )
        .serving(key_routes())
        .serving([
            list("reserved-keys/", "List the reserved key names.", reserved::list).does(SHOWS),
            get("reserved-keys/:name", "Check whether a key name is reserved.", reserved::read)
                .does(SHOWS),
            post("reserved-keys/:name", "Reserve a name for a key to be copied.", reserved::create)
                .does(CHANGES),
            delete("reserved-keys/:name", "Allow generating a key of this name.", reserved::delete)
                .does(DELETES),
        ])
        .local_job("rotate/:name", keys::auto_rotate)
        .held_in_trial("rotate/:name")
        .with_trash(&key::trash::DeletedKeys)
        .with_undone_changes(key::store::undone)
        .repairs("repaired/:name", key::repair::ignore)
        .repairs("bound/:name", key::repair::ignore)
        .repairs("keys/:name", key::repair::key)
        .repairs("restore/keys/:name", key::trimmed::restore)
        .repairs("trash/keys/:name/:id", key::repair::deleted_key)
        .repairs("trash/keys/:name/trim/:id", key::repair::ignore)
        .repairs("archive/:name/:page", key::repair::page)
        .repairs(routes::import::WRAPPING_ROW, key::repair::wrapping_key)
}

fn key_routes() -> impl IntoIterator<Item = Endpoint> {
    [
        list("keys/", "List keys.", keys::list).does(SHOWS),
        get("keys/:name", "Read a key's settings and public keys.", keys::read).does(SHOWS),
        post("keys/:name", "Create a key.", keys::create).does(CHANGES),
        delete("keys/:name", "Delete a key.", keys::delete).does(
            DELETES
                .removing_key("without this key, nothing that it encrypted can be decrypted here"),
        ),
        post("keys/:name/config", "Change a key's settings.", keys::configure)
            .does(CHANGES_KEY)
            .controls(),
        post("keys/:name/rotate", "Add a key version.", keys::rotate)
            .does(CHANGES_KEY.rotating())
            .controls(),
        post("keys/:name/trim", "Delete old key versions.", keys::trim)
            .does(CHANGES_KEY.planned())
            .removes(),
        post("keys/:name/set-certificate", "Store a certificate chain.", certificate::set)
            .does(CHANGES_KEY),
        post("keys/:name/import", "Import a key.", routes::import::key)
            .does(CHANGES_KEY.secret(&["ciphertext"])),
        post("keys/:name/import_version", "Import a key version.", routes::import::version)
            .does(CHANGES_KEY.secret(&["ciphertext"])),
        get("wrapping_key", "Read the public key for imports.", routes::import::wrapping_key)
            .does(SHOWS)
            .writes(),
        get("export/:type/:name", "Export a key.", export::plain).does(EXPORTS_KEY),
        get("export/:type/:name/:version", "Export a key version.", export::plain)
            .does(EXPORTS_KEY),
        get("byok-export/:destination/:source", "Export a wrapped key.", export::wrapped)
            .does(EXPORTS.on("keys/:source").secret(&["keys"])),
        get(
            "byok-export/:destination/:source/:version",
            "Export a wrapped key version.",
            export::wrapped,
        )
        .does(EXPORTS.on("keys/:source").secret(&["keys"])),
        get("backup/:name", "Back up a key in plaintext.", backup::create)
            .does(EXPORTS.on("keys/:name").secret(&["backup"]))
            .writes(),
        post("restore", "Restore a key under its own name.", backup::restore)
            .does(CHANGES.secret(&["backup"])),
        post("restore/:name", "Restore a key under this name.", backup::restore)
            .does(CHANGES_KEY.secret(&["backup"])),
        get("config/keys", "Read the mount's settings.", config::read_keys).does(SHOWS),
        post("config/keys", "Change the mount's settings.", config::write_keys).does(CHANGES),
        get("cache-config", "Read the cache size.", config::read_cache).does(SHOWS),
        post("cache-config", "Store a cache size; it has no effect.", config::write_cache)
            .does(CHANGES),
    ]
}

const USES_KEY: Effects = USES.on("keys/:name").secret(&[
    "plaintext",
    "input",
    "context",
    "associated_data",
    "hmac",
    "batch_input",
    "batch_results",
]);
const CHANGES_KEY: Effects = CHANGES.on("keys/:name");
const EXPORTS_KEY: Effects = EXPORTS
    .on("keys/:name")
    .secret(&["keys"])
    .public_below(&["export/public-key/", "export/certificate-chain/"]);

const LOST_MOUNT: LostMount = LostMount {
    routes: &[
        (Operation::Write, "decrypt/:name"),
        (Operation::Write, "verify/:name"),
        (Operation::Write, "verify/:name/:algorithm"),
        (Operation::Read, "keys/:name"),
        (Operation::List, "keys/"),
    ],
    keys: &[("keys/:name", "keys/:name")],
    revocations: None,
};

const COVERAGE: Coverage = Coverage {
    trash: Claim::HOOK,
    restore: Claim::HOOK,
    promotion: Claim::HOOK,
    history: Claim::HOOK,
    sync: Claim::NotApplicable("its keys are used in place"),
    pause: Claim::NotApplicable("it changes no external system"),
    password_check: Claim::NotApplicable("it keeps no credential of an external system"),
    managed_keys: Claim::Hook(key::managed::bound_keys),
};
