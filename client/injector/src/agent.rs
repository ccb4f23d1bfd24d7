//! The agent's configuration, from a pod's annotations. Vault's agent can run it too.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::AgentDefaults;
use crate::annotations::{Annotations, invalid};

/// What the agent's containers need.
#[derive(Default)]
pub(crate) struct Agent<'a> {
    /// The user's own configuration, which replaces the generated one.
    pub(crate) config_map: Option<&'a str>,
    pub(crate) auth_type: &'a str,
    /// The generated files in [`FILE_DIRECTORY`], by name.
    pub(crate) files: BTreeMap<&'static str, String>,
    /// The directories that the agent shares with the application, the default one first.
    pub(crate) directories: Vec<String>,
    pub(crate) has_init: bool,
    pub(crate) has_sidecar: bool,
    /// Whether the init container hands its token and leases to the sidecar.
    pub(crate) persists: bool,
}

impl<'a> Agent<'a> {
    /// `token_path` is the file with the pod's service account token, if it has one.
    pub(crate) fn new(
        annotations: &mut Annotations<'a>,
        defaults: &AgentDefaults,
        token_path: Option<&str>,
    ) -> Result<Self, String> {
        let mut agent = Self {
            config_map: annotations.text("agent-configmap"),
            auth_type: annotations.text("auth-type").unwrap_or("kubernetes"),
            has_init: annotations.flag("agent-pre-populate")? != Some(false),
            has_sidecar: !annotations.is_true("agent-pre-populate-only")?,
            ..Self::default()
        };
        let has_cache = agent.has_sidecar && annotations.is_true("agent-cache-enable")?;
        agent.persists = has_cache && agent.has_init;
        let directory = agent.share(annotations, "secret-volume-path", "/vault/secrets")?;
        // A ConfigMap's templates may write to the directories of these secrets.
        let templates = agent.templates(annotations, &directory)?;
        if agent.config_map.is_some() {
            if !templates.is_empty() {
                annotations
                    .warn("agent-configmap", "replaces the secrets and templates in annotations");
            }
            return Ok(agent);
        }
        let sink = |path: String, mode: u32| json!({"type": "file", "config": {"path": path, "mode": mode}});
        let mut sinks = vec![sink(format!("{HOME}/.vault-token"), 0o600)];
        if annotations.is_true("agent-inject-token")? {
            // The application may run as another user.
            sinks.push(sink(format!("{directory}/token"), 0o644));
        }
        let method = auth_method(annotations, agent.auth_type, defaults, token_path)?;
        let mut list = |name: &str| {
            annotations.text(name).map(|it| Vec::from_iter(it.split(',').map(str::trim)))
        };
        let (idle, keep_alives) =
            (list("agent-disable-idle-connections"), list("agent-disable-keep-alives"));
        let config = without_nulls(json!({
            "auto_auth": { "method": method, "sink": sinks },
            "template": Some(templates).filter(|all| !all.is_empty()),
            "template_config": template_config(annotations)?,
            "cache": agent.cache(annotations, has_cache)?,
            "listener": agent.listener(annotations, has_cache)?,
            "telemetry": telemetry(annotations),
            "disable_idle_connections": idle,
            "disable_keep_alives": keep_alives,
            "pid_file": PID_FILE,
        }));
        agent.files.insert(CONFIG_FILE, config.to_string());
        Ok(agent)
    }

    fn cache(
        &self,
        annotations: &mut Annotations,
        has_cache: bool,
    ) -> Result<Option<Value>, String> {
        let use_token = annotations.text("agent-cache-use-auto-auth-token").unwrap_or("true");
        let persist = json!({
            "type": "kubernetes",
            "path": CACHE_DIRECTORY,
            "service_account_token_file": format!("{CACHE_KEY_DIRECTORY}/token"),
            "keep_after_import": true,
            "exit_on_err": annotations.is_true("agent-cache-exit-on-err")?,
        });
        let cache =
            json!({"use_auto_auth_token": use_token, "persist": self.persists.then_some(persist)});
        Ok(has_cache.then(|| without_nulls(cache)))
    }

