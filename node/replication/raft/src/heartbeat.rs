//! Sends the leader's heartbeats.
//!
//! openraft uses one setting as both the interval and the timeout of heartbeats, so a voter that is
//! more than one interval away would never count toward the quorum. That setting therefore holds
//! the timeout, and this task keeps the interval.

use std::sync::Arc;

use openraft::AsyncRuntime;

use crate::node::Node;

/// Runs until the node stops.
pub(crate) async fn run<R: AsyncRuntime>(node: Arc<Node<R>>) {
    while !node.flags.stopping() {
        node.pause(node.config.heartbeat).await;
        if node.is_leader() {
            // This fails only if Raft has stopped, which is reported elsewhere.
            drop(node.raft.trigger().heartbeat().await);
        }
    }
}
