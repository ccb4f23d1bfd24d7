//! The hygiene report as metrics. They have no names or paths, only totals of the cluster.

use conclave_barrier::NamespaceId;
use conclave_budget::Charge;
use conclave_kernel::{Error, Kernel, transaction};
use conclave_mount::fields::Integer;
use metrics::{Gauge, describe_gauge, gauge};

use super::problems::Found;
use super::{Body, Report};
use crate::reader::Reader;

/// The published counts of findings. Dropping it sets them to zero, so that a former leader does
/// not report stale ones.
#[derive(Default)]
pub struct HygieneGauges {
    published: Vec<Gauge>,
}

/// The part of the state that a scan has finished.
pub enum Scanned {
    /// The tokens of all namespaces.
    Tokens,
    /// The secrets of one namespace.
    Secrets(NamespaceId),
}

type Receiver<'a> = dyn Fn(Scanned, Found) + Sync + 'a;

/// Runs [`HygieneGauges::refresh`], and passes the problems of each finished part to `receive`.
pub async fn refresh_hygiene(
    gauges: &mut HygieneGauges,
    kernel: &Kernel,
    now_ms: u64,
    receive: &Receiver<'_>,
) -> Result<(), Error> {
    gauges.scan(kernel, now_ms, receive).await
}

impl HygieneGauges {
    /// Runs the report with its default thresholds in every namespace, and publishes the totals. A
    /// namespace that cannot be read is skipped, and counted in a gauge of its own.
    ///
    /// # Errors
    /// The tokens or the list of namespaces cannot be read.
    pub async fn refresh(&mut self, kernel: &Kernel) -> Result<(), Error> {
        let (_, now_ms) = transaction::begin(&kernel.barrier).await?;
        self.scan(kernel, now_ms, &|_, _| {}).await
    }

    async fn scan(
        &mut self,
        kernel: &Kernel,
        now_ms: u64,
        receive: &Receiver<'_>,
    ) -> Result<(), Error> {
        let mut tx = kernel.transaction();
        let mut namespaces = vec![NamespaceId::ROOT];
        for namespace in kernel.namespaces.at(&mut tx)?.all() {
            namespaces.push(namespace.id()?);
        }
        drop(tx);
        let body = Body { limit: Some(Integer(1)), ..Body::default() };
        let mut report = Report::new(body, kernel.wall_time(now_ms))?;
        let reader = &mut Reader::new(kernel, kernel.transaction(), now_ms, Charge::for_report());
        (reader.follows_writes, reader.is_background) = (true, true);
        let mut held = report.check_tokens(reader, None).await?;
        receive(Scanned::Tokens, report.problems.take_tokens());
        let _held_memory = std::mem::replace(&mut reader.memory, Charge::for_report());
        let mut skipped = 0_u32;
        for namespace in namespaces {
            let held = held.remove(&namespace).unwrap_or_default();
            let check = async {
                reader.move_to(namespace).await?;
                report.check_namespace(reader, held).await
            };
            // A sealed or oversized namespace must not hide the findings of the others.
            let outcome = Box::pin(check).await;
            let old_secrets = report.problems.take_old_secrets(namespace);
            match outcome {
                Ok(()) => receive(Scanned::Secrets(namespace), old_secrets),
                Err(_) => skipped += 1,
            }
        }
        self.publish(&report, skipped);
        Ok(())
    }

    fn publish(&mut self, report: &Report, skipped: u32) {
        describe_gauge!("conclave_hygiene_findings", "Findings of the hygiene report");
        describe_gauge!(
            "conclave_hygiene_skipped_namespaces",
            "Namespaces that the hygiene report could not read"
        );
        let mut values = vec![(gauge!("conclave_hygiene_skipped_namespaces"), f64::from(skipped))];
        for (&kind, &count) in &report.page.counts {
            values.push((gauge!("conclave_hygiene_findings", "kind" => kind), count as f64));
        }
        values.iter().for_each(|(gauge, value)| gauge.set(*value));
        self.published = values.into_iter().map(|(gauge, _)| gauge).collect();
    }
}

impl Drop for HygieneGauges {
    fn drop(&mut self) {
        self.published.iter().for_each(|gauge| gauge.set(0));
    }
}
