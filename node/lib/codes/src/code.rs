//! The list of error codes.

/// Passes the list of codes to the macro `$define`.
///
/// `conclave_proto::ErrorCode` is generated from it too. It is a separate type because it has one
/// more variant, and callers match both types exhaustively.
#[doc(hidden)]
#[macro_export]
macro_rules! error_codes {
    ($define:ident) => {
        $define! {
            /// The request is malformed, or contains a non-canonical name.
            InvalidRequest = 1,
            /// A check-and-set condition does not hold.
            CasMismatch = 2,
            /// The token is missing, invalid or lacks the capability, or must not learn whether
            /// the object exists.
            PermissionDenied = 3,
            /// No such route, object or version.
            NotFound = 4,
            /// The path exists, the operation does not.
            UnsupportedOperation = 5,
            /// The idempotency ID was already used for a different request.
            Conflict = 6,
            /// A size limit is exceeded.
            TooLarge = 7,
            /// A quota is exceeded, a queue is full, or there were too many write conflicts.
            Busy = 9,
            /// The cluster was never initialised.
            NotInitialized = 10,
            /// This node is sealed.
            Sealed = 11,
            /// No leader could be reached; nothing was executed.
            NoLeader = 12,
            /// No quorum could be reached; nothing was executed.
            Unavailable = 13,
            /// The request may or may not have been executed.
            OutcomeUnknown = 14,
            /// The request timed out before anything was executed.
            DeadlineExceeded = 15,
            /// This node's state differs from its peers'.
            Quarantined = 16,
            /// An internal server error.
            Internal = 17,
            /// The client's idempotency session is unknown or expired. This attempt was not
            /// executed, and whether an earlier one was is unknown.
            SessionUnknown = 18,
            /// No node that could lead has disk space left. Nothing was executed;
            /// reads still work.
            DiskFull = 19,
        }
    };
}

macro_rules! define {
    ($($(#[$doc:meta])* $name:ident = $number:literal,)*) => {
        /// The kind of an error. The gateway maps it to an HTTP or gRPC status.
        ///
        /// The numbers are stored and sent, and are never reused. The gateway reserves 8.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[repr(u32)]
        pub enum ErrorCode {
            $($(#[$doc])* $name = $number,)*
        }
    };
}

error_codes!(define);
