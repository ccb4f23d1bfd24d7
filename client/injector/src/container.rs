//! The agent's init container and sidecar.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};

use crate::agent::{Agent, CONFIG_FILE, CONFIG_MAP_DIRECTORY, FILE_DIRECTORY, PID_FILE};
use crate::annotations::{Annotations, invalid};
use crate::{AgentDefaults, json_patch};

/// What the two containers have in common.
pub(crate) struct Base<'a> {
    agent: &'a Agent<'a>,
    container: Value,
    /// Whether the image may have Vault's or OpenBao's agent instead of ours.
    is_foreign: bool,
}

impl<'a> Base<'a> {
    pub(crate) fn new(
        spec: &Value,
        annotations: &mut Annotations,
        defaults: &AgentDefaults,
        agent: &'a Agent<'a>,
        variables: Vec<Value>,
    ) -> Result<Self, String> {
        let image = annotations.text("agent-image").unwrap_or(&defaults.image);
        let name = image.rsplit('/').next().unwrap_or(image);
        let is_foreign = image != defaults.image && !name.contains("conclave");
        let mut container = json!({ "image": image, "env": variables });
        for (kind, suffix, resource, default) in RESOURCES {
            let quantity = annotations.raw(&format!("agent-{kind}-{suffix}")).unwrap_or(default);
            if !quantity.is_empty() {
                container["resources"][kind][resource] = quantity.into();
            }
        }
        if let Some(context) = security_context(spec, annotations, is_foreign)? {
            container["securityContext"] = context;
        }
        Ok(Self { agent, container, is_foreign })
    }

    pub(crate) fn init(
        &self,
        annotations: &mut Annotations,
        mounts: Value,
    ) -> Result<Value, String> {
        let container = self.named("vault-agent-init", mounts);
        self.finish(annotations, "agent-init-json-patch", container, true)
    }

    pub(crate) fn sidecar(
        &self,
        annotations: &mut Annotations,
        mounts: Value,
    ) -> Result<Value, String> {
        let mut container = self.named("vault-agent", mounts);
        let grace = annotations.number("agent-revoke-grace")?.unwrap_or(5);
        if annotations.is_true("agent-revoke-on-shutdown")? {
            let script = format!("sleep {grace} && vault token revoke -self");
            container["lifecycle"]["preStop"]["exec"]["command"] = json!(["sh", "-c", script]);
        }
        if self.starts_sidecar_early() {
            // The agent writes its PID file once it listens.
            let probe = json!({ "command": ["ls", PID_FILE] });
            container["restartPolicy"] = "Always".into();
            container["startupProbe"] =
                json!({ "exec": probe, "periodSeconds": 1, "failureThreshold": 600 });
        }
        self.finish(annotations, "agent-json-patch", container, false)
    }

    /// Whether the sidecar follows the init container at once, as a Kubernetes sidecar container.
    /// It then renews the leases while other init containers run.
    pub(crate) fn starts_sidecar_early(&self) -> bool {
        self.agent.persists && self.agent.config_map.is_none()
    }

    fn named(&self, name: &str, mounts: Value) -> Value {
        let mut container = self.container.clone();
        (container["name"], container["volumeMounts"]) = (name.into(), mounts);
        container
    }

    /// Sets the command and applies the JSON patch in the annotation `name`.
    fn finish(
        &self,
        annotations: &mut Annotations,
        name: &str,
        mut container: Value,
        is_init: bool,
    ) -> Result<Value, String> {
        let flags = match (self.agent.config_map, is_init) {
            (Some(_), true) => format!("-config={CONFIG_MAP_DIRECTORY}/config-init.hcl"),
            (Some(_), false) => format!("-config={CONFIG_MAP_DIRECTORY}/config.hcl"),
            (None, true) => format!("-config={FILE_DIRECTORY}/{CONFIG_FILE} -exit-after-auth"),
            (None, false) => format!("-config={FILE_DIRECTORY}/{CONFIG_FILE}"),
        };
        // A patch of the command expects what vault-k8s has there: a shell with one script.
        let patch = annotations.text(name).unwrap_or_default();
        if self.is_foreign || patch.contains("\"/args") || patch.contains("\"/command") {
            let script = format!(
                "command -v conclave >/dev/null && exec conclave agent {flags}; exec vault agent {flags}"
            );
            (container["command"], container["args"]) =
                (json!(["/bin/sh", "-ec"]), json!([script]));
        } else {
            (container["command"], container["args"]) =
                (json!(["conclave", "agent"]), flags.split(' ').collect());
        }
        if patch.contains("VAULT_CONFIG")
            && let Some(Ok(mut config)) =
                self.agent.files.get(CONFIG_FILE).map(|it| it.parse::<Value>())
            && let Some(variables) = container["env"].as_array_mut()
        {
            config["exit_after_auth"] = is_init.into();
            variables.push(json!({"name": "VAULT_CONFIG", "value": BASE64_STANDARD.encode(config.to_string())}));
        }
        json_patch::apply(annotations, name, &mut container)?;
        Ok(container)
    }
}

fn security_context(
    spec: &Value,
    annotations: &mut Annotations,
    is_foreign: bool,
) -> Result<Option<Value>, String> {
    const ANNOTATION: &str = "agent-set-security-context";
    // A pod that chooses its user overrides a default of false.
    let chooses = ["user", "group", "same-user"]
        .iter()
        .any(|it| annotations.is_own(&format!("agent-run-as-{it}")));
    if annotations.flag(ANNOTATION)? == Some(false) && (annotations.is_own(ANNOTATION) || !chooses)
    {
        return Ok(None);
    }
    let mut context = json!({
        "readOnlyRootFilesystem": true,
        "allowPrivilegeEscalation": false,
        "capabilities": { "drop": ["ALL"] },
        "seccompProfile": { "type": "RuntimeDefault" },
    });
    // An empty ID is left to the pod, the platform or the image.
    let mut id = |name: &str, default: u64| match annotations.raw(name) {
        Some(_) => annotations.number(name),
        None => Ok(Some(default)),
    };
    let (mut user, group) = (id("agent-run-as-user", 100)?, id("agent-run-as-group", 1000)?);
    if annotations.is_true("agent-run-as-same-user")? {
        let mut scopes = [&spec["containers"][0], spec].into_iter();
        let same = scopes.find_map(|scope| scope["securityContext"]["runAsUser"].as_u64());
        let missing =
            || invalid("agent-run-as-same-user", "needs runAsUser on the first container");
        user = Some(same.ok_or_else(missing)?);
    }
    for (field, id) in [("runAsUser", user), ("runAsGroup", group)] {
        id.into_iter().for_each(|id| context[field] = id.into());
    }
    // Vault's image starts as root.
    if user.is_some() || !is_foreign {
        context["runAsNonRoot"] = (user != Some(0)).into();
    }
    Ok(Some(context))
}

/// The kind, the annotation's suffix, the resource and its default.
const RESOURCES: [(&str, &str, &str, &str); 6] = [
    ("requests", "cpu", "cpu", "10m"),
    ("requests", "mem", "memory", "16Mi"),
    ("requests", "ephemeral", "ephemeral-storage", ""),
    ("limits", "cpu", "cpu", "500m"),
    ("limits", "mem", "memory", "128Mi"),
    ("limits", "ephemeral", "ephemeral-storage", ""),
];
