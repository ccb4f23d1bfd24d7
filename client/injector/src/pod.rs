//! The containers and volumes that are added to a pod.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::Defaults;
use crate::agent::{Agent, CONFIG_DIRECTORY, HOME};
use crate::annotations::{Annotations, PREFIX, invalid};

/// The JSON patch (RFC 6902) that adds the agent. An error is the reason for rejecting the pod.
pub(crate) fn patch(
    pod: &Value,
    annotations: &mut Annotations,
    defaults: &Defaults,
) -> Result<Value, String> {
    let spec = &pod["spec"];
    if annotations.bytes() > ANNOTATION_BYTES_MAX {
        return Err(format!("the pod's annotations exceed {ANNOTATION_BYTES_MAX} bytes"));
    }
    let (token_mount, token_path) = service_account_token(spec, annotations)?.unzip();
    let agent = Agent::new(annotations, defaults, token_path.as_deref())?;
    check_mounts(spec, agent.directories.len())?;

    let mut volumes = Volumes { all: items(&spec["volumes"]).to_vec(), mounts: Vec::new() };
    for (index, directory) in agent.directories.iter().enumerate() {
        let suffix = if index == 0 { String::new() } else { format!("-custom-{index}") };
        volumes.add(&format!("vault-secrets{suffix}"), directory, memory());
    }
    let selected = selected_containers(spec, annotations)?;
    let mut containers = with_mounts(&spec["containers"], &volumes.mounts, selected.as_deref());
    let mut init_containers = with_mounts(&spec["initContainers"], &volumes.mounts, None);
    volumes.mounts.extend(token_mount);
    volumes.add_private(spec, annotations, &agent)?;

    let common = container(spec, annotations, defaults, &agent, &volumes.mounts)?;
    let (init, sidecar) = agent_containers(annotations, &agent, &common)?;
    if let Some(init) = init {
        let is_first = annotations.flag("agent-init-first")? == Some(true);
        init_containers.insert(if is_first { 0 } else { init_containers.len() }, init);
    }
    containers.extend(sidecar);

    let mut metadata = pod["metadata"]["annotations"].clone();
    metadata[format!("{PREFIX}agent-inject-status")] = "injected".into();
    for (name, content) in &agent.files {
        metadata[format!("{FILE_PREFIX}{name}")] = json!(content);
    }
    let share_processes = annotations.flag("agent-share-process-namespace")?;
    let fields = [
        ("/metadata/annotations", metadata),
        ("/spec/volumes", volumes.all.into()),
        ("/spec/initContainers", init_containers.into()),
        ("/spec/containers", containers.into()),
        ("/spec/shareProcessNamespace", share_processes.into()),
    ];
    let fields = fields.into_iter().filter(|(_, value)| !value.is_null());
    Ok(fields.map(|(path, value)| json!({ "op": "add", "path": path, "value": value })).collect())
}

/// Every secret directory is mounted in every container, so the patch grows with their product.
fn check_mounts(spec: &Value, directories: usize) -> Result<(), String> {
    let containers = [&spec["containers"], &spec["initContainers"]].map(items);
    let containers = containers.into_iter().flatten();
    let mounts = containers.clone().map(|one| items(&one["volumeMounts"]).len() + directories);
    if mounts.sum::<usize>() <= MOUNTS_MAX {
        return Ok(());
    }
    Err(format!(
        "with {directories} secret directories in {} containers, the pod would have more than \
         {MOUNTS_MAX} volume mounts; use fewer {PREFIX}secret-volume-path annotations",
        containers.count()
    ))
}

