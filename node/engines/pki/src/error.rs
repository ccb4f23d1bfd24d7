//! Shorthands for rejecting a request.

use std::fmt::Display;

use conclave_mount::{EngineError, ErrorCode};

pub(crate) type Result<T> = std::result::Result<T, EngineError>;

/// A 400 with a formatted message.
macro_rules! invalid {
    ($($message:tt)*) => {
        conclave_mount::EngineError::invalid(format!($($message)*))
    };
}

/// Returns a 400 unless the condition holds.
macro_rules! ensure {
    ($condition:expr, $($message:tt)*) => {
        if !$condition {
            return Err($crate::error::invalid!($($message)*));
        }
    };
}

pub(crate) use {ensure, invalid};

/// Converts another crate's error.
pub(crate) trait Cause<T> {
    /// The caller's `field` is at fault.
    fn field(self, field: &str) -> Result<T>;

    /// The input was checked or stored earlier, so the fault is ours.
    fn internal(self) -> Result<T>;
}

impl<T, E: Display> Cause<T> for std::result::Result<T, E> {
    fn field(self, field: &str) -> Result<T> {
        self.map_err(|error| invalid!("invalid {field}: {error}"))
    }

    fn internal(self) -> Result<T> {
        self.map_err(|error| EngineError::internal(format!("pki: {error}")))
    }
}

/// Turns a 400 into the 500 by which Vault's clients recognize an issuer, key or CRL that is gone.
pub(crate) fn gone(error: EngineError) -> EngineError {
    EngineError::new(ErrorCode::Internal, error.message)
}
