//! A listener's settings and the gateway's fixed limits.

use std::time::Duration;

use crate::{Proxies, ResponseHeaders, Restrictions};

/// The settings of one listener.
#[derive(Debug, Clone)]
pub struct GatewayConfig {
    /// The maximum size of a request body. A body over 8 MiB is always rejected; its first 8 MiB
    /// are read only to choose the error.
    pub request_bytes_max: usize,
    /// The maximum size of an uploaded backup, which is streamed and never buffered.
    pub backup_bytes_max: u64,
    /// The maximum duration of a request.
    pub time_limit: Duration,
    /// Timeouts for slow and idle clients.
    pub timeouts: HttpTimeouts,
    /// Whether every path but `sys/metrics` is refused.
    pub metrics_only: bool,
    /// What else this listener hides or refuses.
    pub restrictions: Restrictions,
    /// Whether `sys/metrics` needs no token.
    pub unauthenticated_metrics: bool,
    /// Whether connections use TLS. If so, responses have a `Strict-Transport-Security` header.
    pub tls: bool,
    /// The limits on a JSON body.
    pub json: JsonLimits,
    /// The proxies trusted to set `X-Forwarded-For`. If `None`, the header is ignored.
    pub proxies: Option<Proxies>,
    /// Custom headers for HTTP responses.
    pub headers: ResponseHeaders,
}

/// Timeouts for slow and idle clients. `None` selects the default.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct HttpTimeouts {
    /// For receiving a request's headers: 10 seconds.
    pub header: Option<Duration>,
    /// For receiving a request's body: 30 seconds.
    pub body: Option<Duration>,
    /// Between two requests on an HTTP/1 connection: 90 seconds.
    pub idle: Option<Duration>,
}

/// The limits on the structure of a JSON body. A listener can tighten the gateway's fixed maximums
/// but not raise them: a larger value is clamped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct JsonLimits {
    /// The deepest nesting of arrays and objects: Vault's `max_json_depth`, at most 64.
    pub depth_max: usize,
    /// The longest key or string value, in bytes: `max_json_string_value_length`.
    pub string_bytes_max: usize,
    /// The most keys of one object: `max_json_object_entry_count`.
    pub object_entries_max: usize,
    /// The most elements of one array: `max_json_array_element_count`.
    pub array_elements_max: usize,
    /// The most keys and values over all levels, at most 100,000: `max_json_token`.
    pub values_max: usize,
    /// The most strings over all levels, keys and values: OpenBao's `max_request_json_strings`.
    pub strings_max: usize,
    /// The estimated size of the parsed body: OpenBao's `max_request_json_memory`.
    pub memory_bytes_max: usize,
}

impl JsonLimits {
    /// Whether the listener allows fewer elements, values or strings than the default.
    pub(crate) fn lowers_counts(&self) -> bool {
        let default = Self::default();
        self.array_elements_max < default.array_elements_max
            || self.values_max < default.values_max
            || self.strings_max < default.strings_max
    }

    /// Clamps the limits to the fixed maximums.
    pub(crate) fn bounded(self) -> Self {
        Self {
            depth_max: self.depth_max.min(JSON_DEPTH_MAX),
            values_max: self.values_max.min(JSON_VALUES_MAX),
            ..self
        }
    }
}

/// Vault's defaults, clamped to the fixed maximums, with two exceptions:
///
/// - A string is limited only by the memory of the whole body, so that the engine that stores an
///   oversized value can reject it with 413.
/// - The number of strings is limited only by the number of values. OpenBao's default of 1,000 is
///   less than the keys that Vault allows in one object.
impl Default for JsonLimits {
    fn default() -> Self {
        Self {
            depth_max: JSON_DEPTH_MAX,
            string_bytes_max: 32 << 20,
            object_entries_max: 10_000,
            array_elements_max: 10_000,
            values_max: JSON_VALUES_DEFAULT,
            strings_max: JSON_VALUES_DEFAULT,
            memory_bytes_max: (32 << 20) + (512 << 10),
        }
    }
}

impl Default for GatewayConfig {
    fn default() -> Self {
        Self {
            request_bytes_max: 32 << 20,
            backup_bytes_max: 64 << 30,
            time_limit: Duration::from_secs(90),
            timeouts: HttpTimeouts::default(),
            metrics_only: false,
            restrictions: Restrictions::default(),
            unauthenticated_metrics: false,
            tls: true,
            json: JsonLimits::default(),
            proxies: None,
            headers: ResponseHeaders::default(),
        }
    }
}

/// The effective timeouts and concurrency limits of a gateway.
#[derive(Debug, Clone)]
pub(crate) struct Limits {
    /// The timeout for receiving a request line and its headers.
    pub(crate) head_time: Duration,
    /// The idle timeout between two requests on an HTTP/1 connection.
    pub(crate) idle_time: Duration,
    /// The timeout for receiving a request body.
    pub(crate) body_time: Duration,
    /// The memory budget for all buffered bodies.
    pub(crate) body_bytes_in_flight_max: usize,
    /// The number of concurrent requests. As many more can be waiting for their bodies.
    pub(crate) requests_in_flight_max: usize,
    /// The number of concurrent streams per HTTP/2 connection.
    pub(crate) streams_per_connection_max: u32,
}

impl Limits {
    /// The memory budget is 1.5 times the largest body, so that one such body leaves room for
    /// others.
    pub(crate) fn of(config: &GatewayConfig) -> Self {
        Self {
            head_time: config.timeouts.header.unwrap_or(Duration::from_secs(10)),
            idle_time: config.timeouts.idle.unwrap_or(Duration::from_secs(90)),
            body_time: config.timeouts.body.unwrap_or(Duration::from_secs(30)),
            body_bytes_in_flight_max: config.request_bytes_max.min(HELD_BYTES_MAX) * 3 / 2,
            requests_in_flight_max: 4096,
            streams_per_connection_max: 256,
        }
    }
}

/// The maximum size of a request line and its headers.
pub(crate) const HEAD_BYTES_MAX: usize = 64 << 10;

/// The maximum number of request headers.
pub(crate) const HEADERS_MAX: usize = 128;

/// The maximum JSON nesting, which bounds the stack depth of later parsers.
pub(crate) const JSON_DEPTH_MAX: usize = 64;

/// The maximum number of keys and values in a JSON body. The audit log hashes each of them.
pub(crate) const JSON_VALUES_MAX: usize = 100_000;

/// Leaves room for a secret with Vault's default maximum of 10,000 fields, and the request around it.
const JSON_VALUES_DEFAULT: usize = 20_100;

/// The maximum length of a token.
pub(crate) const TOKEN_BYTES_MAX: usize = 8 << 10;

/// Added to a request's time limit, so that the core's more specific timeout error comes first.
pub(crate) const TIME_LIMIT_GRACE: Duration = Duration::from_secs(5);

/// The most bytes buffered for one body. The core's own limits are far lower, even allowing for
/// escapes.
pub(crate) const HELD_BYTES_MAX: usize = 8 << 20;
