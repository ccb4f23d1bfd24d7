//! Metrics and audit records of requests that a rate quota refused.

use std::net::IpAddr;

use super::RateQuota;
use super::limiter::{Rate, Subject};
use super::rules::Rules;
use crate::{Error, ErrorCode, Kernel, request_audit};

/// The most refusals that a node audits per second, so that a flood cannot fill the audit disk.
const RECORDS_PER_SECOND_MAX: f64 = 10.0;

/// The limiter ID for the rate of these audit records. No quota has this ID.
const RECORDS_ID: u64 = u64::MAX;

pub(super) fn exceeded(path: &str) -> Error {
    Error::new(ErrorCode::Busy, format!("request path {path:?}: rate limit quota exceeded"))
}

impl super::Quotas {
    /// Counts a refusal, and audits it in the background if that is configured.
    pub(super) fn record_refusal(
        &self,
        kernel: &Kernel,
        rules: &Rules,
        path: &str,
        client: Option<IpAddr>,
    ) {
        metrics::counter!("conclave_core_quota_refusals_total").increment(1);
        if !rules.audits_refusals {
            return;
        }
        let limit =
            RateQuota { rate: RECORDS_PER_SECOND_MAX, interval_ms: 1000, ..Default::default() };
        let (rate_limit, now) = (Rate::new(&limit), kernel.ports.clock.monotonic());
        if self
            .limiter
            .charge(RECORDS_ID, &rate_limit, Subject::Address(None), now, &kernel.ports)
            .allowed
        {
            request_audit::log_rate_limited(kernel, path, client, exceeded(path));
        } else {
            metrics::counter!("conclave_core_quota_refusals_unaudited_total").increment(1);
        }
    }
}
