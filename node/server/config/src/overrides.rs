//! Settings from command-line flags and environment variables, which take precedence over files.

/// Values that replace those of the configuration files. Later ones take precedence.
#[derive(Debug, Clone, Default)]
pub struct Overrides(Vec<Override>);

#[derive(Clone)]
struct Override {
    key: &'static str,
    value: String,
    /// The flag or variable, for error messages.
    origin: String,
}

/// Omits the value, which may be a PIN or a token.
impl std::fmt::Debug for Override {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} from {}", self.key, self.origin)
    }
}

impl Overrides {
    /// Reads the environment of this process.
    #[must_use]
    pub fn from_environment() -> Self {
        Self::from_variables(|name| std::env::var(name).ok())
    }

    /// Reads `CONCLAVE_*`, `BAO_*` and `VAULT_*` variables, in that order of precedence.
    pub fn from_variables(lookup: impl Fn(&str) -> Option<String>) -> Self {
        let mut overrides = Self::default();
        for (name, key) in variables() {
            overrides.set(key, lookup(&name), &name);
        }
        overrides
    }

    /// Sets `key`, unless `value` is absent or empty. `origin` names the flag or variable.
    pub fn set(&mut self, key: &'static str, value: Option<String>, origin: &str) {
        let value = value.filter(|value| !value.is_empty());
        self.0.extend(value.map(|value| Override { key, value, origin: origin.to_owned() }));
    }

    /// Makes `emulate_vault` default to `true`. A file can still turn it off.
    pub fn emulate_vault(&mut self) {
        self.set(EMULATE_VAULT, Some("true".into()), "--emulate-vault");
    }

    pub(crate) fn emulates_vault(&self) -> bool {
        self.0.iter().any(|one| one.key == EMULATE_VAULT)
    }

    pub(crate) fn retain(&mut self, mut keep: impl FnMut(&str) -> bool) {
        self.0.retain(|one| keep(one.key));
    }

    /// The key, value and origin of each override directly below `prefix`.
    pub(crate) fn below(&self, prefix: &str) -> impl Iterator<Item = (&str, &str, &str)> {
        self.0.iter().filter_map(move |Override { key, value, origin }| {
            let key = key.strip_prefix(prefix).filter(|key| !key.contains('.'))?;
            Some((key, value.as_str(), origin.as_str()))
        })
    }
}

/// Every environment variable and the key that it sets, from lowest to highest precedence.
pub fn variables() -> impl Iterator<Item = (String, &'static str)> {
    ["VAULT", "BAO", "CONCLAVE"].into_iter().flat_map(|prefix| {
        let all = VARIABLES.into_iter().chain(super::key_service::VARIABLES);
        all.map(move |(name, key)| (format!("{prefix}_{name}"), key))
    })
}

const EMULATE_VAULT: &str = "default.emulate_vault";

/// Keys below `environment.` have no equivalent in a file.
const VARIABLES: [(&str, &str); 17] = [
    ("ADVERTISE_ADDR", "api_addr"),
    ("REDIRECT_ADDR", "api_addr"),
    ("API_ADDR", "api_addr"),
    ("CLUSTER_ADDR", "cluster_addr"),
    ("LOG_LEVEL", "log_level"),
    ("UI", "ui"),
    ("LOG_FORMAT", "log_format"),
    ("PLUGIN_TMPDIR", "plugin_tmpdir"),
    ("RAFT_PATH", "storage.path"),
    ("RAFT_NODE_ID", "storage.node_id"),
    ("RAFT_REGION", "storage.region"),
    ("RAFT_ZONE", "storage.zone"),
    ("RAFT_ZONE", "storage.autopilot_redundancy_zone"),
    ("RAFT_RETRY_JOIN_AS_NON_VOTER", "storage.retry_join_as_non_voter"),
    ("DISABLE_USER_LOCKOUT", "environment.disable_user_lockout"),
    ("SEAL_TYPE", "environment.seal_type"),
    ("ENABLE_FILE_PERMISSIONS_CHECK", "environment.file_permissions_check"),
];
