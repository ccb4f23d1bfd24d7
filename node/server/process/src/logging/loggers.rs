//! Maps `tracing` targets to the named loggers and their levels.

use conclave_config::LogLevel;
use tracing_subscriber::EnvFilter;

/// The `tracing` filter that gives Conclave's crates this level.
pub fn filter_for(level: LogLevel) -> EnvFilter {
    // openraft warns at every heartbeat to a dead peer, and we log leader changes ourselves. h2
    // warns for every connection of a flood, which would let a client fill the disk. The two
    // muted modules only repeat that Raft has stopped, even after a clean shutdown.
    let muted = "openraft::raft::raft_inner=off,openraft::raft::stream_append=off";
    EnvFilter::new(format!("warn,openraft=error,{muted},h2=error,conclave={}", level.name()))
}

/// The logger name for a `tracing` target: `raft` for `conclave_raft::node`, and `runtime` for
/// crates without a logger of their own.
pub fn logger_of(target: &str) -> &'static str {
    let name = target.split("::").next().and_then(|name| name.strip_prefix("conclave_"));
    let is_core =
        matches!(name, Some("kernel" | "sys_api" | "token_api" | "identity_api" | "mfa" | "oidc"));
    if is_core || target.starts_with("conclave_audit::writer") {
        return "core";
    }
    LOGGERS.into_iter().find(|logger| Some(*logger) == name).unwrap_or("runtime")
}

pub(super) const LOGGERS: [&str; 12] = [
    "auth", "barrier", "core", "database", "engines", "gateway", "jwt", "raft", "runtime", "seal",
    "store", "transit",
];
