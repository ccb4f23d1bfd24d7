//! Proposals: a bounded queue, and one task that submits its commands to openraft in batches.
//!
//! Each command of a batch gets its own log entry, whose index is the command's *revision*.

use std::sync::Arc;

use bytes::Bytes;
use conclave_ports::Ports;
use conclave_proto::v1;
use conclave_store::state::{COMMAND_BYTES_MAX, InvalidCommand, VALUE_BYTES_MAX, validate};
use futures::StreamExt;
use futures::stream::BoxStream;
use metrics::Histogram;
use openraft::AsyncRuntime;
use openraft::errors::{ClientWriteError, Fatal};
use openraft::raft::WriteOption;
use openraft::raft::WriteResult;
use prost::Message;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

use crate::batching::Batcher;
use crate::types::{CommandBytes, RaftOf, TypeConfig};
use crate::{ProposeError, Proposed};

/// The maximum total size of pending commands, in KiB. Beyond it, proposals fail as busy.
const PENDING_KIB_MAX: u32 = 256 * 1024;

/// A command's share of the limits on the number and size of pending commands.
struct Slot {
    _command: OwnedSemaphorePermit,
    _kib: OwnedSemaphorePermit,
}

/// A command in the queue, and the caller that is waiting for its result.
pub(crate) struct Proposal {
    command: CommandBytes,
    waiter: Waiter,
}

/// The sending side of the proposal queue, which enforces its limits.
pub(crate) struct ProposalQueue {
    sender: mpsc::Sender<Proposal>,
    slots: Arc<Semaphore>,
    slots_max: usize,
    kib: Arc<Semaphore>,
    /// The latency from proposal to apply. The handle is cached to avoid a look-up per command.
    pub(crate) seconds: Histogram,
}

impl ProposalQueue {
    pub(crate) fn new(waiting_commands_max: usize) -> (Self, mpsc::Receiver<Proposal>) {
        let slots_max = waiting_commands_max.clamp(1, Semaphore::MAX_PERMITS);
        let (sender, receiver) = mpsc::channel(slots_max);
        let slots = Arc::new(Semaphore::new(slots_max));
        let kib = Arc::new(Semaphore::new(PENDING_KIB_MAX as usize));
        let seconds = metrics::histogram!("conclave_raft_proposal_seconds");
        (Self { sender, slots, slots_max, kib, seconds }, receiver)
    }

    /// The number of commands that are queued or in flight.
    pub(crate) fn waiting(&self) -> usize {
        self.slots_max - self.slots.available_permits()
    }

    pub(crate) async fn propose(&self, command: Bytes) -> Result<Proposed, ProposeError> {
        let slot = self.take_slot(command.len())?;
        let (responder, response) = oneshot::channel();
        let waiter = Waiter { responder, _slot: slot };
        let proposal = Proposal { command: CommandBytes(command), waiter };
        self.sender.try_send(proposal).map_err(|refused| match refused {
            mpsc::error::TrySendError::Full(_) => ProposeError::Busy,
            mpsc::error::TrySendError::Closed(_) => stopped("it was shut down"),
        })?;
        // If the proposer task dropped the sender, it may already have submitted the command.
        response.await.unwrap_or(Err(ProposeError::Unknown))
    }

    fn take_slot(&self, bytes: usize) -> Result<Slot, ProposeError> {
        let busy = |_| ProposeError::Busy;
        let kib = u32::try_from(bytes.div_ceil(1024)).map_err(|_| ProposeError::Busy)?;
        Ok(Slot {
            _command: self.slots.clone().try_acquire_owned().map_err(busy)?,
            _kib: self.kib.clone().try_acquire_many_owned(kib).map_err(busy)?,
        })
    }
}

/// Validates and encodes a command. It takes ownership, so only the encoded copy stays in memory
/// while the proposal is pending.
///
/// Every replica's state machine would reject an invalid command too. Checking here keeps it out of
/// the log and gives the caller the reason.
pub(crate) fn encode_checked(command: v1::Command) -> Result<Bytes, ProposeError> {
    let too_large = |bytes, bytes_max| Err(ProposeError::TooLarge { bytes, bytes_max });
    let encoded = command.encode_to_vec();
    match validate(&command, encoded.len()) {
        Ok(()) => {}
        Err(InvalidCommand::CommandTooLong { bytes }) => {
            return too_large(bytes, COMMAND_BYTES_MAX);
        }
        Err(InvalidCommand::ValueTooLong { bytes }) => return too_large(bytes, VALUE_BYTES_MAX),
        Err(error) => return Err(ProposeError::Invalid(error.to_string())),
    }
    Ok(encoded.into())
}

