//! An engine's access to the managed keys of its namespace.

use conclave_signer::internal::{Binding, ManagedKey, Selector};

use crate::coverage::Claim;
use crate::{Context, EngineError, Storage};

/// The feature level from which every member knows managed keys.
pub const FEATURE_LEVEL: u32 = 7;

/// Lists the objects of a mount that use a managed key. Must only read.
pub type BoundKeys = fn(&mut dyn Storage) -> Result<Vec<BoundKey>, EngineError>;

/// The claim of an engine that cannot use managed keys.
pub const NO_MANAGED_KEYS: Claim<BoundKeys> =
    Claim::NotApplicable("it has no key that signs or encrypts for its callers");

/// An object whose key is on a device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BoundKey {
    /// The path in the mount that reads the object, such as `keys/release`.
    pub object: String,
    /// The key.
    pub binding: Binding,
}

/// Finds the key that a request names, for the engine to store its binding. A key that is not pinned
/// yet is adopted or generated first, so call this only in a write.
///
/// # Errors
/// The key is not registered, the mount may not use it, or its device fails.
pub async fn bind(cx: &mut Context<'_>, selector: Selector<'_>) -> Result<ManagedKey, EngineError> {
    cx.require_feature_level(FEATURE_LEVEL, "a managed key")?;
    cx.backend.host().bind_managed_key(selector).await
}

/// Opens a bound key, without contacting its device.
///
/// # Errors
/// The key is no longer registered, the mount may no longer use it, or the cluster is a drill.
pub fn open(cx: &mut Context<'_>, binding: &Binding) -> Result<ManagedKey, EngineError> {
    cx.backend.host().managed_key(binding)
}

pub(crate) fn unavailable() -> EngineError {
    EngineError::invalid("managed keys are not available")
}
