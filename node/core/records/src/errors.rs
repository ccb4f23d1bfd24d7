//! The translation of storage errors for clients.

use conclave_barrier::BarrierError;
use conclave_barrier::ledger::LedgerError;
use conclave_mount::{Reason, StorageError};

use crate::reserve::{self, Claim, Pool};
use crate::{Error, ErrorCode};

/// Translates a barrier (encrypted storage) error for the client.
pub fn from_barrier(error: BarrierError) -> Error {
    match error {
        BarrierError::Ledger(error) => from_ledger(error),
        BarrierError::NotInitialized => not_initialized(),
        BarrierError::AlreadyInitialized => {
            Error::invalid("the cluster is already initialised; unseal it instead")
        }
        BarrierError::BadName(why) => Error::invalid(why),
        BarrierError::TooLarge { bytes, bytes_max } => too_large(bytes, bytes_max),
        BarrierError::WrongKey => Error::new(
            ErrorCode::Sealed,
            "this node's root key is no longer valid; unseal the node again",
        ),
        BarrierError::Damaged(detail) => Error::internal(detail),
    }
}

/// Translates a replication error for the client.
pub fn from_ledger(error: LedgerError) -> Error {
    let (code, message) = match error {
        LedgerError::NotLeader => {
            (ErrorCode::NoLeader, "no leader could be reached and nothing was executed; try again")
        }
        LedgerError::Busy => (ErrorCode::Busy, "too many requests are waiting; try again later"),
        LedgerError::DiskFull => return disk_full(reserve::current()),
        LedgerError::Unavailable => (
            ErrorCode::Unavailable,
            "no quorum responded and nothing was executed; check that a majority of nodes are \
             running",
        ),
        LedgerError::ViewExpired => {
            (ErrorCode::Busy, "a restore or heavy load interrupted the request; try again")
        }
        LedgerError::OutcomeUnknown => return outcome_unknown(),
        LedgerError::TooLarge { bytes, bytes_max } => return too_large(bytes, bytes_max),
        LedgerError::Invalid(why) => return Error::invalid(why),
        LedgerError::Damaged(detail) => return Error::internal(detail),
    };
    Error::new(code, message)
}

/// Translates a transaction error for an engine's storage interface.
pub fn into_storage_error(error: BarrierError) -> StorageError {
    match error {
        BarrierError::Ledger(LedgerError::ViewExpired | LedgerError::Busy) => StorageError::Busy,
        BarrierError::TooLarge { bytes, bytes_max }
        | BarrierError::Ledger(LedgerError::TooLarge { bytes, bytes_max }) => {
            StorageError::TooLarge { bytes, bytes_max }
        }
        BarrierError::BadName(why) => StorageError::BadName(why),
        other => StorageError::Damaged(other.to_string()),
    }
}

/// For a request to a cluster that has no keyring yet.
pub fn not_initialized() -> Error {
    Error::new(ErrorCode::NotInitialized, "the cluster is not initialised; initialise it first")
}

/// For a write that may or may not have committed.
pub fn outcome_unknown() -> Error {
    let reason = Reason::UnconfirmedWrite;
    Error::new(
        reason.code(),
        format!("the request {reason}; read the current state before retrying"),
    )
}

/// For a transaction that conflicted on every attempt.
pub fn lost_too_many_races() -> Error {
    Error::new(ErrorCode::Busy, "too many concurrent changes to the same data; try again")
}

/// A ledger refuses a write that has a share of the reserve only if it exceeds that share.
fn disk_full(claim: Claim) -> Error {
    let Claim::Share(pool, _) = claim else {
        return Error::new(
            ErrorCode::DiskFull,
            "writes are refused: the disk is full on every node that could lead, or their audit \
             devices fail. An operator can add disk space, or log in and free some with `kv \
             destroy` or `trash purge`. What is deleted frees its space only when it is purged",
        );
    };
    let (owner, purpose) = match pool {
        Pool::OperatorLogins => ("operator", "logins and tokens"),
        Pool::OperatorControl => ("operator", "access settings"),
        Pool::LoginSteps => ("auth method", "logins"),
        Pool::Logins => ("caller", "logins and tokens"),
        Pool::Control => ("caller", "access settings"),
        Pool::Removals => ("caller", "removals"),
        Pool::Trash => {
            return Error::new(
                ErrorCode::DiskFull,
                "the disk is full, and the request exceeds what is left of this operator's share of \
                 the reserve for the trash, so nothing was deleted. Free space with `trash purge`, \
                 disable and purge a whole mount, or turn the trash off with `trash config \
                 -retention=0 -delay=false`",
            );
        }
    };
    Error::new(
        ErrorCode::DiskFull,
        format!(
            "the disk is full, and the request exceeds what is left of this {owner}'s share of the \
             reserve for {purpose}. An operator can still purge the trash with an existing token, \
             add disk space, or restart the leader to renew the shares"
        ),
    )
}

fn too_large(bytes: usize, bytes_max: usize) -> Error {
    Error::new(
        ErrorCode::TooLarge,
        format!(
            "the request writes {bytes} bytes, the limit is {bytes_max}; store less in one secret"
        ),
    )
}
