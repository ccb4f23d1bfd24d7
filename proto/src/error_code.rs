//! The one table from an error code to its HTTP status, gRPC status and retry rule.

use conclave_codes::{ErrorCode as EngineCode, Reason};

macro_rules! define {
    ($($(#[$doc:meta])* $name:ident = $number:literal,)*) => {
        /// The kind of an error: the codes of engines, and one that only the gateway returns.
        ///
        /// The discriminants are sent between nodes and under [`Self::METADATA_KEY`]; they are
        /// never reused.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        #[repr(u32)]
        pub enum ErrorCode {
            $($(#[$doc])* $name = $number,)*
            /// The body's media type is not understood.
            UnsupportedMediaType = 8,
        }

        impl ErrorCode {
            /// Converts the code of an engine's error.
            pub const fn from_engine(code: EngineCode) -> Self {
                match code {
                    $(EngineCode::$name => Self::$name,)*
                }
            }

            /// The inverse of [`Self::from_engine`]. A wrong media type is an invalid request.
            pub const fn to_engine(self) -> EngineCode {
                match self {
                    $(Self::$name => EngineCode::$name,)*
                    Self::UnsupportedMediaType => EngineCode::InvalidRequest,
                }
            }
        }
    };
}

conclave_codes::error_codes!(define);

/// What a client may do about an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retry {
    /// The same request will fail the same way.
    Never,
    /// The request was not executed: sending it again, here or elsewhere, is safe.
    Safe,
    /// The request may have been executed: only a request that carries an id may be sent again.
    WithRequestId,
}

impl ErrorCode {
    /// The gRPC metadata key that carries a code's number.
    pub const METADATA_KEY: &str = "conclave-error";

    /// The gRPC metadata key for the JSON that accompanies an error: a deleted version's metadata,
    /// or `null` if the message is a warning.
    pub const DATA_KEY: &str = "conclave-error-data-bin";

    /// The metadata key by which a `Logical` call limits that JSON, in bytes. The default is 8 KiB.
    /// Longer JSON is left out.
    pub const DATA_BYTES_MAX_KEY: &str = "conclave-error-data-max";

    /// The message of a `NotFound` for a missing object, as opposed to a missing mount or route.
    pub const NOTHING_THERE: &str = Reason::MissingObject.phrase();

    /// The error data for a request ID at a path that does not support one. Nothing was executed.
    pub const ID_NOT_KEPT: &[u8] = br#"{"request_id_kept":false}"#;

    /// The error data for a join that found the cluster unreachable or not ready; retry later.
    pub const JOIN_LATER: &[u8] = br#"{"join_later":true}"#;

    /// Every code, in the order of the discriminants.
    pub const ALL: [Self; 19] = [
        Self::InvalidRequest,
        Self::CasMismatch,
        Self::PermissionDenied,
        Self::NotFound,
        Self::UnsupportedOperation,
        Self::Conflict,
        Self::TooLarge,
        Self::UnsupportedMediaType,
        Self::Busy,
        Self::NotInitialized,
        Self::Sealed,
        Self::NoLeader,
        Self::Unavailable,
        Self::OutcomeUnknown,
        Self::DeadlineExceeded,
        Self::Quarantined,
        Self::Internal,
        Self::SessionUnknown,
        Self::DiskFull,
    ];

    /// The code with this wire number.
    pub fn from_wire(number: u32) -> Option<Self> {
        Self::ALL.into_iter().find(|code| *code as u32 == number)
    }

    /// The code of a node's error; `None` if the status did not come from a node.
    pub fn of(status: &tonic::Status) -> Option<Self> {
        Self::from_wire(status.metadata().get(Self::METADATA_KEY)?.to_str().ok()?.parse().ok()?)
    }

    /// HTTP status, gRPC status and retry rule.
    const fn row(self) -> (u16, tonic::Code, Retry) {
        use tonic::Code;
        match self {
            Self::InvalidRequest => (400, Code::InvalidArgument, Retry::Never),
            Self::CasMismatch => (400, Code::FailedPrecondition, Retry::Never),
            Self::PermissionDenied => (403, Code::PermissionDenied, Retry::Never),
            Self::NotFound => (404, Code::NotFound, Retry::Never),
            Self::UnsupportedOperation => (405, Code::Unimplemented, Retry::Never),
            Self::Conflict => (409, Code::Aborted, Retry::Never),
            Self::TooLarge => (413, Code::OutOfRange, Retry::Never),
            Self::UnsupportedMediaType => (415, Code::InvalidArgument, Retry::Never),
            Self::Busy => (429, Code::ResourceExhausted, Retry::Safe),
            Self::NotInitialized => (501, Code::FailedPrecondition, Retry::Safe),
            Self::Sealed => (503, Code::Unavailable, Retry::Safe),
            Self::NoLeader => (503, Code::Unavailable, Retry::Safe),
            Self::Unavailable => (503, Code::Unavailable, Retry::Safe),
            Self::OutcomeUnknown => (503, Code::Unknown, Retry::WithRequestId),
            Self::DeadlineExceeded => (503, Code::DeadlineExceeded, Retry::Safe),
            Self::Quarantined => (503, Code::Unavailable, Retry::Safe),
            Self::Internal => (500, Code::Internal, Retry::WithRequestId),
            Self::SessionUnknown => (409, Code::FailedPrecondition, Retry::Never),
            Self::DiskFull => (507, Code::ResourceExhausted, Retry::Safe),
        }
    }

    /// The HTTP status that carries this error.
    pub const fn http_status(self) -> u16 {
        self.row().0
    }

    /// The gRPC status that carries this error.
    pub const fn grpc_code(self) -> tonic::Code {
        self.row().1
    }

    /// What a client may do about it.
    pub const fn retry(self) -> Retry {
        self.row().2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_round_trips_through_its_number() {
        for code in ErrorCode::ALL {
            assert_eq!(ErrorCode::from_wire(code as u32), Some(code));
        }
        assert_eq!(ErrorCode::from_wire(0), None);
        assert_eq!(ErrorCode::from_wire(20), None);
    }

    #[test]
    fn every_code_but_the_media_type_is_an_engine_code_with_the_same_number() {
        for code in ErrorCode::ALL.into_iter().filter(|c| *c != ErrorCode::UnsupportedMediaType) {
            assert_eq!(ErrorCode::from_engine(code.to_engine()), code);
            assert_eq!(code.to_engine() as u32, code as u32, "{code:?}");
        }
    }

    #[test]
    fn client_errors_are_never_retried() {
        for code in ErrorCode::ALL {
            let client_fault = (400..429).contains(&code.http_status());
            assert!(!client_fault || code.retry() == Retry::Never, "{code:?}");
        }
    }
}
