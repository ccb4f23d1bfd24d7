//! What the leader does about leases, round by round.

use std::sync::Arc;

use super::wheel::{self, Entry};
use super::{LeaseId, endings, holders, rounds};
use crate::update::update;
use crate::{Core, Error, call, errors, jobs};

/// Entries of the wheel that one round takes.
const PIECE_ENTRIES: usize = endings::PIECE_LEASES;

impl Core {
    /// One round of the leader's work on leases: ends some of those whose time has come, or whose
    /// path, mount or token is gone, and sees to it that engines take back what they lent. Costs next
    /// to nothing where there is nothing to do. True: there is more of it at once.
    ///
    /// # Errors
    /// As a write.
    pub async fn tend_leases(self: &Arc<Self>) -> Result<bool, Error> {
        let (ended, ordered) = (end_due(self).await?, endings::step(self).await?);
        rounds::begin(self)?;
        Ok(ended || ordered)
    }
}

/// Ends leases whose time has come. False where none is left.
async fn end_due(core: &Arc<Core>) -> Result<bool, Error> {
    let ledger = core.barrier.ledger();
    let point = match ledger.write_point() {
        Some(point) => point,
        None => ledger.read_barrier().await.map_err(errors::from_ledger)?,
    };
    let mut tx = core.barrier.transaction(ledger.view());
    let now_ms = call::now_ms(&point, &tx);
    let due = wheel::due(&mut tx, now_ms, PIECE_ENTRIES)?;
    drop(tx);
    let mut leases: Vec<LeaseId> = Vec::new();
    let (mut tokens, mut due_jobs) = (Vec::new(), Vec::new());
    for due in due {
        match due.entry {
            Entry::Lease(id) => leases.push(id),
            Entry::Token(token) => tokens.push((token, due.second)),
            Entry::Job(id) => due_jobs.push(id),
        }
    }
    if !tokens.is_empty() {
        update(&core.barrier, |tx, now_ms| {
            let look =
                |(token, second): &([u8; 32], u64)| holders::look_again(tx, token, *second, now_ms);
            tokens.iter().try_for_each(look)
        })
        .await?;
    }
    endings::end_all(core, &leases, false, |lease, now_ms| lease.expires_ms <= now_ms).await?;
    if !due_jobs.is_empty() {
        jobs::start(core, &due_jobs).await?;
    }
    Ok(leases.len() + tokens.len() + due_jobs.len() == PIECE_ENTRIES)
}