/// The agent's entries in `initContainers` and in `containers`.
fn agent_containers(
    annotations: &mut Annotations,
    agent: &Agent,
    common: &Value,
) -> Result<(Option<Value>, Option<Value>), String> {
    let named = |name: &str, config: &str| {
        let extension = if agent.config_map.is_some() { "hcl" } else { "json" };
        let mut container = common.clone();
        container["name"] = name.into();
        container["args"] = json!([format!("-config={CONFIG_DIRECTORY}/{config}.{extension}")]);
        container
    };
    let pre_populates = annotations.flag("agent-pre-populate")? != Some(false);
    let init = pre_populates.then(|| named("vault-agent-init", "config-init"));
    if annotations.flag("agent-pre-populate-only")? == Some(true) {
        return Ok((init, None));
    }
    let mut sidecar = named("vault-agent", "config");
    if annotations.flag("agent-revoke-on-shutdown")? == Some(true) {
        let grace = annotations.number("agent-revoke-grace")?.unwrap_or(5);
        let script = format!("sleep {grace} && vault token revoke -self");
        sidecar["lifecycle"]["preStop"]["exec"]["command"] = json!(["sh", "-c", script]);
    }
    if !(pre_populates && agent.has_cache) {
        return Ok((init, Some(sidecar)));
    }
    // With a cache, the leases that the application starts with must be the ones that are renewed.
    // So one agent does both jobs: Kubernetes waits for its probe, and then keeps it running.
    let probe = Vec::from_iter(["ls"].into_iter().chain(agent.outputs.iter().map(String::as_str)));
    sidecar["restartPolicy"] = "Always".into();
    sidecar["startupProbe"] =
        json!({ "exec": { "command": probe }, "periodSeconds": 1, "failureThreshold": 600 });
    Ok((Some(sidecar), None))
}

/// The pod's volumes, and the agent's mounts of them.
struct Volumes {
    all: Vec<Value>,
    mounts: Vec<Value>,
}

impl Volumes {
    fn add(&mut self, name: &str, path: &str, mut source: Value) {
        source["name"] = name.into();
        self.all.push(source);
        self.mounts.push(json!({ "name": name, "mountPath": path }));
    }

    /// Adds what only the agent mounts.
    fn add_private(
        &mut self,
        spec: &Value,
        annotations: &mut Annotations,
        agent: &Agent,
    ) -> Result<(), String> {
        self.add("vault-agent-home", HOME, memory());
        let files = agent.files.keys().map(|name| {
            let field = format!("metadata.annotations['{FILE_PREFIX}{name}']");
            json!({ "path": name, "fieldRef": { "fieldPath": field } })
        });
        let config = match agent.config_map {
            Some(name) => json!({ "configMap": { "name": name } }),
            None => json!({ "downwardAPI": { "items": Value::from_iter(files) } }),
        };
        self.add("vault-agent-config", CONFIG_DIRECTORY, config);
        for (name, path) in [("tls-secret", "/vault/tls"), ("agent-extra-secret", "/vault/custom")]
        {
            if let Some(secret) = annotations.text(name) {
                self.add(&format!("vault-{name}"), path, json!({"secret": {"secretName": secret}}));
            }
        }
        if let Some(name) = annotations.text("agent-copy-volume-mounts") {
            let source = find(&spec["containers"], name, "agent-copy-volume-mounts")?;
            for mount in items(&source["volumeMounts"]) {
                if self.mounts.iter().all(|own| own["mountPath"] != mount["mountPath"]) {
                    self.mounts.push(mount.clone());
                }
            }
        }
        Ok(())
    }
}

/// The mount that gives the agent the pod's token, and the token's path.
fn service_account_token(
    spec: &Value,
    annotations: &mut Annotations,
) -> Result<Option<(Value, String)>, String> {
    const ANNOTATION: &str = "agent-service-account-token-volume-name";
    let Some(name) = annotations.text(ANNOTATION) else {
        const DIRECTORY: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
        let mut mounts = items(&spec["containers"]).iter().flat_map(|c| items(&c["volumeMounts"]));
        let mount = mounts.find(|mount| mount["mountPath"] == DIRECTORY);
        return Ok(mount.map(|mount| (mount.clone(), format!("{DIRECTORY}/token"))));
    };
    let directory = "/var/run/secrets/vault.hashicorp.com/serviceaccount";
    let sources = items(&find(&spec["volumes"], name, ANNOTATION)?["projected"]["sources"]);
    let file = sources.iter().find_map(|source| source["serviceAccountToken"]["path"].as_str());
    let mount = json!({ "name": name, "mountPath": directory, "readOnly": true });
    Ok(Some((mount, format!("{directory}/{}", file.unwrap_or("token")))))
}