    fn listener(
        &self,
        annotations: &mut Annotations,
        has_cache: bool,
    ) -> Result<Option<Value>, String> {
        let port = annotations.parsed::<u16>("agent-cache-listener-port", "a port");
        let address = format!("127.0.0.1:{}", annotations.tolerate(port).unwrap_or(8200));
        let quits = self.has_sidecar && annotations.is_true("agent-enable-quit")?;
        let api = json!({ "enable_quit": quits });
        let listener =
            json!({"type": "tcp", "address": address, "tls_disable": true, "agent_api": api});
        Ok((has_cache || quits).then(|| json!([listener])))
    }

    fn templates(
        &mut self,
        annotations: &mut Annotations<'a>,
        directory: &str,
    ) -> Result<Vec<Value>, String> {
        let secrets = annotations.family("agent-inject-secret-");
        let mut sources = annotations.family("agent-inject-template-file-");
        let mut inline = annotations.family("agent-inject-template-");
        // The template of a secret named `file-db` is not the template file of `db`.
        inline.retain(|name, _| !name.starts_with("file-") || secrets.contains_key(name));
        sources.retain(|name, _| !inline.contains_key(format!("file-{name}").as_str()));
        let keep_case = annotations.flag("preserve-secret-case");
        let keep_case = annotations.tolerate(keep_case);
        let body = default_template(annotations)?;
        let mut templates = Vec::new();
        let names = BTreeSet::from_iter(secrets.keys().chain(sources.keys()).chain(inline.keys()));
        if names.len() > SECRETS_MAX {
            return Err(format!("a pod can have at most {SECRETS_MAX} injected secrets"));
        }
        for name in names {
            let own = |annotation: &str| format!("{annotation}-{name}");
            let directory = self.share(annotations, &own("secret-volume-path"), directory)?;
            let own_case = annotations.flag(&own("preserve-secret-case"));
            let keep_case = annotations.tolerate(own_case).or(keep_case);
            let file = if keep_case == Some(true) { name.to_string() } else { name.to_lowercase() };
            let file = annotations.text(&own("agent-inject-file")).unwrap_or(&file);
            let mut template = json!({
                "destination": format!("{directory}/{}", file.trim_start_matches('/')),
                "perms": annotations.text(&own("agent-inject-perms")).unwrap_or("0644"),
                "command": annotations.text(&own("agent-inject-command")),
                "error_on_missing_key": annotations.flag(&own("error-on-missing-key"))?,
                "contents": inline.get(name),
                "source": sources.get(name).filter(|_| !inline.contains_key(name)),
            });
            if inline.contains_key(name) || sources.contains_key(name) {
                template["left_delimiter"] =
                    annotations.text(&own("agent-template-left-delim")).into();
                template["right_delimiter"] =
                    annotations.text(&own("agent-template-right-delim")).into();
            } else if let Some(path) = secrets.get(name) {
                // Not escaped: pods pass parameters as in `pki/issue/web" "common_name=web`.
                template["contents"] =
                    ["{{ with secret \"", path.trim(), "\" }}", body, "{{ end }}"].concat().into();
            }
            templates.push(without_nulls(template));
        }
        Ok(templates)
    }

    /// Reads a directory from an annotation, and adds it to the shared ones.
    fn share(
        &mut self,
        annotations: &mut Annotations,
        name: &str,
        default: &str,
    ) -> Result<String, String> {
        // Container runtimes resolve a relative mount path from the root.
        let directory = format!("/{}", annotations.text(name).unwrap_or(default).trim_matches('/'));
        if directory.len() > DIRECTORY_BYTES_MAX {
            return Err(invalid(name, &format!("must have at most {DIRECTORY_BYTES_MAX} bytes")));
        }
        if !self.directories.contains(&directory) {
            if directory == "/" {
                annotations.warn(name, "is the root directory, where no volume can be mounted");
            }
            self.directories.push(directory.clone());
        }
        Ok(directory)
    }
}

