//! Writes beside a restore, each to a key of its own: from its revision follows what must have
//! become of it.

use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use conclave_core::{ErrorCode, Operation};
use conclave_ports::Clock;

use super::{Client, Told, told};
use crate::invariants::Violation;

const IN_ORDER: &str = "a restore keeps later writes and drops earlier ones";

/// A write that was acknowledged.
pub(crate) struct Written {
    key: String,
    revision: u64,
}

impl Client {
    /// Writes until `ended`.
    pub(crate) async fn write_beside(&mut self, ended: &AtomicBool) -> Vec<Written> {
        let mut written = Vec::new();
        while !ended.load(Ordering::Relaxed) && self.cluster.goes_on() {
            let key = format!("beside/{}", self.next_write);
            self.next_write += 1;
            let body = Bytes::from_static(br#"{"data":{"write":0}}"#);
            let ask = self.about(Operation::Write, &key, body);
            let node = self.any_node();
            if let Told::Yes(reply) = told(self.ask(node, &ask).await) {
                written.push(Written { key, revision: reply.revision });
            }
            let pause = self.dice.duration(0, 5_000);
            self.cluster.world.clock.sleep(pause).await;
        }
        written
    }

    /// A backup without any of these became the state at revision `since`; 0 where none did.
    pub(crate) async fn check_beside(&mut self, written: &[Written], since: u64) {
        for Written { key, revision } in written {
            let ask = self.about(Operation::Read, key, Bytes::new());
            let node = self.any_node();
            let is_there = match self.ask(node, &ask).await {
                Some(Ok(_)) => true,
                Some(Err(refusal)) if refusal.code == ErrorCode::NotFound => false,
                _ => return self.unanswered(node, key),
            };
            if is_there != (*revision > since) {
                let text = format!(
                    "{key} of revision {revision} exists: {is_there}; the restore is of {since}"
                );
                return self.cluster.world.report(Violation::new(IN_ORDER, text));
            }
        }
    }
}