/// Whether a command stores no new data, so that a node with a full disk can accept it.
pub(crate) fn frees_space(command: &v1::Command) -> bool {
    use v1::cluster_change::Kind as Change;
    use v1::session_change::Kind as Session;
    let change = command.cluster.as_ref().and_then(|change| change.kind.as_ref());
    let session = command.session.as_ref().and_then(|change| change.kind.as_ref());
    matches!(change, None | Some(Change::Recovered(_) | Change::RestoreAbort(_)))
        && matches!(session, None | Some(Session::Close(_)))
        && command.writes.iter().all(|write| write.value.is_none())
}

/// Submits queued commands to openraft in batches until the queue is closed.
pub(crate) async fn run_proposer<R: AsyncRuntime>(
    raft: RaftOf<R>,
    queue: mpsc::Receiver<Proposal>,
    ports: Ports,
) {
    let mut batcher = Batcher::new(queue, |proposal| proposal.command.0.len(), ports.clock);
    while let Some((batch, in_flight)) = batcher.next().await {
        let (commands, waiters): (Vec<_>, Vec<_>) =
            batch.into_iter().map(|proposal| (proposal.command, proposal.waiter)).unzip();
        match raft.client_write_many(commands, WriteOption::default()).await {
            Ok(results) => {
                drop(R::spawn(async move {
                    respond_to_all::<R>(results, waiters).await;
                    in_flight.finish();
                }));
            }
            Err(fatal) => {
                for waiter in waiters {
                    waiter.respond(Err(stopped(&fatal.to_string())));
                }
            }
        }
    }
}

/// openraft's result for one command.
type CommandResult<R> = Result<WriteResult<TypeConfig<R>>, Fatal<TypeConfig<R>>>;

/// The caller of a pending command. It holds the command's [`Slot`] until the result is known, so
/// the limits also cover commands that are waiting for the disk or a quorum.
struct Waiter {
    responder: oneshot::Sender<Result<Proposed, ProposeError>>,
    _slot: Slot,
}

impl Waiter {
    fn respond(self, result: Result<Proposed, ProposeError>) {
        // Sending fails only if the caller has stopped waiting.
        drop(self.responder.send(result));
    }
}

async fn respond_to_all<R: AsyncRuntime>(
    mut results: BoxStream<'static, CommandResult<R>>,
    waiters: Vec<Waiter>,
) {
    for waiter in waiters {
        // openraft's stream panics if it is polled after its end. Dropping the remaining waiters
        // reports `Unknown` to their callers.
        let Some(result) = results.next().await else { return };
        waiter.respond(outcome::<R>(result));
    }
}

fn outcome<R: AsyncRuntime>(result: CommandResult<R>) -> Result<Proposed, ProposeError> {
    match result {
        Ok(Ok(written)) => {
            Ok(Proposed { revision: written.log_id.index, outcome: written.response.0 })
        }
        // openraft rejected the command before appending it.
        Ok(Err(ClientWriteError::ForwardToLeader(_))) => Err(ProposeError::NotLeader),
        // The command may have been appended, so another leader may still commit it.
        Ok(Err(_)) | Err(_) => Err(ProposeError::Unknown),
    }
}

pub(crate) fn stopped(why: &str) -> ProposeError {
    ProposeError::Stopped(why.to_owned())
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use openraft::errors::ForwardToLeader;
    use openraft::impls::TokioRuntime;

    use super::*;

    #[tokio::test]
    async fn a_result_stream_that_ends_early_leaves_the_other_outcomes_unknown() {
        let (queue, mut received) = ProposalQueue::new(3);
        let proposals = async {
            let one = || queue.propose(Bytes::from_static(b"command"));
            join_all([one(), one(), one()]).await
        };
        let responding = async {
            let mut batch = Vec::new();
            assert_eq!(received.recv_many(&mut batch, 3).await, 3);
            let waiters = batch.into_iter().map(|proposal| proposal.waiter).collect();
            // Like openraft's stream, this one panics if it is polled after its end. It has one
            // result.
            let results = futures::stream::unfold(true, |begins| async move {
                let refused = ClientWriteError::ForwardToLeader(ForwardToLeader::empty());
                let written: CommandResult<TokioRuntime> = Ok(Err(refused));
                begins.then_some((written, false))
            });
            respond_to_all::<TokioRuntime>(results.boxed(), waiters).await;
        };
        let (outcomes, ()) = futures::future::join(proposals, responding).await;
        assert!(matches!(
            outcomes[..],
            [Err(ProposeError::NotLeader), Err(ProposeError::Unknown), Err(ProposeError::Unknown)]
        ));
    }
}
