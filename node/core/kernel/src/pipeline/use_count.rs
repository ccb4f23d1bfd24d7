//! Counts the uses of tokens that have `num_uses`.
//!
//! A use is normally part of the request's own log entry. For routes that act outside storage or on
//! one node, it is committed before the handler runs.

use conclave_barrier::{CommitOutcome, Transaction};

use super::retry::Interrupt;
use crate::authorization::Permit;
use crate::routing::Target;
use crate::{Error, ErrorCode, Kernel, errors, tokens};

/// Commits the token use before the handler runs, if `target` requires that.
pub(super) async fn prepay(
    kernel: &Kernel,
    target: &Target,
    permit: &Permit,
    decided: &Transaction,
) -> Result<(), Interrupt> {
    let Some(caller) = permit.charged().filter(|_| is_prepaid(target)) else { return Ok(()) };
    let mut tx = kernel.barrier.transaction(decided.view().clone());
    tokens::charge_use(&kernel.barrier, &mut tx, caller)?;
    match Box::pin(tx.commit(None)).await.map_err(errors::from_barrier) {
        Ok(CommitOutcome::Applied { .. }) => Ok(()),
        Ok(_) => Err(Interrupt::Retry),
        Err(error) if error.code == ErrorCode::NoLeader && target.is_for_this_node() => {
            Err(Interrupt::Failed(Error::invalid(
                "this path is node-local, and only the leader counts token uses; send it to the \
                 leader, or use a token without 'num_uses'",
            )))
        }
        Err(error) => Err(error.into()),
    }
}

/// Whether the request's own log entry must count a use.
pub(super) fn is_due(target: &Target, permit: &Permit) -> bool {
    permit.charged().is_some() && !is_prepaid(target)
}

/// Counts a use in `tx`. A wrapping token stays valid if its request failed.
pub(super) fn charge(
    kernel: &Kernel,
    permit: &Permit,
    succeeded: bool,
    tx: &mut Transaction,
) -> Result<(), Error> {
    let caller = permit.charged().filter(|caller| succeeded || !caller.record.wraps());
    caller.map_or(Ok(()), |caller| tokens::charge_use(&kernel.barrier, tx, caller))
}

/// Whether the use is committed first: such a handler cannot be rerun if a later commit fails.
fn is_prepaid(target: &Target) -> bool {
    target.acts_outside() || target.is_for_this_node()
}
