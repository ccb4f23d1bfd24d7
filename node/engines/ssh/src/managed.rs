//! CA keys that stay in an HSM or a key service.

use conclave_mount::internal::managed_keys::{self, Binding, Selector, SigningKey, Usage};
use conclave_mount::{Context, EngineError};
use conclave_x509::KeyType;
use schemars::JsonSchema;
use serde::Serialize;

use crate::ca::CaRecord;
use crate::certificate;
use crate::keys::{self, internal};

#[derive(Serialize, JsonSchema)]
pub(crate) struct ManagedView {
    /// The name of the managed key, if the CA has one.
    managed_key_name: String,
    /// The UUID that it had when the CA was created.
    managed_key_id: String,
}

impl ManagedView {
    pub(crate) fn new(binding: &Binding) -> Self {
        Self { managed_key_name: binding.name.clone(), managed_key_id: binding.id.clone() }
    }
}

/// The record of a new CA with this key, and the key's type. It refuses a key that could never sign
/// a certificate.
pub(crate) async fn bind(
    cx: &mut Context<'_>,
    selector: Selector<'_>,
) -> Result<(CaRecord, KeyType), EngineError> {
    let managed = managed_keys::bind(cx, selector).await?;
    let key = SigningKey::managed(managed.clone())?;
    managed.require(Usage::Sign)?;
    certificate::algorithm(&key, "")?;
    let public = keys::public_to_openssh(key.public_key(), key.key_type()).map_err(internal)?;
    let mut ca = CaRecord::default();
    ca.public_key = public.to_openssh().map_err(internal)? + "\n";
    ca.managed = Some(managed.binding().clone());
    Ok((ca, key.key_type()))
}
