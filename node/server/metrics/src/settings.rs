//! The `telemetry` block of the configuration.

use std::time::Duration;

/// How often usage is counted, and which of Vault's series are exported.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Telemetry {
    /// The first segment of the names of Vault's series.
    pub prefix: String,
    /// Prefixes of Vault's dotted names, each with whether it allows or blocks them.
    pub filters: Vec<(String, bool)>,
    /// Whether a series that no filter matches is exported.
    pub filter_default: bool,
    /// Whether Vault's series have a `host` label.
    pub has_host_label: bool,
    /// The least time between two usage scans; `None` disables them.
    pub usage_period: Option<Duration>,
    /// The most label sets of a usage gauge.
    pub series_max: usize,
}

impl Default for Telemetry {
    fn default() -> Self {
        Self {
            prefix: "vault".to_owned(),
            filters: Vec::new(),
            filter_default: true,
            has_host_label: false,
            usage_period: Some(Duration::from_secs(60)),
            series_max: 500,
        }
    }
}

impl Telemetry {
    /// The longest matching filter decides, and blocking wins a tie.
    pub(crate) fn allows(&self, name: &str) -> bool {
        let matching = self.filters.iter().filter(|(prefix, _)| name.starts_with(prefix));
        let deciding = matching.max_by_key(|(prefix, allows)| (prefix.len(), !allows));
        deciding.map_or(self.filter_default, |(_, allows)| *allows)
    }
}
