//! Reads a node's Prometheus metrics.

use conclave_sdk::{Client, Operation};

/// A page in Prometheus's text format.
pub(crate) struct Metrics(String);

impl Metrics {
    /// Fetches the metrics of the only node that `client` is connected to.
    pub(crate) async fn of(client: &Client) -> anyhow::Result<Self> {
        let page = client.logical().call(Operation::Read, "sys/metrics", None).await?.value()?;
        Ok(Self(page.as_str().unwrap_or_default().to_owned()))
    }

    /// The sum of all series that start with `name`; `None` if there are none.
    pub(crate) fn sum(&self, name: &str) -> Option<f64> {
        let lines = self.0.lines().filter(|line| line.starts_with(name));
        lines.filter_map(|line| line.rsplit(' ').next()?.parse().ok()).reduce(|a, b| a + b)
    }
}
