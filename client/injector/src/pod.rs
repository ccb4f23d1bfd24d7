//! The patch that adds the agent's containers and volumes to a pod.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::AgentDefaults;
use crate::agent::{Agent, HOME};
use crate::annotations::{Annotations, PREFIX, invalid, items};
use crate::container::Base;
use crate::environment::Environment;
use crate::volumes::{self, FILE_PREFIX, Volumes};

/// The JSON patch (RFC 6902) that adds the agent. `ca` is the cluster's CA certificate. An error is
/// the reason for rejecting the pod.
pub(crate) fn patch(
    pod: &Value,
    annotations: &mut Annotations,
    defaults: &AgentDefaults,
    ca: Option<String>,
) -> Result<Value, String> {
    let spec = &pod["spec"];
    if annotations.bytes() > ANNOTATION_BYTES_MAX {
        return Err(format!("the pod's annotations exceed {ANNOTATION_BYTES_MAX} bytes"));
    }
    let (token_mount, token_path) = volumes::service_account_token(spec, annotations)?.unzip();
    let mut agent = Agent::new(annotations, defaults, token_path.as_deref())?;
    check_mounts(spec, agent.directories.len())?;
    let environment = Environment::new(spec, annotations, &mut agent, &defaults.address, ca)?;

    let mut volumes = Volumes { all: items(&spec["volumes"]).to_vec() };
    let shared = volumes.add_shared(&agent);
    let selected = selected_containers(spec, annotations);
    let mut containers = with_mounts(&spec["containers"], annotations, &shared, selected.as_ref());
    let mut init_containers = with_mounts(&spec["initContainers"], annotations, &shared, None);
    let private = volumes.add_private(annotations, &agent);
    let others =
        [&shared[..], &private, &environment.mounts, volumes::copied_mounts(spec, annotations)]
            .concat();
    let mut mounts = |home: &str| {
        let own = token_mount.iter().cloned().chain([volumes.add(home, HOME, volumes::memory())]);
        let mut holder = json!({ "volumeMounts": Value::from_iter(own) });
        volumes::mount(&mut holder, &others);
        holder["volumeMounts"].take()
    };

    let base = Base::new(spec, annotations, defaults, &agent, environment.variables)?;
    let mut early = Vec::new();
    if agent.has_init {
        early.push(base.init(annotations, mounts("home-init"))?);
    }
    if agent.has_sidecar {
        let sidecar = base.sidecar(annotations, mounts("home-sidecar"))?;
        if base.starts_sidecar_early() { early.push(sidecar) } else { containers.push(sidecar) }
    }
    let index = if annotations.is_true("agent-init-first")? { 0 } else { init_containers.len() };
    init_containers.splice(index..index, early);

    let fields = [
        ("/metadata/annotations", metadata(pod, &agent)),
        ("/spec/volumes", volumes.all.into()),
        ("/spec/initContainers", init_containers.into()),
        ("/spec/containers", containers.into()),
        ("/spec/shareProcessNamespace", shares_processes(spec, annotations)?.into()),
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

/// The names of the containers that may read the secrets; `None` means all.
fn selected_containers<'a>(
    spec: &Value,
    annotations: &mut Annotations<'a>,
) -> Option<BTreeSet<&'a str>> {
    const ANNOTATION: &str = "agent-inject-containers";
    let names = annotations.raw(ANNOTATION)?.split(',').map(str::trim);
    let names = BTreeSet::from_iter(names.filter(|name| !name.is_empty()));
    let all = items(&spec["containers"]).iter().chain(items(&spec["initContainers"]));
    let known = BTreeSet::from_iter(all.filter_map(|container| container["name"].as_str()));
    if let Some(name) = names.iter().find(|name| !known.contains(**name)) {
        annotations.warn(ANNOTATION, &format!("names {name:?}, which the pod does not have"));
    }
    Some(names)
}

fn with_mounts(
    containers: &Value,
    annotations: &mut Annotations,
    mounts: &[Value],
    selected: Option<&BTreeSet<&str>>,
) -> Vec<Value> {
    let mut containers = items(containers).to_vec();
    for container in containers.iter_mut().filter(|container| container.is_object()) {
        let name = container["name"].as_str().unwrap_or_default().to_owned();
        let is_selected = selected.is_none_or(|selected| selected.contains(name.as_str()));
        if is_selected && !volumes::mount(container, mounts) {
            annotations.warn(
                "secret-volume-path",
                &format!("is a directory where {name:?} mounts another volume"),
            );
        }
    }
    containers
}

fn metadata(pod: &Value, agent: &Agent) -> Value {
    let mut metadata =
        Value::from(pod["metadata"]["annotations"].as_object().cloned().unwrap_or_default());
    metadata[format!("{PREFIX}agent-inject-status")] = "injected".into();
    for (name, content) in &agent.files {
        metadata[format!("{FILE_PREFIX}{name}")] = json!(content);
    }
    metadata
}

fn shares_processes(spec: &Value, annotations: &mut Annotations) -> Result<Option<bool>, String> {
    const ANNOTATION: &str = "agent-share-process-namespace";
    match annotations.flag(ANNOTATION)? {
        Some(true) if spec["shareProcessNamespace"] == false => {
            Err(invalid(ANNOTATION, "conflicts with the pod's shareProcessNamespace"))
        }
        shares => Ok(shares),
    }
}

/// Kubernetes' own limit, which it checks only after the webhooks.
const ANNOTATION_BYTES_MAX: usize = 256 << 10;

/// For all of the application's containers together.
const MOUNTS_MAX: usize = 4096;
