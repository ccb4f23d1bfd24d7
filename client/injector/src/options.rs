//! Cluster-wide defaults of agents, and the flags and variables that set them in vault-k8s.

use std::collections::BTreeMap;
use std::path::PathBuf;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

/// The settings of an agent whose pod does not override them.
#[derive(Debug)]
#[non_exhaustive]
pub struct AgentDefaults {
    /// The container image.
    pub image: String,
    /// The cluster's URL.
    pub address: String,
    /// The CA certificate for that URL. It is read for each pod, so it can be rotated.
    pub ca_file: Option<PathBuf>,
    /// The mount path of the auth method.
    pub auth_path: String,
    /// Values for pods that lack an annotation, by its name without `vault.hashicorp.com/`.
    pub annotations: BTreeMap<String, String>,
    /// The cluster's CA certificate, if [`Self::ca_file`] is unset.
    pub ca_pem: Option<String>,
}

/// A setting of vault-k8s.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Setting {
    /// The flag, without dashes in front.
    pub flag: &'static str,
    /// The variable, without `AGENT_INJECT_`.
    pub variable: &'static str,
    effect: Effect,
}

#[derive(Debug, Clone, Copy)]
enum Effect {
    Annotation(&'static str),
    CaCertificate,
    None,
}

impl Setting {
    /// All but the addresses, the image, the auth path and the webhook's certificate and key.
    pub fn all() -> impl Iterator<Item = Self> {
        let annotations =
            ANNOTATIONS.map(|(flag, variable, name)| (flag, variable, Effect::Annotation(name)));
        let others = UNSUPPORTED.map(|(flag, variable)| (flag, variable, Effect::None));
        let ca = ("vault-cacert-bytes", "VAULT_CACERT_BYTES", Effect::CaCertificate);
        let all = annotations.into_iter().chain(others).chain([ca]);
        all.map(|(flag, variable, effect)| Self { flag, variable, effect })
    }
}

impl AgentDefaults {
    /// Creates the defaults of agents that log in at `auth/kubernetes`.
    pub fn new(image: String, address: String) -> Self {
        Self {
            image,
            address,
            ca_file: None,
            auth_path: "auth/kubernetes".into(),
            annotations: BTreeMap::new(),
            ca_pem: None,
        }
    }

    /// Applies a setting. Returns false if it has no effect.
    pub fn set(&mut self, setting: Setting, value: &str) -> bool {
        match setting.effect {
            Effect::Annotation(name) => _ = self.annotations.insert(name.into(), value.into()),
            Effect::CaCertificate => {
                let decoded = BASE64_STANDARD.decode(value.trim()).ok();
                let decoded = decoded.and_then(|bytes| String::from_utf8(bytes).ok());
                self.ca_pem = Some(decoded.unwrap_or_else(|| value.into()));
            }
            Effect::None => return false,
        }
        true
    }
}

/// The flag, the variable and the annotation.
#[rustfmt::skip]
const ANNOTATIONS: [(&str, &str, &str); 23] = [
    ("auth-max-backoff", "AUTH_MAX_BACKOFF", "auth-max-backoff"),
    ("auth-min-backoff", "AUTH_MIN_BACKOFF", "auth-min-backoff"),
    ("cpu-limit", "CPU_LIMIT", "agent-limits-cpu"),
    ("cpu-request", "CPU_REQUEST", "agent-requests-cpu"),
    ("default-template", "DEFAULT_TEMPLATE", "agent-inject-default-template"),
    ("disable-idle-connections", "DISABLE_IDLE_CONNECTIONS", "agent-disable-idle-connections"),
    ("disable-keep-alives", "DISABLE_KEEP_ALIVES", "agent-disable-keep-alives"),
    ("ephemeral-storage-limit", "EPHEMERAL_LIMIT", "agent-limits-ephemeral"),
    ("ephemeral-storage-request", "EPHEMERAL_REQUEST", "agent-requests-ephemeral"),
    ("memory-limit", "MEM_LIMIT", "agent-limits-mem"),
    ("memory-request", "MEM_REQUEST", "agent-requests-mem"),
    ("proxy-address", "PROXY_ADDR", "proxy-address"),
    ("revoke-on-shutdown", "REVOKE_ON_SHUTDOWN", "agent-revoke-on-shutdown"),
    ("run-as-group", "RUN_AS_GROUP", "agent-run-as-group"),
    ("run-as-same-user", "RUN_AS_SAME_USER", "agent-run-as-same-user"),
    ("run-as-user", "RUN_AS_USER", "agent-run-as-user"),
    ("set-security-context", "SET_SECURITY_CONTEXT", "agent-set-security-context"),
    ("template-config-exit-on-retry-failure", "TEMPLATE_CONFIG_EXIT_ON_RETRY_FAILURE", "template-config-exit-on-retry-failure"),
    ("template-lease-renewal-threshold", "TEMPLATE_LEASE_RENEWAL_THRESHOLD", "template-lease-renewal-threshold"),
    ("template-max-connections-per-host", "TEMPLATE_MAX_CONNECTIONS_PER_HOST", "template-max-connections-per-host"),
    ("template-static-secret-render-interval", "TEMPLATE_STATIC_SECRET_RENDER_INTERVAL", "template-static-secret-render-interval"),
    ("vault-auth-type", "VAULT_AUTH_TYPE", "auth-type"),
    ("vault-namespace", "VAULT_NAMESPACE", "namespace"),
];

/// Settings of the webhook's own log, metrics and TLS.
const UNSUPPORTED: [(&str, &str); 9] = [
    ("log-format", "LOG_FORMAT"),
    ("log-level", "LOG_LEVEL"),
    ("telemetry-path", "TELEMETRY_PATH"),
    ("tls-auto", "TLS_AUTO"),
    ("tls-auto-hosts", "TLS_AUTO_HOSTS"),
    ("tls-ca-cert-file", "TLS_CA_CERT_FILE"),
    ("tls-cipher-suites", "TLS_CIPHER_SUITES"),
    ("tls-min-version", "TLS_MIN_VERSION"),
    ("use-leader-elector", "USE_LEADER_ELECTOR"),
];
