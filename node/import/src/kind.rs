//! How the mounts of one type are imported.

use bytes::Bytes;

use crate::grants::{Lease, Login};
use crate::{Mount, Result};

/// The functions that import one type of secrets engine or auth method.
#[derive(Clone, Copy)]
pub(crate) struct Kind {
    /// Imports a mount's records. The mount exists and is empty.
    pub(crate) import: fn(&Mount) -> Result,
    /// Translates a lease into the private data of Conclave's lease.
    pub(crate) lease: Option<fn(&Mount, &Lease<'_>) -> Result<Bytes>>,
    /// Translates a login into what the auth method's renewal hook needs.
    pub(crate) login: Option<fn(&Mount, &mut Login<'_>) -> Result>,
}

impl Kind {
    pub(crate) const fn new(import: fn(&Mount) -> Result) -> Self {
        Self { import, lease: None, login: None }
    }

    pub(crate) const fn with_lease(self, lease: fn(&Mount, &Lease<'_>) -> Result<Bytes>) -> Self {
        Self { lease: Some(lease), ..self }
    }

    pub(crate) const fn with_login(self, login: fn(&Mount, &mut Login<'_>) -> Result) -> Self {
        Self { login: Some(login), ..self }
    }
}
