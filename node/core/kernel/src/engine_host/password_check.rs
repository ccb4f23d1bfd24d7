//! Tests a password that an engine has stored for an external system.

use std::sync::Arc;

use conclave_barrier::NamespaceId;
use conclave_mount::{Network, Request};

use super::MountHost;
use crate::mounts::MountRecord;
use crate::{Error, Kernel, errors};

impl Kernel {
    /// Logs in with the password in one of the engine's `password_rows`, and commits nothing. If
    /// the engine labels the row with an API path, that replaces `row`.
    pub async fn check_password(
        &self,
        namespace: NamespaceId,
        mount: &MountRecord,
        row: &mut String,
        now_ms: u64,
    ) -> Result<(), Error> {
        let (engine, mut tx) = (self.engines.of(mount)?, self.transaction());
        self.enter(&mut tx, namespace)?;
        let request = Request::internal(row.as_str(), now_ms, Arc::new(mount.view(&self.settings)));
        let mut host = MountHost::new(self, &mut tx, mount, now_ms);
        let outcome = errors::contain_panic(engine.check_password(host.context(&request))).await;
        if let Some(label) = host.job_label {
            *row = label;
        }
        outcome
    }

    /// The node's outbound connections, under the rules of the root namespace.
    pub fn network(&self) -> &dyn Network {
        self.services.network.as_ref()
    }
}
