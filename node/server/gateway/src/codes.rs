//! Converts between the core's error codes and those of the protocol, which the core does not
//! depend on. HTTP, gRPC and request forwarding share this mapping.

use conclave_core as core;
use conclave_proto::ErrorCode;

/// The protocol's code for a core error code.
pub const fn wire_code(code: core::ErrorCode) -> ErrorCode {
    use core::ErrorCode as Core;
    match code {
        Core::InvalidRequest => ErrorCode::InvalidRequest,
        Core::CasMismatch => ErrorCode::CasMismatch,
        Core::PermissionDenied => ErrorCode::PermissionDenied,
        Core::NotFound => ErrorCode::NotFound,
        Core::UnsupportedOperation => ErrorCode::UnsupportedOperation,
        Core::Conflict => ErrorCode::Conflict,
        Core::TooLarge => ErrorCode::TooLarge,
        Core::Busy => ErrorCode::Busy,
        Core::NotInitialized => ErrorCode::NotInitialized,
        Core::Sealed => ErrorCode::Sealed,
        Core::NoLeader => ErrorCode::NoLeader,
        Core::Unavailable => ErrorCode::Unavailable,
        Core::OutcomeUnknown => ErrorCode::OutcomeUnknown,
        Core::DeadlineExceeded => ErrorCode::DeadlineExceeded,
        Core::Quarantined => ErrorCode::Quarantined,
        Core::Internal => ErrorCode::Internal,
        Core::SessionUnknown => ErrorCode::SessionUnknown,
        Core::DiskFull => ErrorCode::DiskFull,
    }
}

/// The core's code for a protocol error code. The core has no media types, so
/// `UnsupportedMediaType` becomes `InvalidRequest`.
pub const fn from_wire_code(code: ErrorCode) -> core::ErrorCode {
    use core::ErrorCode as Core;
    match code {
        ErrorCode::InvalidRequest | ErrorCode::UnsupportedMediaType => Core::InvalidRequest,
        ErrorCode::CasMismatch => Core::CasMismatch,
        ErrorCode::PermissionDenied => Core::PermissionDenied,
        ErrorCode::NotFound => Core::NotFound,
        ErrorCode::UnsupportedOperation => Core::UnsupportedOperation,
        ErrorCode::Conflict => Core::Conflict,
        ErrorCode::TooLarge => Core::TooLarge,
        ErrorCode::Busy => Core::Busy,
        ErrorCode::NotInitialized => Core::NotInitialized,
        ErrorCode::Sealed => Core::Sealed,
        ErrorCode::NoLeader => Core::NoLeader,
        ErrorCode::Unavailable => Core::Unavailable,
        ErrorCode::OutcomeUnknown => Core::OutcomeUnknown,
        ErrorCode::DeadlineExceeded => Core::DeadlineExceeded,
        ErrorCode::Quarantined => Core::Quarantined,
        ErrorCode::Internal => Core::Internal,
        ErrorCode::SessionUnknown => Core::SessionUnknown,
        ErrorCode::DiskFull => Core::DiskFull,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_but_the_media_type_round_trips_and_keeps_its_number() {
        for code in ErrorCode::ALL.into_iter().filter(|c| *c != ErrorCode::UnsupportedMediaType) {
            assert_eq!(wire_code(from_wire_code(code)), code);
            assert_eq!(from_wire_code(code) as u32, code as u32, "{code:?}");
        }
    }
}
