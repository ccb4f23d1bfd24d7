//! Users who are locked out after failed logins.
//!
//! ```text
//! core/login/lockedUsers/[<namespace ID>/]<mount accessor>/<name>   the last failure, in Unix seconds
//! ```

use conclave_kernel::lockout::LoginName;
use conclave_kernel::mounts::LockoutSettings;

use crate::snapshot::decompress;
use crate::{Error, Mount, Namespace, Result};

pub(super) fn import(namespace: &Namespace, mounts: &[Mount]) -> Result {
    let source = namespace.source.mounted("core/login/lockedUsers/", "sys/locked-users/");
    source.each_raw("", |key, value| {
        let (mount, name) = find_mount(mounts, key).ok_or(OBSOLETE)?;
        // The name can be a role ID.
        source.report_as(&mount.record.accessor);
        let seconds: u64 = serde_json::from_slice(&decompress(value)?)
            .map_err(|_| Error::failed("the time of a lockout has an unknown format"))?;
        let failed_ms = seconds.saturating_mul(1000).min(namespace.now_ms());
        let kernel = namespace.kernel();
        let duration_ms = LockoutSettings::of(&mount.record, &kernel.settings).duration_ms();
        let name = LoginName::new(kernel, &mount.record, name)
            .filter(|_| namespace.now_ms() - failed_ms < duration_ms)
            .ok_or(OBSOLETE)?;
        if !kernel.engines.of(&mount.record)?.has_login_names() {
            return Err(Error::manual(
                "a lockout is not imported, because Conclave locks nobody out of this auth method; \
                 check in Vault whose logins failed",
            ));
        }
        mount.namespace.transact(move |_, tx, _| name.lock_out(tx, failed_ms))
    })
}

/// Splits a key into its mount and the user's name.
fn find_mount<'a>(mounts: &'a [Mount], key: &'a str) -> Option<(&'a Mount, &'a str)> {
    let without_namespace = key.split_once('/')?.1;
    [key, without_namespace].into_iter().find_map(|key| {
        let (accessor, name) = key.split_once('/')?;
        Some((mounts.iter().find(|mount| mount.record.accessor == accessor)?, name))
    })
}

const OBSOLETE: Error = Error::Discarded("lockouts that have ended");
