//! The ACME part of [`crate::import`].

use conclave_mount::{Context, EngineError};

use super::binding::Binding;
use super::config::{Config, ConfigUpdate};
use super::jws::{self, Jwk};
use super::records::{Account, Status};
use crate::error::invalid;

/// An account that keeps its ID, and so its URL. Times are Unix seconds.
pub struct AcmeAccount(Account);

impl AcmeAccount {
    /// A valid account of a directory such as `roles/web/acme/`. `key` is a JSON Web Key.
    ///
    /// # Errors
    /// The key is malformed or not supported.
    pub fn new(
        id: &str,
        directory: &str,
        key: &[u8],
        contacts: Vec<String>,
        created_at: u64,
    ) -> Result<Self, EngineError> {
        let key = jws::parse::<Jwk>(key).ok().filter(|key| jws::public_key(key).is_ok());
        Ok(Self(Account {
            id: id.into(),
            directory: directory.into(),
            key: key
                .ok_or_else(|| invalid!("the type or size of the account key is unsupported"))?,
            status: Status::Valid.into(),
            contacts,
            binding_id: String::new(),
            created_at,
            idle_since: created_at,
        }))
    }

    /// Records the binding key that created the account.
    pub fn bind(&mut self, binding_id: &str) {
        self.0.binding_id = binding_id.into();
    }

    /// Keeps tidy from taking the account for unused before `time`.
    pub fn keep_until(&mut self, time: u64) {
        self.0.idle_since = self.0.idle_since.max(time);
    }

    /// Records that the client deactivated the account.
    pub fn deactivate(&mut self, time: u64) {
        (self.0.status, self.0.idle_since) = (Status::Deactivated.into(), time);
    }

    /// Records that the server revoked the account.
    pub fn revoke(&mut self, time: u64) {
        (self.0.status, self.0.idle_since) = (Status::Revoked.into(), time);
    }

    /// Stores the account.
    ///
    /// # Errors
    /// As a write.
    pub fn store(&self, cx: &mut Context<'_>) -> Result<(), EngineError> {
        self.0.save(cx)
    }
}

/// Stores an unused key for external account binding.
///
/// # Errors
/// As a write.
pub fn acme_binding(
    cx: &mut Context<'_>,
    id: &str,
    directory: &str,
    key: &[u8],
    created_at: u64,
) -> Result<(), EngineError> {
    let binding = Binding { key: key.to_vec(), directory: directory.into(), created_at };
    cx.store(&Binding::row(id), &binding)
}

/// Writes the body of the context's request to `config/acme`. Unlike the route, it accepts roles and
/// issuers that have been deleted, so that the other directories keep working.
///
/// # Errors
/// A setting is invalid.
pub fn acme_config(cx: &mut Context<'_>) -> Result<(), EngineError> {
    let config = cx.request.parse::<ConfigUpdate>()?.apply(Config::initial());
    config.check()?;
    config.save(cx)
}
