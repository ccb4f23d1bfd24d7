//! The volumes that are added to a pod, and the agent's mounts. Their names and order follow
//! vault-k8s, because pods and JSON patches refer to them.

use serde_json::{Value, json};

use crate::agent::{
    Agent, CACHE_DIRECTORY, CACHE_KEY_DIRECTORY, CONFIG_MAP_DIRECTORY, FILE_DIRECTORY,
};
use crate::annotations::{Annotations, invalid, items};

pub(crate) struct Volumes {
    /// Including the pod's own.
    pub(crate) all: Vec<Value>,
}

impl Volumes {
    /// Adds a volume under a name that is free, and returns its mount.
    pub(crate) fn add(&mut self, name: &str, path: &str, mut source: Value) -> Value {
        let (mut free, mut number) = (name.to_owned(), 1);
        while self.all.iter().any(|volume| volume["name"] == free) {
            number += 1;
            free = format!("{name}-{number}");
        }
        source["name"] = json!(free);
        self.all.push(source);
        json!({ "name": free, "mountPath": path })
    }

    /// Adds the directories that the application reads.
    pub(crate) fn add_shared(&mut self, agent: &Agent) -> Vec<Value> {
        let add = |(index, directory): (usize, &String)| {
            let suffix = index.checked_sub(1).map(|index| format!("-custom-{index}"));
            self.add(&format!("vault-secrets{}", suffix.unwrap_or_default()), directory, memory())
        };
        agent.directories.iter().enumerate().map(add).collect()
    }

    /// Adds what only the agent mounts.
    pub(crate) fn add_private(
        &mut self,
        annotations: &mut Annotations,
        agent: &Agent,
    ) -> Vec<Value> {
        let mut mounts = Vec::new();
        for (annotation, name, path) in SECRETS {
            let source =
                annotations.text(annotation).map(|it| json!({"secret": {"secretName": it}}));
            mounts.extend(source.map(|source| self.add(name, path, source)));
        }
        if let Some(name) = agent.config_map {
            mounts.push(self.add(
                "vault-config",
                CONFIG_MAP_DIRECTORY,
                json!({"configMap": {"name": name}}),
            ));
        }
        if agent.persists {
            mounts.push(self.add("vault-agent-cache", CACHE_DIRECTORY, memory()));
        }
        if agent.persists && agent.config_map.is_none() {
            // The application cannot read this token, and no service accepts its audience.
            let token = json!({"path": "token", "audience": "conclave-agent-cache", "expirationSeconds": 86_400});
            let source = json!({"projected": {"sources": [{"serviceAccountToken": token}]}});
            mounts.push(self.add("vault-agent-cache-key", CACHE_KEY_DIRECTORY, source));
        }
        if !agent.files.is_empty() {
            let files = agent.files.keys().map(|name| {
                let field = format!("metadata.annotations['{FILE_PREFIX}{name}']");
                json!({ "path": name, "fieldRef": { "fieldPath": field } })
            });
            let source = json!({ "downwardAPI": { "items": Value::from_iter(files) } });
            mounts.push(self.add("vault-agent-config", FILE_DIRECTORY, source));
        }
        mounts
    }
}

/// The mount that gives the agent the pod's token, and the token's path.
pub(crate) fn service_account_token(
    spec: &Value,
    annotations: &mut Annotations,
) -> Result<Option<(Value, String)>, String> {
    const ANNOTATION: &str = "agent-service-account-token-volume-name";
    let mounts = || items(&spec["containers"]).iter().flat_map(|it| items(&it["volumeMounts"]));
    let (name, directory, file) = match annotations.text(ANNOTATION) {
        Some(name) => {
            let volume = items(&spec["volumes"]).iter().find(|volume| volume["name"] == name);
            let missing =
                || invalid(ANNOTATION, &format!("names {name:?}, which the pod does not have"));
            let sources = items(&volume.ok_or_else(missing)?["projected"]["sources"]);
            let file = sources.iter().find_map(|it| it["serviceAccountToken"]["path"].as_str());
            let own = mounts().find(|mount| mount["name"] == name).map(path_of);
            (json!(name), own.unwrap_or(NAMED_TOKEN_DIRECTORY), file.unwrap_or("token"))
        }
        None => {
            let candidates = mounts().filter(|mount| path_of(mount).contains("serviceaccount"));
            let best = candidates.min_by_key(|mount| !path_of(mount).contains("/kubernetes.io/"));
            let Some(mount) = best else { return Ok(None) };
            (mount["name"].clone(), path_of(mount), "token")
        }
    };
    let mount = json!({ "name": name, "mountPath": directory, "readOnly": true });
    Ok(Some((mount, format!("{}/{file}", directory.trim_end_matches('/')))))
}

/// The mounts of the container that `agent-copy-volume-mounts` names.
pub(crate) fn copied_mounts<'a>(spec: &'a Value, annotations: &mut Annotations) -> &'a [Value] {
    const ANNOTATION: &str = "agent-copy-volume-mounts";
    let Some(name) = annotations.text(ANNOTATION) else { return &[] };
    let mut containers = items(&spec["containers"]).iter().chain(items(&spec["initContainers"]));
    let Some(container) = containers.find(|container| container["name"] == name) else {
        annotations.warn(ANNOTATION, &format!("names {name:?}, which the pod does not have"));
        return &[];
    };
    items(&container["volumeMounts"])
}

/// Adds the mounts whose path is free, as Kubernetes requires. Returns whether all are present.
pub(crate) fn mount(container: &mut Value, additions: &[Value]) -> bool {
    let (mut mounts, mut is_complete) = (items(&container["volumeMounts"]).to_vec(), true);
    for new in additions {
        let path = path_of(new).trim_end_matches('/');
        match mounts.iter().find(|old| path_of(old).trim_end_matches('/') == path) {
            Some(old) => is_complete &= old["name"] == new["name"],
            None => mounts.push(new.clone()),
        }
    }
    container["volumeMounts"] = mounts.into();
    is_complete
}

pub(crate) fn path_of(mount: &Value) -> &str {
    mount["mountPath"].as_str().unwrap_or_default()
}

pub(crate) fn memory() -> Value {
    json!({ "emptyDir": { "medium": "Memory" } })
}

/// The prefix of the annotations that hold the agent's files.
pub(crate) const FILE_PREFIX: &str = "conclave-agent/";

const NAMED_TOKEN_DIRECTORY: &str = "/var/run/secrets/vault.hashicorp.com/serviceaccount";

/// The annotation that names a Secret, its volume and its directory.
const SECRETS: [(&str, &str, &str); 2] = [
    ("agent-extra-secret", "extra-secrets", "/vault/custom"),
    ("tls-secret", "vault-tls-secrets", "/vault/tls"),
];
