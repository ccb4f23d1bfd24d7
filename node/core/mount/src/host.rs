//! What the core implements for a handler's [`Context`].

use std::sync::Arc;
use std::time::Duration;

use conclave_signer::internal::{Binding, ManagedKey, Selector};
use futures::future::{BoxFuture, FutureExt, ready};
use zeroize::Zeroizing;

#[cfg(doc)]
use crate::Context;
use crate::catalog::{Launcher, Plugin, PluginType};
use crate::{
    EngineError, LoginDetails, MountKey, PendingIssue, Storage, StorageError, managed_keys,
};

/// The transaction behind a [`Context`]. The core and the test harness implement it.
pub trait Host: Storage {
    /// The mount that the transaction is confined to.
    fn mount_key(&self) -> MountKey;

    /// A row's revision, without decrypting it: 0 if it is missing or written by this transaction.
    ///
    /// # Errors
    /// As [`Storage::get`].
    fn revision(&mut self, path: &str) -> Result<u64, StorageError>;

    /// See [`Context::password`].
    ///
    /// # Errors
    /// The policy does not exist.
    fn password(&mut self, policy: &str) -> Result<Zeroizing<String>, EngineError>;

    /// Sets when a job runs next.
    ///
    /// # Errors
    /// As [`Storage::put`].
    fn plan(&mut self, job: &str, plan: Plan) -> Result<(), EngineError>;

    /// See [`Context::commit_on_error`].
    fn commit_on_error(&mut self);

    /// The value of a template selector, such as `identity.entity.name`, for an entity.
    ///
    /// # Errors
    /// The entity cannot be read.
    fn identity_value(
        &mut self,
        _entity_id: &str,
        _selector: &str,
    ) -> Result<Option<String>, EngineError> {
        Ok(None)
    }

    /// See [`Context::identity_token`].
    fn identity_token<'a>(
        &'a mut self,
        _audience: &'a str,
        _ttl: Duration,
    ) -> BoxFuture<'a, Result<Zeroizing<String>, EngineError>> {
        ready(Err(EngineError::invalid("identity tokens are not available"))).boxed()
    }

    /// See [`Context::emulates_vault`].
    fn emulates_vault(&self) -> bool {
        false
    }

    /// See [`Context::is_root_namespace`].
    fn is_root_namespace(&self) -> bool {
        false
    }

    /// The path of the mount's namespace, such as `sales/eu/`, for resource limits. It is empty for
    /// the root namespace. It may be stale, so it must not be used for access control.
    fn namespace_path(&self) -> String {
        String::new()
    }

    /// The alias metadata and private data for a login; `None` if this host does not handle logins.
    fn login_details(&mut self) -> Option<&mut LoginDetails> {
        None
    }

    /// See [`Context::issue`].
    fn expect_issue(&mut self, _pending: PendingIssue) {}

    /// See [`Context::record_call`].
    fn record_call(&mut self) {}

    /// See [`Context::will_write`].
    ///
    /// # Errors
    /// The request must start again as a write.
    fn will_write(&mut self) -> Result<(), EngineError> {
        Ok(())
    }

    /// See [`Context::restored_ms`].
    ///
    /// # Errors
    /// As a read.
    fn restored_ms(&self) -> Result<u64, EngineError> {
        Ok(0)
    }

    /// See [`Context::epoch_began_ms`].
    ///
    /// # Errors
    /// As a read.
    fn epoch_began_ms(&self) -> Result<u64, EngineError> {
        Ok(0)
    }

    /// See [`Context::has_lost_history`]. It is called only after the first epoch.
    ///
    /// # Errors
    /// As a read.
    fn has_lost_history(&self) -> Result<bool, EngineError> {
        Ok(true)
    }

    /// See [`Context::refuse_in_trial`].
    ///
    /// # Errors
    /// As that function.
    fn refuse_in_trial(&self) -> Result<(), EngineError> {
        Ok(())
    }

    /// See [`Context::admit_new_key`].
    ///
    /// # Errors
    /// As that function.
    fn admit_new_key(&mut self) -> Result<(), EngineError> {
        Ok(())
    }

    /// See [`Context::refuse_on_copy`].
    ///
    /// # Errors
    /// As that function.
    fn refuse_on_copy(&self) -> Result<(), EngineError> {
        Ok(())
    }

    /// See [`Context::plugin_host`].
    fn plugin_host(&self) -> Option<Arc<dyn Launcher>> {
        None
    }

    /// See [`Context::plugin`].
    ///
    /// # Errors
    /// As a read.
    fn plugin(&mut self, _kind: PluginType, _name: &str) -> Result<Plugin, EngineError> {
        Ok(Plugin::default())
    }

    /// See [`managed_keys::bind`].
    #[doc(hidden)]
    fn bind_managed_key<'a>(
        &'a mut self,
        _: Selector<'a>,
    ) -> BoxFuture<'a, Result<ManagedKey, EngineError>> {
        ready(Err(managed_keys::unavailable())).boxed()
    }

    /// See [`managed_keys::open`].
    #[doc(hidden)]
    fn managed_key(&mut self, _: &Binding) -> Result<ManagedKey, EngineError> {
        Err(managed_keys::unavailable())
    }

    /// See [`Context::require_feature_level`].
    ///
    /// # Errors
    /// As that function.
    fn require_feature_level(&self, _level: u32, _feature: &str) -> Result<(), EngineError> {
        Ok(())
    }

    /// See [`Context::job_failure`].
    ///
    /// # Errors
    /// As a read.
    fn job_failure(&mut self, _job: &str) -> Result<Option<crate::JobFailure>, EngineError> {
        Ok(None)
    }

    /// See [`Context::set_job_label`].
    fn set_job_label(&mut self, _label: &str) {}

    /// See [`Context::release_connection`].
    fn release_connection<'a>(&'a mut self, _: &'a str) -> BoxFuture<'a, Result<(), EngineError>> {
        ready(Ok(())).boxed()
    }

    /// See [`Context::set_reply`].
    fn set_reply(&mut self, _data: bytes::Bytes) {}
}

/// When a job runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Plan {
    /// Directly after the commit, before the response is sent.
    Effect,
    /// After this delay.
    After(Duration),
    /// Never.
    Cancel,
}
