//! The advice for a key that Vault Enterprise or OpenBao keeps in an HSM or a key service.
//!
//! The format of Vault's registry is not published, so no registration is imported. An engine's
//! record only refers to one.

use crate::Mount;

/// Builds the report's message. `write` is the path in the mount and the fields that attach the key.
pub(super) fn advice(mount: &Mount, write: &str) -> String {
    format!(
        "not imported, because it is a managed key, which stays on its device; in the mount's \
         namespace, register it with `conclave write sys/managed-keys/TYPE/NAME ...`, list it in \
         the mount's allowed_managed_keys, and run `conclave write {}{write}`",
        mount.record.path
    )
}