fn auth_method(
    annotations: &mut Annotations,
    kind: &str,
    defaults: &AgentDefaults,
    token_path: Option<&str>,
) -> Result<Value, String> {
    let options = annotations.family("auth-config-").into_iter();
    let mut config: BTreeMap<_, _> =
        options.map(|(name, value)| (name.replace('-', "_"), value)).collect();
    config.extend(annotations.text("role").map(|role| ("role".into(), role)));
    if kind == "kubernetes" {
        if !config.contains_key("role") {
            return Err(invalid("role", "is required"));
        }
        if !config.contains_key("token_path") {
            let missing = "the pod has no service account token; set automountServiceAccountToken";
            config.insert("token_path".into(), token_path.ok_or(missing)?);
        }
    }
    // The injector's path is that of the default method.
    let is_default = annotations.default_of("auth-type").unwrap_or("kubernetes") == kind;
    let is_custom = is_default && defaults.auth_path != "auth/kubernetes";
    let mount_path = if is_custom { defaults.auth_path.clone() } else { format!("auth/{kind}") };
    Ok(without_nulls(json!({
        "type": kind,
        "mount_path": annotations.text("auth-path").unwrap_or(&mount_path),
        "min_backoff": annotations.text("auth-min-backoff"),
        "max_backoff": annotations.text("auth-max-backoff"),
        "exit_on_err": annotations.flag("agent-auto-auth-exit-on-err")?,
        "config": config,
    })))
}

fn default_template(annotations: &mut Annotations) -> Result<&'static str, String> {
    const ANNOTATION: &str = "agent-inject-default-template";
    match annotations.text(ANNOTATION).map(str::to_lowercase).as_deref() {
        None | Some("map") => Ok("{{ range $k, $v := .Data }}{{ $k }}: {{ $v }}\n{{ end }}"),
        Some("json") => Ok("{{ .Data | toJSON }}\n"),
        Some(_) => Err(invalid(ANNOTATION, "must be map or json")),
    }
}

fn template_config(annotations: &mut Annotations) -> Result<Value, String> {
    let threshold = annotations.parsed::<f64>("template-lease-renewal-threshold", "a number")?;
    let connections =
        annotations.parsed::<i64>("template-max-connections-per-host", "an integer")?;
    Ok(without_nulls(json!({
        "exit_on_retry_failure": annotations.flag("template-config-exit-on-retry-failure")?.unwrap_or(true),
        "static_secret_render_interval": annotations.text("template-static-secret-render-interval"),
        "max_connections_per_host": connections.filter(|count| *count > 0),
        "lease_renewal_threshold": threshold.filter(|fraction| *fraction > 0.0),
    })))
}

/// A value is JSON if it parses as such, and else a string.
fn telemetry(annotations: &mut Annotations) -> Option<BTreeMap<String, Value>> {
    let settings = annotations.family("agent-telemetry-");
    let setting = |(name, text): (&&str, &&str)| {
        (name.replace('-', "_"), text.parse().unwrap_or_else(|_| json!(text)))
    };
    (!settings.is_empty()).then(|| settings.iter().map(setting).collect())
}

fn without_nulls(mut object: Value) -> Value {
    if let Some(fields) = object.as_object_mut() {
        fields.retain(|_, value| !value.is_null());
    }
    object
}

const SECRETS_MAX: usize = 1000;
const DIRECTORY_BYTES_MAX: usize = 1024;

pub(crate) const HOME: &str = "/home/vault";
pub(crate) const PID_FILE: &str = "/home/vault/.pid";
pub(crate) const CONFIG_FILE: &str = "config.json";
pub(crate) const FILE_DIRECTORY: &str = "/vault/injected";
pub(crate) const CONFIG_MAP_DIRECTORY: &str = "/vault/configs";
pub(crate) const CACHE_DIRECTORY: &str = "/vault/agent-cache";
pub(crate) const CACHE_KEY_DIRECTORY: &str = "/vault/agent-cache-key";
