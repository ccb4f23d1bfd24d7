//! Carries batches of access history to the leader, and requests for them to the members.

use std::time::Duration;

use bytes::Bytes;
use conclave_barrier::Route;
use conclave_core::history::Flush;
use conclave_core::{Core, Error};
use conclave_raft::Target;

use super::wire::{decrypt_reply, encrypt_history};
use crate::errors::no_leader;
use crate::peer::TonicTransport;
use crate::running::Running;

/// The time limit of one message.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(5);

/// Connects an unsealed node's history to the other members.
#[derive(Clone, Copy)]
pub(crate) struct Link<'a> {
    pub(crate) transport: &'a TonicTransport,
    pub(crate) running: &'a Running,
    pub(crate) core: &'a Core,
}

impl Link<'_> {
    /// Commits this node's pending history.
    pub(crate) async fn flush(self, flush: Flush) -> Result<(), Error> {
        self.core.history().flush(flush, |batch| self.deliver(batch)).await
    }

    /// Makes a member commit its pending history.
    pub(crate) async fn flush_member(self, member: &Target) -> Result<(), Error> {
        match member.node_id == self.running.node_id {
            true => self.flush(Flush::Now).await,
            false => self.send(member, Bytes::new()).await,
        }
    }

    pub(super) async fn serve(self, from: u64, batch: Bytes) -> Result<(), Error> {
        if batch.is_empty() { self.flush(Flush::Now).await } else { self.append(from, batch).await }
    }

    /// Commits a batch through the leader.
    pub(crate) async fn deliver(self, batch: Bytes) -> Result<(), Error> {
        if self.running.raft.leads() {
            return self.append(self.running.node_id, batch).await;
        }
        self.send(&self.running.remote_leader().ok_or_else(no_leader)?, batch).await
    }

    async fn append(self, from: u64, batch: Bytes) -> Result<(), Error> {
        self.core.history().append(&self.running.member_name(from), batch).await
    }

    async fn send(self, to: &Target, body: Bytes) -> Result<(), Error> {
        let cipher = self.core.barrier().peer_cipher();
        let route = Route { from: self.running.node_id, to: to.node_id };
        let (message, id) = encrypt_history(cipher, route, body)?;
        let reply = self.transport.forward(to, message, WAIT_MAX).await.map_err(|_| no_leader())?;
        decrypt_reply(cipher, route.back(), id, &reply).map(drop)
    }
}
