//! A namespace, as it exists in both the snapshot and the new cluster.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use aws_lc_rs::digest::{SHA256, digest};
use conclave_barrier::{NamespaceId, Transaction};
use conclave_kernel::{Kernel, policy_store};
use conclave_mount::{EngineError, Operation};
use serde_json::Value;

use crate::target::Target;
use crate::{Result, View};

pub(crate) struct Namespace {
    /// The full path with a trailing slash; empty for the root namespace.
    pub(crate) path: String,
    /// The ID in Vault's records, tokens and lease IDs: `root`, or a few letters and digits.
    pub(crate) vault_id: String,
    /// The ID in Conclave's storage.
    pub(crate) id: NamespaceId,
    /// All of its records: `core/`, `sys/` and those of its mounts.
    pub(crate) source: View,
    /// The records of its `identity/` mount.
    pub(crate) identity: View,
    /// The records of its `cubbyhole/` mount.
    pub(crate) cubbyhole: View,
    /// The `uuid` of that mount's entry.
    pub(crate) cubbyhole_uuid: String,
    /// The accessors of the imported mounts: from Vault's to Conclave's.
    pub(crate) accessors: RefCell<BTreeMap<String, String>>,
    /// Whether `auth/token/` has a `max_lease_ttl` of its own.
    pub(crate) has_token_max_ttl: Cell<bool>,
    /// The policies that imported objects name, and that have no record.
    pub(crate) missing_policies: RefCell<BTreeSet<String>>,
    pub(crate) target: Rc<Target>,
}

impl Namespace {
    /// Conclave's accessor for one of Vault's; `None` if that mount was not imported. They differ
    /// only for built-in mounts, such as `auth/token/`.
    pub(crate) fn accessor(&self, vault_accessor: &str) -> Option<String> {
        self.accessors.borrow().get(vault_accessor).cloned()
    }

    /// Conclave's name for a policy of Vault. They differ only if Conclave refuses Vault's.
    pub(crate) fn policy_name(&self, name: &str) -> String {
        let stored = name.trim().to_lowercase();
        if !self.source.contains(&format!("sys/policy/{stored}")) {
            self.missing_policies.borrow_mut().insert(stored);
            return name.to_owned();
        }
        if policy_store::is_name(&stored) {
            return name.to_owned();
        }
        renamed(&stored)
    }

    /// Sends an API write as root. Its warnings go into the report.
    pub(crate) fn write(&self, path: &str, body: &Value) -> Result {
        self.request(Operation::Write, path, body).map(drop)
    }

    /// Sends any API request as root, and returns the response's `data`.
    pub(crate) fn request(&self, operation: Operation, path: &str, body: &Value) -> Result<Value> {
        self.target.request(operation, &self.path, path, body)
    }

    /// Runs `change` at once, with a transaction in this namespace and the cluster time. It sees
    /// all earlier writes. If it fails, none of its own writes remain.
    ///
    /// **`change` may run again** if another write of its batch fails. It must then write the same
    /// IDs, and affect nothing but the transaction. Its writes must fit into one log entry.
    pub(crate) fn transact<T>(
        &self,
        change: impl Fn(&Kernel, &mut Transaction, u64) -> Result<T, EngineError> + 'static,
    ) -> Result<T> {
        self.target.transact(self.id, change)
    }

    pub(crate) fn kernel(&self) -> &Kernel {
        self.target.kernel()
    }

    /// When the import began. A new cluster's time is wall time, so Vault's timestamps need no
    /// conversion. The pause holds the leases that were issued up to this time.
    pub(crate) fn now_ms(&self) -> u64 {
        self.target.started_ms
    }
}

/// The replacement for a name that Conclave refuses.
pub(crate) fn renamed(name: &str) -> String {
    format!("renamed-{}", hex::encode(&digest(&SHA256, name.as_bytes()).as_ref()[..16]))
}
