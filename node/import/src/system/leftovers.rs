//! Accounts for the records that no phase has taken.

use std::rc::Rc;

use crate::{Mount, Namespace};

pub(crate) fn report(namespaces: &[Rc<Namespace>], mounts: &[Mount]) {
    for mount in mounts {
        mount.source.report_unread(1);
    }
    // The root namespace comes last, because its view includes the others.
    for namespace in namespaces.iter().rev() {
        let source = &namespace.source;
        namespace.identity.report_unread(1);
        namespace.cubbyhole.report_unread(1);
        for (what, keys) in DISCARDED {
            keys.iter().for_each(|key| source.discard(key, what));
        }
        for (message, keys) in LEFT_OUT {
            keys.iter().for_each(|key| source.leave_out(key, message));
        }
        source.report_unread(2);
        for directory in ["auth/", "logical/", "sys/"] {
            source.report_empty(directory);
        }
    }
}

const DISCARDED: &[(&str, &[&str])] = &[
    ("records of deleted mounts", &["auth/", "logical/"]),
    (
        "records of Vault's own keys and seal",
        &[
            "core/canary-keyring",
            "core/hsm/",
            "core/keyring",
            "core/master",
            "core/recovery-config",
            "core/recovery-key",
            "core/recovery-keys-backup",
            "core/root-key",
            "core/seal-config",
            "core/seal-gen-info",
            "core/shamir-kek",
            "core/unseal-keys-backup",
            "core/upgrade/",
        ],
    ),
    (
        "records of Vault's own cluster",
        &[
            "core/autoloaded-license",
            "core/cluster/",
            "core/initialize-lock",
            "core/leader/",
            "core/license",
            "core/lock",
            "core/raft/",
            "core/versions/",
            "raftchunking/",
            "sys/quotas/default_rate_limit_exempt_paths_toggle",
            "sys/uiconfig_plaintext",
        ],
    ),
    ("usage statistics", &["pki-certificate-counts/", "sys/billing/", "sys/counters/"]),
];

const LEFT_OUT: &[(&str, &[&str])] = &[
    (
        "not imported, because plugins do not run in containers; install their programs",
        &["core/plugin-runtime-catalog/"],
    ),
    (
        "the web console's headers and messages are not imported; set headers in the listener's \
         `custom_response_headers`",
        &["sys/config/ui/", "sys/uiconfig"],
    ),
    (
        "Sentinel policies are not imported, so their restrictions do not apply; replace them with \
         ACL policies before the cut-over",
        &["sys/policy-egp/", "sys/policy-rgp/"],
    ),
];
