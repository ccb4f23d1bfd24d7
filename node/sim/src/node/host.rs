//! Starts Raft in a process, and stops it again for a forced promotion.

use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use conclave_ports::Spawn;
use conclave_promotion::{Host, PromotionError};
use conclave_proto::v1;
use conclave_raft::{Raft, RaftConfig, RaftParts};
use futures::FutureExt;
use futures::future::BoxFuture;

use super::startup::{HEARTBEAT, Opened};
use super::{Instance, Machine, POLL};
use crate::world::{Endpoint, NodeRuntime};

/// A process and its machine.
#[derive(Clone)]
pub(crate) struct NodeHost {
    pub(super) machine: Arc<Machine>,
    pub(super) opened: Arc<Opened>,
}

impl NodeHost {
    /// Publishes the process as one without Raft, and starts Raft in the background.
    pub(super) fn launch(&self) {
        let Self { machine, opened } = self.clone();
        let (process, running) = (opened.parts.process.clone(), Arc::new(OnceLock::new()));
        let instance = Instance {
            process: process.clone(),
            started_at: machine.world.clock.elapsed(),
            offset_ms_max: machine.wall_offset_ms.load(Ordering::Relaxed),
            writer: opened.writer(),
            running: running.clone(),
        };
        let endpoint = Endpoint {
            process: process.clone(),
            node_id: opened.node_id(),
            handshake: opened.handshake.clone(),
            host: self.clone(),
            running,
        };
        machine.network.attach(machine.number, endpoint);
        machine.lock().instance = Some(instance);
        process.spawn("starting", machine.start_raft(opened).boxed());
    }

    pub(super) async fn resolve_promotions(self) {
        loop {
            // The next round retries a failure.
            drop(self.opened.promotion.resolve().await);
            if let Err(fenced) = self.opened.promotion.check_not_removed().await {
                self.machine.kill_process();
                return self.machine.record_exclusion(&fenced);
            }
            self.opened.parts.ports.clock.sleep(HEARTBEAT).await;
        }
    }

    /// Runs the operator's command. Like an operator, it waits for the expected survivors.
    pub(crate) async fn promote(self, survivors: usize) -> Result<u64, PromotionError> {
        let plan = self.opened.promotion.survey(&self).await?;
        if plan.survivors.len() < survivors {
            return Err(PromotionError::Changed);
        }
        self.opened.promotion.promote(&self, &plan).await
    }

    pub(crate) async fn serve(
        self,
        request: v1::PromotionRequest,
    ) -> Result<v1::PromotionReply, PromotionError> {
        self.opened.promotion.serve(&self, request).await
    }

    pub(crate) fn is_pending(&self) -> bool {
        self.opened.promotion.is_pending()
    }
}

impl Host for NodeHost {
    fn raft(&self) -> Option<Raft> {
        self.machine.running().map(|running| running.raft.clone())
    }

    fn suspend(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            let _transition = self.opened.transition.lock().await;
            let Some(raft) = self.raft() else { return };
            self.launch();
            raft.shutdown().await;
            while raft.is_applying() {
                self.opened.parts.ports.clock.sleep(POLL).await;
            }
        })
    }

    fn reconcile(&self, config: RaftConfig, parts: RaftParts) -> BoxFuture<'_, io::Result<()>> {
        conclave_raft::reconcile_storage_on::<NodeRuntime>(config, parts)
    }
}
