//! Writes that run concurrently with a restore. Each has its own key, so its revision determines
//! whether it must survive the restore.

use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use conclave_core::{ErrorCode, Operation};
use conclave_ports::Clock;

use super::{Client, RequestOutcome, classify};
use crate::invariants::Violation;

const IN_ORDER: &str = "a restore keeps later writes and drops earlier ones";

/// A write that was acknowledged.
pub(crate) struct Written {
    key: String,
    revision: u64,
}

impl Client {
    /// Writes until `ended` is set, and returns the acknowledged writes.
    pub(crate) async fn write_during_restore(&mut self, ended: &AtomicBool) -> Vec<Written> {
        let mut written = Vec::new();
        while !ended.load(Ordering::Relaxed) && self.cluster.has_no_violation() {
            let key = format!("beside/{}", self.next_write);
            self.next_write += 1;
            let body = Bytes::from_static(br#"{"data":{"write":0}}"#);
            let request = self.secret_request(Operation::Write, &key, body);
            let node = self.any_node();
            if let RequestOutcome::Acknowledged(reply) =
                classify(self.send_checked(node, &request).await)
            {
                written.push(Written { key, revision: reply.revision });
            }
            let pause = self.rng.duration(0, 5_000);
            self.cluster.world.clock.sleep(pause).await;
        }
        written
    }

    /// Checks that exactly the writes after the restore exist. `since` is the restore's revision,
    /// or 0 if it did not take effect.
    pub(crate) async fn check_restore_writes(&mut self, written: &[Written], since: u64) {
        for Written { key, revision } in written {
            let request = self.secret_request(Operation::Read, key, Bytes::new());
            let node = self.any_node();
            let exists = match self.send_checked(node, &request).await {
                Some(Ok(_)) => true,
                Some(Err(error)) if error.code == ErrorCode::NotFound => false,
                _ => return self.report_unavailable(node, key),
            };
            if exists != (*revision > since) {
                let detail = format!(
                    "{key} of revision {revision} exists: {exists}; the restore is of {since}"
                );
                return self.cluster.world.report(Violation::new(IN_ORDER, detail));
            }
        }
    }
}
