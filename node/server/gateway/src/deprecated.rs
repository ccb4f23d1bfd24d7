//! Released names that have been replaced.

use conclave_proto::ErrorCode;

/// The protocol's code for a core error code.
#[deprecated = "use `ErrorCode::from_engine`"]
pub const fn wire_code(code: conclave_mount::ErrorCode) -> ErrorCode {
    ErrorCode::from_engine(code)
}

/// The core's code for a protocol error code.
#[deprecated = "use `ErrorCode::to_engine`"]
pub const fn from_wire_code(code: ErrorCode) -> conclave_mount::ErrorCode {
    code.to_engine()
}
