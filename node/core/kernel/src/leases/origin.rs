//! The mount that a queue of pending revocations belongs to.

use conclave_barrier::{NamespaceId, Transaction};
use conclave_mount::Credential;

use super::record::{LeaseRecord, OutgoingRecord};
use super::revoke::{self, Issuer};
use super::{outbox, store};
use crate::engine_host::printable;
use crate::expiration::LeaseId;
use crate::mounts::MountRecord;
use crate::{Error, ErrorCode, Kernel};

/// A mount with pending revocations. It may be disabled, and its namespace sealed or deleted.
pub struct Origin {
    pub(super) id: [u8; 16],
    pub(super) namespace: NamespaceId,
    namespace_path: String,
    /// The engine and mount. `None` if the namespace is sealed or erased, or the engine is unknown.
    pub(super) issuer: Option<Issuer>,
    is_disabled: bool,
}

impl Origin {
    /// The mounts with pending revocations in the namespaces that `is_selected` accepts.
    pub fn all(
        kernel: &Kernel,
        mut is_selected: impl FnMut(NamespaceId) -> bool,
    ) -> Result<Vec<Self>, Error> {
        let mut tx = kernel.transaction();
        let mut found = Vec::new();
        for mount in outbox::mounts(&mut tx)? {
            let Some((id, lease)) = outbox::any(&mut tx, &mount)? else { continue };
            if is_selected(id.namespace()) {
                found.push(Self::of(kernel, &mut tx, &id, &lease)?);
            }
        }
        Ok(found)
    }

    /// Finds the mount that issued a lease. This may leave `tx` in a different namespace.
    pub(crate) fn of(
        kernel: &Kernel,
        tx: &mut Transaction,
        id: &LeaseId,
        lease: &LeaseRecord,
    ) -> Result<Self, Error> {
        let namespace = id.namespace();
        let issuer = match revoke::issuer(kernel, tx, id, lease) {
            Err(error) if error.code == ErrorCode::NotFound => None,
            issuer => issuer?,
        };
        let is_disabled = issuer.is_some() && kernel.mounts.at(tx)?.by_id(&lease.mount).is_none();
        let table = kernel.namespaces.peek(&kernel.barrier, tx)?;
        let namespace_path = table.by_id(namespace).map(|one| one.path.clone()).unwrap_or_default();
        Ok(Self { id: outbox::mount_of(lease)?, namespace, namespace_path, issuer, is_disabled })
    }

    /// The namespace that issued the leases.
    pub fn namespace(&self) -> NamespaceId {
        self.namespace
    }

    /// The namespace's full path. It is empty for the root namespace and for an erased one.
    pub fn namespace_path(&self) -> &str {
        &self.namespace_path
    }

    /// The mount's path, or an empty string if its record is unreadable.
    pub fn mount_path(&self) -> &str {
        self.mount().map_or("", |mount| &mount.path)
    }

    /// The mount's accessor, or its ID if its record is unreadable.
    pub fn accessor(&self) -> String {
        self.mount().map_or_else(|| hex::encode(self.id), |mount| mount.accessor.clone())
    }

    /// Whether the mount was disabled.
    pub fn is_disabled(&self) -> bool {
        self.is_disabled
    }

    /// The external username and connection of a lease. Empty if the engine does not report them.
    pub fn credential(&self, kernel: &Kernel, outgoing: &OutgoingRecord) -> Credential {
        let found = self.issuer.as_ref().zip(LeaseId::parse(&outgoing.id));
        let found = found.and_then(|(issuer, id)| {
            issuer.engine.credential(&store::view_for(
                kernel,
                &id,
                &outgoing.lease,
                &issuer.mount,
                0,
            ))
        });
        let mut credential = found.unwrap_or_default();
        credential.name = printable(&credential.name);
        credential
    }

    /// Logs a warning about a lease, with the details needed to remove its credential manually.
    pub(super) fn warn(&self, kernel: &Kernel, outgoing: &OutgoingRecord, event: &str) {
        let Credential { name, connection, .. } = self.credential(kernel, outgoing);
        tracing::warn!(
            namespace = self.namespace_path(),
            mount = self.mount_path(),
            connection,
            credential = name,
            lease_id = LeaseId::parse(&outgoing.id).as_ref().map(LeaseId::shown),
            attempts = outgoing.attempts(),
            error = outgoing.error,
            "{event}"
        );
    }

    fn mount(&self) -> Option<&MountRecord> {
        self.issuer.as_ref().map(|issuer| &*issuer.mount)
    }
}
