//! Serves `sys/metrics`, `sys/monitor`, `sys/loggers`, `sys/host-info` and the sanitized
//! configuration.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use conclave_core::internal::activity::{self, Series};
use conclave_core::{Diagnostics, Error, ErrorCode, Request, Response};
use futures::stream::BoxStream;
use futures::{FutureExt as _, StreamExt as _};

use super::Node;
use crate::base::Base;
use crate::logging::{LogControl, LogFormat, LogLevel};
use crate::metrics::internal::{Interval, Observations};
use crate::metrics::{NodeState, Sample};
use crate::phase::Phase;

impl Diagnostics for Node {
    fn log_levels(&self) -> Result<BTreeMap<&'static str, &'static str>, Error> {
        Ok(log()?.levels().into_iter().map(|(logger, level)| (logger, level.name())).collect())
    }

    fn set_log_level(&self, logger: Option<&str>, level: Option<&str>) -> Result<(), Error> {
        let level = level.map(|level| parse_level("level", level)).transpose()?;
        let levels = log()?.levels();
        if logger.is_some_and(|logger| !levels.contains_key(logger)) {
            return Err(Error::invalid("logger not found; read sys/loggers for the names"));
        }
        log()?.override_level(logger, level).map_err(|error| Error::internal(error.to_string()))
    }

    fn host_info(&self) -> serde_json::Value {
        crate::host_info::collect(&self.base.config.storage.path, self.base.ports.clock.wall_ms())
    }

    fn sanitized_config(&self) -> serde_json::Value {
        let mut config = self.base.config.sanitized();
        let plugins = self.base.config.plugins.clone().unwrap_or_default();
        config["plugin_directory"] = plugins.directory.to_string_lossy().into();
        config["plugin_tmpdir"] = plugins.tmpdir.unwrap_or_default().to_string_lossy().into();
        // SIGHUP may have changed the log level since start-up.
        if let Some(log) = LogControl::installed() {
            config["log_level"] = log.configured_level().name().into();
        }
        config
    }
}

impl Node {
    pub(super) fn scrape_metrics(&self) -> String {
        self.metrics.scrape(&self.base.config.telemetry, &self.metrics_state())
    }

    /// Vault's JSON format, if this node emulates Vault.
    pub(super) fn last_interval(&self) -> Option<Interval> {
        let config = &self.base.config;
        let state = config.emulate_vault.then(|| self.metrics_state())?;
        Some(self.metrics.interval(&config.telemetry, &state, self.base.ports.clock.wall_ms()))
    }

    /// Finishes each interval of the JSON format on time, whether or not a client reads it.
    pub(super) fn spawn_intervals(self: &Arc<Self>) {
        if self.base.config.emulate_vault {
            self.base.spawn_periodic("metrics", self, INTERVAL_CHECK, (), |this, ()| {
                Box::pin(async move {
                    if this.metrics.has_interval_ended(this.base.ports.clock.wall_ms()) {
                        this.last_interval();
                    }
                })
            });
        }
    }

    fn metrics_state(&self) -> NodeState {
        let (status, mut node) = (self.status.report(), NodeState::default());
        node.is_unsealed = (!self.base.is_tiebreaker()).then_some(!status.sealed);
        node.is_active = !status.sealed && !status.leads_since.is_empty();
        node.is_leader = !status.sealed && status.leader_id == status.node_id;
        (node.cluster, node.name) = (status.cluster_name, status.node_name);
        (node.now, node.samples) =
            (self.base.ports.clock.monotonic(), self.autopilot.member_gauges());
        // A sealed node reads only its seal record, which is outside the barrier.
        if !status.sealed {
            let reads = crate::ledger::rows_read() as f64;
            node.samples.push(Sample::new("conclave_state_reads_total", Vec::new(), reads));
        }
        node.emulates_vault = self.base.config.emulate_vault;
        if node.emulates_vault
            && let Phase::Unsealed(_, core) = self.base.phase()
        {
            let convert = |Series { name, count, sum_ms, buckets }| {
                (name, Observations { count: count as f64, sum: sum_ms, buckets })
            };
            node.operations = activity::report(core.kernel()).into_iter().map(convert).collect();
        }
        node
    }

    /// Streams the log until the client disconnects or loses access, or this node is sealed.
    pub(super) async fn monitor_log(
        &self,
        request: Request,
    ) -> Result<BoxStream<'static, Bytes>, Error> {
        let phase = self.base.phase();
        let (_, core) = phase.serving()?;
        let admitted = core.admit(&request).await?;
        let options = monitor_options(&request);
        let outcome = options.clone().map(|_| Response::empty());
        admitted.conclude(&request, outcome).await?;
        let (level, format) = options?;
        let lines = log()?.monitor(level, format);
        tracing::info!(level = level.name(), "started a log monitor");
        let base = self.base.clone();
        let ending = async move {
            tokio::select! {
                biased;
                () = base.wait_for_phase(|phase| !phase.is_unsealed()) => {}
                error = access_lost(&base, &request) => tracing::info!(%error, "ended a log monitor"),
            }
        };
        // A task, because the stream is not polled while its client does not read. It ends when the
        // stream is dropped.
        let (ending, ended) = ending.remote_handle();
        self.base.ports.spawn.spawn_contained("log monitor", Box::pin(ending));
        Ok(lines.take_until(ended).boxed())
    }
}

/// Completes once `request` is no longer authorized, or no quorum has confirmed it for too long.
async fn access_lost(base: &Arc<Base>, request: &Request) -> Error {
    let clock = &base.ports.clock;
    let mut confirmed_at = clock.monotonic();
    loop {
        clock.sleep(REAUTHORIZE_INTERVAL).await;
        let checked = async { base.core()?.reauthorize(request).await };
        match checked.await {
            Ok(()) => confirmed_at = clock.monotonic(),
            Err(error)
                if matches!(error.code, ErrorCode::Unavailable | ErrorCode::NoLeader)
                    && clock.monotonic() < confirmed_at + UNCONFIRMED_MAX => {}
            Err(error) => return error,
        }
    }
}

fn monitor_options(request: &Request) -> Result<(LogLevel, LogFormat), Error> {
    let parameter = |name: &str| request.query.get(name).filter(|value| !value.is_empty());
    let level = parameter("log_level").map(|level| parse_level("log_level", level)).transpose()?;
    let format = match parameter("log_format").map(|text| text.to_ascii_lowercase()).as_deref() {
        None | Some("standard") => LogFormat::Text,
        Some("json") => LogFormat::Json,
        Some(_) => {
            return Err(Error::invalid(
                "unknown log format: 'log_format' must be standard or json",
            ));
        }
    };
    Ok((level.unwrap_or_default(), format))
}

fn parse_level(field: &str, text: &str) -> Result<LogLevel, Error> {
    text.parse().map_err(|()| {
        Error::invalid(format!(
            "unknown log level: '{field}' must be trace, debug, info, warn or error"
        ))
    })
}

fn log() -> Result<&'static LogControl, Error> {
    LogControl::installed().ok_or_else(|| Error::internal("logging is not installed"))
}

const REAUTHORIZE_INTERVAL: Duration = Duration::from_secs(1);
/// Lets a log stream show an election. A partitioned node cannot see a revocation.
const UNCONFIRMED_MAX: Duration = Duration::from_secs(10);

/// How often the node checks whether an interval of the JSON format has ended.
const INTERVAL_CHECK: Duration = Duration::from_secs(1);
