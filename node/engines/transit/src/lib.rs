//! The transit secrets engine: encryption and signing with keys that stay in the cluster.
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

use conclave_mount::{Router, delete, get, list, post};

use routes::{backup, certificate, config, encrypt, export, keys, reserved, sign, tools};

/// The `transit` engine.
pub fn engine() -> Router {
    Router::secrets("transit")
        .serving([
            post("encrypt/:name", "Encrypt data.", encrypt::encrypt)
                .creates("keys/:name")
                .read_only(),
            post("decrypt/:name", "Decrypt data.", encrypt::decrypt).read_only(),
            post("rewrap/:name", "Re-encrypt data with a newer key version.", encrypt::rewrap)
                .read_only(),
            post("datakey/:plaintext/:name", "Generate a data key.", encrypt::data_key).read_only(),
        ])
        .serving(
            [
                post("sign/:name", "Sign data.", sign::sign),
                post("sign/:name/:urlalgorithm", "Sign data.", sign::sign),
                post("verify/:name", "Verify a signature or HMAC.", sign::verify),
                post("verify/:name/:urlalgorithm", "Verify a signature or HMAC.", sign::verify),
                post("hmac/:name", "Compute an HMAC.", sign::hmac),
                post("hmac/:name/:urlalgorithm", "Compute an HMAC.", sign::hmac),
                post("hash", "Hash data.", tools::hash),
                post("hash/:urlalgorithm", "Hash data.", tools::hash),
                post("random", "Generate random bytes.", tools::random),
                post("random/:source", "Generate random bytes.", tools::random),
                post("random/:source/:urlbytes", "Generate random bytes.", tools::random),
                post("keys/:name/csr", "Create a certificate signing request.", certificate::csr),
            ]
            .map(conclave_mount::Endpoint::read_only),
        )
        .serving([
            list("keys/", "List keys.", keys::list),
            get("keys/:name", "Read a key's settings and public keys.", keys::read),
            post("keys/:name", "Create a key.", keys::create),
            delete("keys/:name", "Delete a key.", keys::delete),
            post("keys/:name/config", "Change a key's settings.", keys::configure).controls(),
            post("keys/:name/rotate", "Generate a new key version.", keys::rotate).controls(),
            post("keys/:name/trim", "Delete old key versions permanently.", keys::trim).removes(),
            post("keys/:name/set-certificate", "Store a certificate chain.", certificate::set),
            post("keys/:name/import", "Import a key.", routes::import::key),
            post("keys/:name/import_version", "Import a key version.", routes::import::version),
            get("wrapping_key", "Read the public key for imports.", routes::import::wrapping_key)
                .writes(),
            get("export/:type/:name", "Export a key.", export::plain),
            get("export/:type/:name/:version", "Export a key version.", export::plain),
            get("byok-export/:destination/:source", "Export a wrapped key.", export::wrapped),
            get(
                "byok-export/:destination/:source/:version",
                "Export a wrapped key version.",
                export::wrapped,
            ),
            get("backup/:name", "Back up a key in plaintext.", backup::create).writes(),
            post("restore", "Restore a key under its own name.", backup::restore),
            post("restore/:name", "Restore a key under this name.", backup::restore),
            get("config/keys", "Read the mount's settings.", config::read_keys),
            post("config/keys", "Change the mount's settings.", config::write_keys),
            get("cache-config", "Read the cache size.", config::read_cache),
            post("cache-config", "Store a cache size; it has no effect.", config::write_cache),
        ])
        .serving([
            list("reserved-keys/", "List the reserved key names.", reserved::list),
            get("reserved-keys/:name", "Check whether a key name is reserved.", reserved::read),
            post("reserved-keys/:name", "Reserve a name for a key to be copied.", reserved::create),
            delete("reserved-keys/:name", "Allow generating a key of this name.", reserved::delete),
        ])
        .local_job("rotate/:name", keys::auto_rotate)
        .with_trash(&key::trash::DeletedKeys)
        .with_undone_changes(key::store::undone)
}
