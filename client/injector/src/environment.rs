//! The variables of the agent's containers. The connection is set here, so that it also applies
//! to a ConfigMap's configuration and to commands that run in the container.

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::{Value, json};

use crate::agent::{Agent, FILE_DIRECTORY, HOME};
use crate::annotations::{Annotations, items};
use crate::volumes::path_of;

pub(crate) struct Environment {
    pub(crate) variables: Vec<Value>,
    /// The application's mounts that its cloud identity needs.
    pub(crate) mounts: Vec<Value>,
}

impl Environment {
    /// `address` and `ca` are the cluster's. The certificate is added to the agent's files.
    pub(crate) fn new(
        spec: &Value,
        annotations: &mut Annotations,
        agent: &mut Agent,
        address: &str,
        ca: Option<String>,
    ) -> Result<Self, String> {
        let mut values = BTreeMap::from([("HOME", HOME.to_owned())]);
        for (name, variable) in VARIABLES {
            values.extend(annotations.text(name).map(|value| (variable, value.into())));
        }
        // A negative number also means no retries, but the variable cannot hold one.
        if values.get("VAULT_MAX_RETRIES").is_some_and(|count| count.starts_with('-')) {
            values.insert("VAULT_MAX_RETRIES", "0".into());
        }
        if annotations.is_true("tls-skip-verify")? {
            values.insert("VAULT_SKIP_VERIFY", "true".into());
        }
        // An empty `service` leaves the address to the ConfigMap.
        if agent.config_map.is_none() || annotations.raw("service").is_none() {
            values.entry("VAULT_ADDR").or_insert(address.into());
        }
        let is_ours = values.get("VAULT_ADDR").is_some_and(|it| service(it) == service(address));
        let has_ca = values.contains_key("VAULT_CACERT") || values.contains_key("VAULT_CAPATH");
        if let Some(ca) = ca.filter(|_| is_ours && !has_ca) {
            agent.files.insert("ca.crt", ca);
            values.insert("VAULT_CACERT", format!("{FILE_DIRECTORY}/ca.crt"));
        }
        if agent.auth_type == "aws" {
            values
                .extend(annotations.text("auth-config-region").map(|it| ("AWS_REGION", it.into())));
        }
        // These come first, so that the others can refer to them, as in `$(HOST_IP)`.
        let fields = POD_FIELDS.map(
            |(name, path)| json!({"name": name, "valueFrom": {"fieldRef": {"fieldPath": path}}}),
        );
        let values = values.into_iter().map(|(name, value)| json!({"name": name, "value": value}));
        let mut environment =
            Self { variables: fields.into_iter().chain(values).collect(), mounts: Vec::new() };
        for (_, names) in CLOUD_IDENTITIES.iter().filter(|(kind, _)| *kind == agent.auth_type) {
            items(&spec["containers"])
                .iter()
                .for_each(|container| environment.inherit(container, names));
        }
        Ok(environment)
    }

    /// Copies the variables in `names` that are not set yet, and the mounts of their files.
    fn inherit(&mut self, container: &Value, names: &[&str]) {
        for variable in items(&container["env"]) {
            let is_set = self.variables.iter().any(|own| own["name"] == variable["name"]);
            if is_set || !names.iter().any(|name| variable["name"] == *name) {
                continue;
            }
            self.variables.push(variable.clone());
            let file = Path::new(variable["value"].as_str().unwrap_or_default());
            let mounts = items(&container["volumeMounts"]).iter();
            let holders = mounts.filter(|mount| file.starts_with(path_of(mount)));
            self.mounts.extend(holders.max_by_key(|mount| path_of(mount).len()).cloned());
        }
        if names.contains(&"AWS_ROLE_ARN") {
            let mounts = items(&container["volumeMounts"]).iter();
            self.mounts
                .extend(mounts.filter(|it| path_of(it).contains("eks.amazonaws.com")).cloned());
        }
    }
}

/// An address without the suffixes that a Service's name may have.
fn service(address: &str) -> String {
    address.trim_end_matches('/').replace(".svc.cluster.local:", ":").replace(".svc:", ":")
}

const POD_FIELDS: [(&str, &str); 3] =
    [("NAMESPACE", "metadata.namespace"), ("HOST_IP", "status.hostIP"), ("POD_IP", "status.podIP")];

/// Annotations that become variables.
const VARIABLES: [(&str, &str); 13] = [
    ("service", "VAULT_ADDR"),
    ("namespace", "VAULT_NAMESPACE"),
    ("ca-cert", "VAULT_CACERT"),
    // Despite its name, vault-k8s uses it as a directory of certificates.
    ("ca-key", "VAULT_CAPATH"),
    ("client-cert", "VAULT_CLIENT_CERT"),
    ("client-key", "VAULT_CLIENT_KEY"),
    ("client-max-retries", "VAULT_MAX_RETRIES"),
    ("client-timeout", "VAULT_CLIENT_TIMEOUT"),
    ("tls-server-name", "VAULT_TLS_SERVER_NAME"),
    ("proxy-address", "HTTPS_PROXY"),
    ("log-format", "VAULT_LOG_FORMAT"),
    ("log-level", "VAULT_LOG_LEVEL"),
    ("go-max-procs", "GOMAXPROCS"),
];

/// For each auth method, the variables of the cloud's workload identity.
const CLOUD_IDENTITIES: [(&str, &[&str]); 3] = [
    (
        "aws",
        &[
            "AWS_ROLE_ARN",
            "AWS_WEB_IDENTITY_TOKEN_FILE",
            "AWS_REGION",
            "AWS_DEFAULT_REGION",
            "AWS_STS_REGIONAL_ENDPOINTS",
            "AWS_CONTAINER_CREDENTIALS_FULL_URI",
            "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
        ],
    ),
    (
        "azure",
        &[
            "AZURE_CLIENT_ID",
            "AZURE_TENANT_ID",
            "AZURE_FEDERATED_TOKEN_FILE",
            "AZURE_AUTHORITY_HOST",
        ],
    ),
    ("gcp", &["GOOGLE_APPLICATION_CREDENTIALS"]),
];
