//! Classifies every top-level key: the cluster shares it, or it belongs to one node.
//!
//! The keys in a block have the block's class. A test fails for a key that the parser reads and
//! that is not here, or that is in a shared block and missing from its canonical form.

use std::time::Duration;

use conclave_kernel::Settings;

use super::setting::{Blocks, Setting, Value, duration};
use super::{absolute, blocks};
use crate::NodeConfig;

/// Whom a key concerns.
#[derive(Clone, Copy)]
pub(super) enum Scope {
    /// One node or its machine.
    Node,
    /// Every member that holds keys.
    Shared(Read),
    /// Every member that may become the leader.
    Leader(Read),
}

/// Returns the canonical form of a key.
#[derive(Clone, Copy)]
pub(super) enum Read {
    /// `None` if it is not set. A member that sets it then outweighs any number that do not, so a
    /// switch that lowers security must return its default instead.
    One(fn(&NodeConfig) -> Option<Value>),
    Labelled(fn(&NodeConfig) -> Blocks),
}

use Read::{Labelled, One};
use Scope::{Leader, Node, Shared};

pub(super) const KEYS: &[(&str, Scope)] = &[
    // What clients get.
    ("max_lease_ttl", Shared(One(max_lease_ttl))),
    ("default_lease_ttl", Shared(One(default_lease_ttl))),
    ("user_lockout", Shared(One(blocks::user_lockout))),
    ("emulate_vault", Shared(One(|it| Some(Value::plain(it.emulate_vault))))),
    ("compat", Shared(One(|it| Some(Value::plain(if it.vault_compat { "vault" } else { "" }))))),
    ("report_enterprise", Shared(One(report_enterprise))),
    ("ui", Shared(One(|it| Some(Value::plain(it.ui))))),
    ("danger_development_mode", Shared(One(|it| Some(Value::plain(it.settings.development))))),
    // What engines may do.
    ("outbound_allow", Shared(One(outbound_allow))),
    ("acme", Shared(One(blocks::acme))),
    ("plugin_directory", Shared(One(plugin_directory))),
    ("database_plugin_timeout", Shared(One(database_plugin_timeout))),
    // Records of the cluster.
    ("audit", Shared(Labelled(blocks::audit))),
    (
        "unsafe_allow_api_audit_creation",
        Shared(One(|it| Some(Value::plain(it.audit.api_unrestricted)))),
    ),
    ("allow_audit_log_prefixing", Shared(One(|it| Some(Value::plain(it.audit.api_prefix))))),
    ("backup", Leader(Labelled(blocks::backup))),
    ("telemetry", Shared(One(blocks::telemetry))),
    // How members work together.
    ("raft", Shared(One(blocks::raft))),
    ("peer_unseal", Shared(One(blocks::peer_unseal))),
    ("join_secret_file", Leader(One(join_secret_file))),
    ("hand_over_timeout", Leader(One(|it| duration(it.hand_over_timeout?, HAND_OVER_DEFAULT)))),
    // Addresses and listeners.
    ("api_addr", Node),
    ("cluster_addr", Node),
    ("listener", Node),
    ("default_max_request_duration", Node),
    ("enable_response_header_hostname", Node),
    ("enable_response_header_raft_node_id", Node),
    ("local_reads", Node),
    // Files and resources.
    ("storage", Node),
    ("backend", Node),
    ("audit_api_directory", Node),
    ("log_level", Node),
    ("log_format", Node),
    ("log_file", Node),
    ("pid_file", Node),
    ("memory_budget", Node),
    ("danger_record_peer_frames", Node),
    ("plugin_tmpdir", Node),
    ("plugin_readable_paths", Node),
    ("plugin_writable_paths", Node),
    ("plugin_pass_env", Node),
    ("plugin_memory_limit", Node),
    ("plugin_require_sandbox", Node),
    ("unsafe_log_plugin_output", Node),
    // Its paths and variables belong to the machine. Each node reports the keys that it cannot use.
    ("kms_library", Node),
    // A node reaches the seal in its own way, and checks it against the stored record.
    ("seal", Node),
    ("seal_mode", Node),
    ("enable_multiseal", Node),
    // These apply only until the node belongs to a cluster.
    ("cluster_id", Node),
    ("init_token_file", Node),
    ("init_safeguards", Node),
    ("cluster_name", Node),
    ("initialize", Node),
];

/// The class of a top-level key.
pub(super) fn scope(key: &str) -> Option<Scope> {
    KEYS.iter().find(|(name, _)| *name == key).map(|(_, scope)| *scope)
}

pub(super) fn settings(config: &NodeConfig) -> Vec<Setting> {
    let mut settings = Vec::new();
    for (key, scope) in KEYS {
        let values = match scope {
            Node => continue,
            Shared(read) | Leader(read) => match read {
                One(read) => Vec::from_iter(read(config).map(|value| (Vec::new(), value))),
                Labelled(read) => read(config),
            },
        };
        settings.extend(values.into_iter().map(|(labels, value)| Setting {
            keys: std::iter::once((*key).to_owned()).chain(labels).collect(),
            value,
        }));
    }
    settings
}

fn max_lease_ttl(config: &NodeConfig) -> Option<Value> {
    let [max_ms, default_ms] = [&config.settings, &Settings::default()].map(Settings::max_ttl_ms);
    duration(Duration::from_millis(max_ms), Duration::from_millis(default_ms))
}

/// Its default follows `max_lease_ttl`, so a difference in that is not reported twice.
fn default_lease_ttl(config: &NodeConfig) -> Option<Value> {
    let [own, default] = [&config.settings, &Settings::default()]
        .map(|it| Duration::from_millis(it.default_ttl_ms().min(config.settings.max_ttl_ms())));
    duration(own, default)
}

fn report_enterprise(config: &NodeConfig) -> Option<Value> {
    let headers = &config.listeners.first()?.headers;
    let mut with_edition = headers.clone();
    with_edition.report_enterprise();
    Some(Value::plain(*headers == with_edition))
}

fn outbound_allow(config: &NodeConfig) -> Option<Value> {
    Value::set(conclave_network::internal::allowed(&config.outbound_allow))
}

fn plugin_directory(config: &NodeConfig) -> Option<Value> {
    Some(Value::Local(config.plugins.as_ref()?.directory.clone()))
}

fn database_plugin_timeout(config: &NodeConfig) -> Option<Value> {
    duration(config.plugins.as_ref()?.database_timeout?, DATABASE_TIMEOUT_DEFAULT)
}

fn join_secret_file(config: &NodeConfig) -> Option<Value> {
    Some(Value::Local(absolute(config.join_secret_file.as_ref()?)))
}

/// The default of `hand_over_timeout`. The stop timeouts of the systemd unit, the chart and the
/// Compose file allow for it.
pub const HAND_OVER_DEFAULT: Duration = Duration::from_secs(30);
const DATABASE_TIMEOUT_DEFAULT: Duration = Duration::from_secs(8);
