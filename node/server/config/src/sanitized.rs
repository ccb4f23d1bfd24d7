//! The configuration as `sys/config/state/sanitized` shows it: effective values, and no secrets.

use serde_json::{Value, json};

use crate::logging::LogFormat;
use crate::{Listener, NodeConfig};

impl NodeConfig {
    /// Lists each field by name, so that a new setting is not shown until it is added here.
    pub fn sanitized(&self) -> Value {
        let listeners: Vec<_> = self.listeners.iter().map(sanitized_listener).collect();
        json!({
            "api_addr": self.api_addr.to_string(),
            "cluster_addr": format!("https://{}", self.cluster_addr),
            "cluster_name": self.cluster_name,
            "default_lease_ttl": self.settings.default_lease_ttl.as_secs(),
            "max_lease_ttl": self.settings.max_lease_ttl.as_secs(),
            "enable_ui": self.ui,
            "listeners": listeners,
            "log_format": if self.log_format == LogFormat::Json { "json" } else { "standard" },
            "log_level": self.log_level.name(),
            "pid_file": self.pid_file.clone().unwrap_or_default().to_string_lossy(),
            "seals": self.seal.sanitized(),
            "storage": {
                "type": self.storage.kind.name(),
                "cluster_addr": format!("https://{}", self.cluster_addr),
                "redirect_addr": self.api_addr.to_string(),
                "raft": {"node_id": self.storage.node_name.as_str()},
            },
        })
    }
}

fn sanitized_listener(listener: &Listener) -> Value {
    let (kind, address) = match &listener.socket {
        Some(socket) => ("unix", socket.path.display().to_string()),
        None => ("tcp", listener.address.to_string()),
    };
    json!({
        "type": kind,
        "config": {
            "address": address,
            "tls_disable": listener.plain,
            "max_request_size": listener.request_bytes_max,
            "max_request_duration": listener.request_duration_max.as_secs(),
        },
    })
}
