//! `conclave monitor`.

use std::io::{ErrorKind, Write as _};
use std::time::Duration;

use clap::Args;

use crate::{Context, Failure, Output};

#[derive(Debug, Args)]
pub(crate) struct Monitor {
    /// Lowest level to show
    #[arg(long, value_name = "LEVEL", default_value = "info", ignore_case = true)]
    #[arg(value_parser = ["trace", "debug", "info", "warn", "error"])]
    log_level: String,
    /// Format of the log lines
    #[arg(long, value_name = "FORMAT", default_value = "standard", ignore_case = true)]
    #[arg(value_parser = ["standard", "json"])]
    log_format: String,
}

impl Monitor {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let print = |bytes: &[u8]| {
            let mut stdout = std::io::stdout().lock();
            stdout.write_all(bytes).and_then(|()| stdout.flush())
        };
        match follow(context, &self.log_level, &self.log_format, print).await? {
            error if error.kind() == ErrorKind::BrokenPipe => Ok(Output::silent()),
            error => Err(Failure::local(format!("cannot write the log: {error}"))),
        }
    }
}

/// Passes the node's log to `write` until that fails. Proxies close idle streams, so it reconnects.
pub(super) async fn follow(
    context: &Context,
    level: &str,
    format: &str,
    mut write: impl FnMut(&[u8]) -> std::io::Result<()>,
) -> Result<std::io::Error, Failure> {
    let (operator, address) = (context.client().await?.operator(), context.node_address()?);
    loop {
        let mut log =
            operator.monitor(&address, &level.to_lowercase(), &format.to_lowercase()).await?;
        while let Ok(Some(bytes)) = log.next().await {
            if let Err(error) = write(&bytes) {
                return Ok(error);
            }
        }
        sleep(RECONNECT_PAUSE).await;
    }
}

#[expect(clippy::disallowed_methods, reason = "the command runs in real time")]
pub(super) async fn sleep(duration: Duration) {
    tokio::time::sleep(duration).await;
}

const RECONNECT_PAUSE: Duration = Duration::from_secs(1);
