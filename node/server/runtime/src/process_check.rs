//! Whether this node can run the child processes of database drivers and plugins.

use std::time::Duration;

use conclave_ports::Ports;
use tokio::sync::watch;

use crate::plugins::ProcessTest;

/// The outcome of the latest test.
#[derive(Default)]
pub(crate) struct ProcessCheck(watch::Sender<Option<String>>);

impl ProcessCheck {
    /// Runs the test. If it fails, it is repeated in the background until it passes, because the
    /// cause may be a temporary lack of memory or process IDs.
    pub(crate) fn start(&self, test: ProcessTest, ports: &Ports) {
        let Err(reason) = test() else { return };
        let message = format!(
            "this node cannot run child processes for database drivers and plugins: {reason}"
        );
        tracing::error!("{message}");
        self.0.send_replace(Some(message));
        let (failure, clock) = (self.0.clone(), ports.clock.clone());
        let retry = async move {
            // The other sender is dropped with the node.
            while failure.sender_count() > 1 {
                clock.sleep(RETRY_INTERVAL).await;
                if let Ok(Ok(())) = tokio::task::spawn_blocking(test).await {
                    failure.send_replace(None);
                    tracing::info!("this node can now run child processes");
                    break;
                }
            }
        };
        ports.spawn.spawn_contained("process check", Box::pin(retry));
    }

    /// A message for operators, while the test fails.
    pub(crate) fn failure(&self) -> Option<String> {
        self.0.borrow().clone()
    }
}

const RETRY_INTERVAL: Duration = Duration::from_secs(5);