/// The containers that may read the secrets; `None` means all.
fn selected_containers<'a>(
    spec: &'a Value,
    annotations: &mut Annotations,
) -> Result<Option<Vec<&'a Value>>, String> {
    const ANNOTATION: &str = "agent-inject-containers";
    let container = |name: &str| find(&spec["containers"], name, ANNOTATION);
    let names = annotations.text(ANNOTATION);
    let names = names.map(|names| BTreeSet::from_iter(names.split_terminator(',').map(str::trim)));
    names.map(|names| names.into_iter().map(container).collect()).transpose()
}

fn with_mounts(containers: &Value, mounts: &[Value], selected: Option<&[&Value]>) -> Vec<Value> {
    let mut containers = items(containers).to_vec();
    for container in containers.iter_mut().filter(|container| container.is_object()) {
        if selected.is_none_or(|selected| selected.contains(&&*container)) {
            container["volumeMounts"] = [items(&container["volumeMounts"]), mounts].concat().into();
        }
    }
    containers
}

/// What the init container and the sidecar have in common.
fn container(
    spec: &Value,
    annotations: &mut Annotations,
    defaults: &Defaults,
    agent: &Agent,
    mounts: &[Value],
) -> Result<Value, String> {
    let variable = |(name, value)| json!({ "name": name, "value": value });
    let mut container = json!({
        "image": annotations.text("agent-image").unwrap_or(&defaults.image),
        "command": ["conclave", "agent"],
        "env": Value::from_iter(agent.environment.iter().map(variable)),
        "volumeMounts": mounts,
    });
    for (kind, suffix, resource, default) in RESOURCES {
        let quantity = annotations.raw(&format!("agent-{kind}-{suffix}")).unwrap_or(default);
        if !quantity.is_empty() {
            container["resources"][kind][resource] = quantity.into();
        }
    }
    if annotations.flag("agent-set-security-context")? != Some(false) {
        let user = user(spec, annotations)?;
        container["securityContext"] = json!({
            "runAsUser": user,
            "runAsGroup": annotations.number("agent-run-as-group")?.unwrap_or(1000),
            "runAsNonRoot": user != 0,
            "readOnlyRootFilesystem": true,
            "allowPrivilegeEscalation": false,
            "capabilities": { "drop": ["ALL"] },
            "seccompProfile": { "type": "RuntimeDefault" },
        });
    }
    Ok(container)
}

fn user(spec: &Value, annotations: &mut Annotations) -> Result<u64, String> {
    if annotations.flag("agent-run-as-same-user")? != Some(true) {
        return Ok(annotations.number("agent-run-as-user")?.unwrap_or(100));
    }
    let mut scopes = [&spec["containers"][0], spec].into_iter();
    let user = scopes.find_map(|scope| scope["securityContext"]["runAsUser"].as_u64());
    user.ok_or_else(|| invalid("agent-run-as-same-user", "needs runAsUser on the first container"))
}

/// The container or volume that an annotation names.
fn find<'a>(list: &'a Value, name: &str, annotation: &str) -> Result<&'a Value, String> {
    let item = items(list).iter().find(|item| item["name"] == name);
    item.ok_or_else(|| invalid(annotation, &format!("names {name:?}, which the pod does not have")))
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn memory() -> Value {
    json!({ "emptyDir": { "medium": "Memory" } })
}

/// Kubernetes' own limit, which it checks only after the webhooks.
const ANNOTATION_BYTES_MAX: usize = 256 << 10;

/// For all of the application's containers together.
const MOUNTS_MAX: usize = 4096;

/// The prefix of the annotations that hold the agent's files.
const FILE_PREFIX: &str = "conclave-agent/";

/// The kind, the annotation's suffix, the resource and its default.
const RESOURCES: [(&str, &str, &str, &str); 6] = [
    ("requests", "cpu", "cpu", "10m"),
    ("requests", "mem", "memory", "16Mi"),
    ("requests", "ephemeral", "ephemeral-storage", ""),
    ("limits", "cpu", "cpu", "500m"),
    ("limits", "mem", "memory", "128Mi"),
    ("limits", "ephemeral", "ephemeral-storage", ""),
];
