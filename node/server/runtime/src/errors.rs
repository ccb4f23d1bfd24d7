//! API errors that several services return, and conversions from the errors of lower crates.

use anyhow::anyhow;
use conclave_barrier::BarrierError;
use conclave_core::{Error, ErrorCode, Reason};
use conclave_promotion::Participant;
use conclave_raft::MembershipError;
use conclave_seal::SealError;
use conclave_store::identity::IdentityError;

pub(crate) fn not_initialized() -> Error {
    Error::new(
        ErrorCode::NotInitialized,
        "this node belongs to no cluster; join it to yours if you have one, or else stop it and \
         run `conclaved setup`, or initialize one with `conclave operator init`",
    )
}

pub(crate) fn already_initialized() -> Error {
    Error::invalid("Vault is already initialized")
}

pub(crate) fn sealed() -> Error {
    Error::new(ErrorCode::Sealed, Reason::NodeSealed.phrase())
}

/// The error of a node that is starting. It has the code `Sealed`, so clients treat it as sealed.
pub(crate) fn starting(promotion: &Participant) -> Error {
    let message = if promotion.is_pending() {
        "this node waits for the outcome of a forced promotion; start the other survivors, which may \
         have completed it"
    } else {
        "this node has just started, and prepares its data; if it has peers, it also waits until a \
         majority of them is running"
    };
    Error::new(ErrorCode::Sealed, message)
}

pub(crate) fn tiebreaker() -> Error {
    Error::invalid(
        "this node is a tiebreaker: it votes, but accepts no key and stays sealed; use another node",
    )
}

pub(crate) fn halted() -> Error {
    Error::new(
        ErrorCode::DiskFull,
        "this node is out of disk space and resumes when space is freed; use another node",
    )
}

/// The error for a request that reached no leader, and so was certainly not executed.
pub(crate) fn no_leader() -> Error {
    Error::new(
        ErrorCode::NoLeader,
        "no leader is known; nothing was executed: try again, and check that a majority of the nodes is running",
    )
}

/// The error for a request whose response was lost. The leader may have executed it.
pub(crate) fn outcome_unknown() -> Error {
    let reason = Reason::UnconfirmedWrite;
    Error::new(
        reason.code(),
        format!(
            "the leader did not respond: the request {reason}; check the result before retrying"
        ),
    )
}

pub(crate) fn no_space_for_backup(why: String) -> Error {
    Error::new(
        ErrorCode::DiskFull,
        format!("not enough disk space for the backup: {why}; free space"),
    )
}

pub(crate) fn from_barrier(error: BarrierError) -> Error {
    match error {
        BarrierError::WrongKey => Error::invalid(
            "the key does not unseal this cluster; check that the shares belong to it",
        ),
        BarrierError::NotInitialized => not_initialized(),
        BarrierError::AlreadyInitialized => already_initialized(),
        other => Error::internal(other.to_string()),
    }
}

pub(crate) fn from_seal(error: SealError) -> Error {
    match error {
        SealError::Invalid(_) | SealError::WrongShares => Error::invalid(error.to_string()),
        SealError::Provider(detail) => Error::internal(detail),
    }
}

pub(crate) fn from_identity(error: IdentityError) -> Error {
    Error::internal(format!("the data directory cannot be written: {error}"))
}

pub(crate) fn from_membership(error: MembershipError) -> Error {
    match error {
        MembershipError::NotLeader => no_leader(),
        MembershipError::Refused(why) => Error::invalid(why),
        MembershipError::Unavailable => {
            Error::new(ErrorCode::Unavailable, "timed out waiting for a quorum; try again")
        }
    }
}

/// An internal error with `error` as its detail, which only the log shows.
pub(crate) fn internal(error: impl std::fmt::Display) -> Error {
    Error::internal(error.to_string())
}

/// Converts an API error for the log, including its internal detail.
pub(crate) fn with_detail(error: Error) -> anyhow::Error {
    match &error.internal {
        Some(detail) => anyhow!("{error}: {detail}"),
        None => anyhow!("{error}"),
    }
}
