//! `sys/metrics`, in the Prometheus text format or Vault's JSON format.

use std::collections::BTreeMap;

use conclave_metrics::internal::Interval;
use conclave_metrics::parse_line;
use http::header::{ACCEPT, CONTENT_TYPE, HeaderMap, HeaderValue};
use http::{Method, Request, StatusCode};
use serde::Serialize;

use super::{HttpApi, HttpResult, json_response, require_method};
use crate::admission::requests_in_flight;
use crate::core::format_time;
use crate::error::ApiError;
use crate::gateway::Peer;
use crate::head;
use crate::request_body::RequestBody;
use crate::status::to_json;

impl HttpApi {
    /// Reads the metrics directly if the listener needs no token, and through the core otherwise.
    pub(super) async fn metrics(&self, request: Request<RequestBody>, peer: Peer) -> HttpResult {
        require_method(request.method(), &[Method::GET])?;
        self.dispatcher.restrictions.check_path("sys/metrics")?;
        let query = head::query(request.uri())?;
        let as_text = match query.get("format").map_or("", |format| format.as_str()) {
            "" => accepts_text(request.headers()),
            "prometheus" => true,
            _ => return Err(ApiError::invalid("'format' must be prometheus or omitted")),
        };
        metrics::gauge!("conclave_http_requests_in_flight").set(requests_in_flight() as f64);
        let from_core: Option<String> = if self.unauthenticated_metrics {
            None
        } else {
            let id = self.dispatcher.service.make_request_id();
            let response = self.call_core("sys/metrics", &id, request, peer).await?.response;
            let data = response.data.unwrap_or_default();
            let not_text = |_| ApiError::internal("the core's metrics are not a JSON string");
            Some(serde_json::from_slice(&data).map_err(not_text)?)
        };
        if !as_text && let Some(interval) = self.dispatcher.service.metrics_interval() {
            let dated = DatedInterval { timestamp: timestamp(interval.start_ms), interval };
            return Ok(json_response(StatusCode::OK, to_json(&dated)?));
        }
        let text = from_core.unwrap_or_else(|| self.dispatcher.service.metrics());
        if !as_text {
            let summary = Summary::new(&text, self.ports.clock.wall_ms());
            return Ok(json_response(StatusCode::OK, to_json(&summary)?));
        }
        let mut response = json_response(StatusCode::OK, text);
        let prometheus = HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
        response.headers_mut().insert(CONTENT_TYPE, prometheus);
        Ok(response)
    }
}

/// Whether the client is a scraper, which may omit `format`. Scrapers put a metrics format first in
/// `Accept`; other clients put `text/plain` last.
fn accepts_text(headers: &HeaderMap) -> bool {
    let accepted = headers.get(ACCEPT).and_then(|accepted| accepted.to_str().ok());
    accepted.is_some_and(|accepted| {
        let formats =
            ["text/plain", "application/openmetrics-text", "application/vnd.google.protobuf"];
        formats.iter().any(|kind| accepted.starts_with(kind))
            || accepted.contains("prometheus/telemetry")
    })
}

/// Formats a time as Go does.
fn timestamp(ms: u64) -> String {
    format!("{} +0000 UTC", format_time(ms).get(..19).unwrap_or_default().replace('T', " "))
}

/// The JSON format with `emulate_vault`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct DatedInterval {
    timestamp: String,
    #[serde(flatten)]
    interval: Interval,
}

type Labels<'a> = BTreeMap<&'a str, &'a str>;

/// The JSON format without `emulate_vault`.
#[derive(Serialize, Default)]
#[serde(rename_all = "PascalCase")]
struct Summary<'a> {
    timestamp: String,
    gauges: Vec<Gauge<'a>>,
    points: [(); 0],
    counters: Vec<Sample<'a>>,
    samples: Vec<Sample<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Gauge<'a> {
    name: &'a str,
    value: f64,
    labels: Labels<'a>,
}

/// A counter or histogram, accumulated since the node started.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Sample<'a> {
    name: &'a str,
    count: f64,
    sum: f64,
    mean: f64,
    labels: Labels<'a>,
}

impl<'a> Summary<'a> {
    /// Converts the Prometheus text format.
    fn new(text: &'a str, now_ms: u64) -> Self {
        let mut summary = Self { timestamp: timestamp(now_ms), ..Self::default() };
        let (mut kind, mut sum, mut dotted) = ("", 0.0, "");
        for line in text.lines() {
            if let Some((_, help)) = line.strip_prefix("# HELP ").and_then(|t| t.split_once(' ')) {
                dotted = help;
            }
            // The help text of one of Vault's series is the name that it has in this format.
            let shown =
                |name: &'a str| if dotted.replace(['.', '-'], "_") == name { dotted } else { name };
            if let Some((_, declared)) =
                line.strip_prefix("# TYPE ").and_then(|t| t.split_once(' '))
            {
                (kind, sum) = (declared, 0.0);
            }
            let Some((name, labels, value)) = parse_line(line) else { continue };
            match kind {
                "gauge" => summary.gauges.push(Gauge { name: shown(name), value, labels }),
                "counter" => summary.counters.push(Sample::new(shown(name), value, value, labels)),
                // A histogram lists its buckets, then its sum, then its count.
                _ if name.ends_with("_sum") => sum = value,
                _ => {
                    if let Some(name) = name.strip_suffix("_count") {
                        summary.samples.push(Sample::new(shown(name), value, sum, labels));
                    }
                }
            }
        }
        summary
    }
}

impl<'a> Sample<'a> {
    fn new(name: &'a str, count: f64, sum: f64, labels: Labels<'a>) -> Self {
        Self { name, count, sum, mean: sum / count.max(1.0), labels }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn prometheus_text_is_converted_to_json() {
        let text = "# HELP a A gauge\n# TYPE a gauge\na 7\n\n\
                    # TYPE b_total counter\nb_total{route=\"x/:y\",status=\"200\"} 3\n\n\
                    # TYPE c_seconds histogram\nc_seconds_bucket{le=\"0.1\"} 2\n\
                    c_seconds_bucket{le=\"+Inf\"} 4\nc_seconds_sum 2\nc_seconds_count 4\n";
        let summary = serde_json::to_value(Summary::new(text, 1_521_685_466_945)).unwrap();
        let labels = json!({"route": "x/:y", "status": "200"});
        assert_eq!(
            summary,
            json!({
                "Timestamp": "2018-03-22 02:24:26 +0000 UTC",
                "Gauges": [{"Name": "a", "Value": 7.0, "Labels": {}}],
                "Points": [],
                "Counters": [
                    {"Name": "b_total", "Count": 3.0, "Sum": 3.0, "Mean": 1.0, "Labels": labels}
                ],
                "Samples": [
                    {"Name": "c_seconds", "Count": 4.0, "Sum": 2.0, "Mean": 0.5, "Labels": {}}
                ],
            })
        );
    }
}
