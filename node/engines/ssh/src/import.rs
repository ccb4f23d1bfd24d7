//! Stores another system's CA keys and unused one-time passwords in a mount.

use conclave_mount::{Context, EngineError};

use crate::ca::CaRecord;
use crate::otp::{self, Password};
use crate::{issuers, keys};

/// A CA key.
pub struct Issuer(CaRecord);

impl Issuer {
    /// Parses a key pair in the formats that `config/ca` accepts. All but the private key may be
    /// empty.
    ///
    /// # Errors
    /// The key is not supported, or its halves do not match.
    pub fn new(id: &str, name: &str, private: &str, public: &str) -> Result<Self, EngineError> {
        let public = Some(public.to_owned()).filter(|public| !public.is_empty());
        let key = keys::parse_private(private)
            .map_err(|error| EngineError::invalid(format!("invalid private key: {error}")))?;
        let mut record = CaRecord::with_public_key(&key, public)?;
        (record.given_id, record.name) = (id.into(), name.into());
        Ok(Self(record))
    }

    /// Adds the issuer to the mount.
    ///
    /// # Errors
    /// The mount has its name or key, or too many issuers.
    pub fn store(&self, cx: &mut Context<'_>, is_default: bool) -> Result<(), EngineError> {
        issuers::add(cx, &self.0)?;
        if is_default { issuers::set_default(cx, &self.0.id()) } else { Ok(()) }
    }
}

/// Stores an unused one-time password. **It never expires unless it gets a lease.**
///
/// # Errors
/// As a write.
pub fn password(
    cx: &mut Context<'_>,
    password: &str,
    username: &str,
    ip: &str,
    role_name: &str,
) -> Result<(), EngineError> {
    let record = Password { username: username.into(), ip: ip.into(), role_name: role_name.into() };
    cx.store(&otp::row(password), &record)
}

/// The private data of the lease on a one-time password.
pub fn lease_data(password: &str) -> Vec<u8> {
    otp::row(password).into_bytes()
}
