//! The agent's configuration, from a pod's annotations.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::Defaults;
use crate::annotations::{Annotations, invalid};
use crate::server::read_pem;

/// What the agent's containers need.
#[derive(Default)]
pub(crate) struct Agent<'a> {
    /// The user's own configuration, which replaces the generated one.
    pub(crate) config_map: Option<&'a str>,
    /// The generated files in [`CONFIG_DIRECTORY`], by name.
    pub(crate) files: BTreeMap<&'static str, String>,
    /// Connection settings. As variables, they also apply to commands that run in the container.
    pub(crate) environment: BTreeMap<&'static str, String>,
    /// The directories that the agent shares with the application, the default one first.
    pub(crate) directories: Vec<&'a str>,
    /// The paths of the tokens and secrets that the agent writes.
    pub(crate) outputs: Vec<String>,
    /// Whether the sidecar runs a caching proxy.
    pub(crate) has_cache: bool,
}

impl<'a> Agent<'a> {
    /// `token_path` is the file with the pod's service account token, if it has one.
    pub(crate) fn new(
        annotations: &mut Annotations<'a>,
        defaults: &Defaults,
        token_path: Option<&str>,
    ) -> Result<Self, String> {
        let mut agent = Self { config_map: annotations.text("agent-configmap"), ..Self::default() };
        let directory = agent.share(annotations, "secret-volume-path", "/vault/secrets")?;
        agent.connect(annotations, defaults)?;
        if agent.config_map.is_some() {
            return Ok(agent);
        }
        let mut sink = |path: String, mode: u32| {
            agent.outputs.push(path.clone());
            json!({"type": "file", "config": {"path": path, "mode": mode}})
        };
        let mut sinks = vec![sink(format!("{HOME}/.vault-token"), 0o600)];
        if annotations.flag("agent-inject-token")? == Some(true) {
            // The application may run as another user.
            sinks.push(sink(format!("{directory}/token"), 0o644));
        }
        let mut config = json!({
            "auto_auth": { "method": auth_method(annotations, defaults, token_path)?, "sink": sinks },
            "template": agent.templates(annotations, directory)?,
            "template_config": without_nulls(json!({
                "exit_on_retry_failure":
                    annotations.flag("template-config-exit-on-retry-failure")?.unwrap_or(true),
                "static_secret_render_interval":
                    annotations.text("template-static-secret-render-interval"),
            })),
            "exit_after_auth": true,
        });
        agent.files.insert("config-init.json", config.to_string());
        config["exit_after_auth"] = false.into();
        agent.has_cache = annotations.flag("agent-cache-enable")? == Some(true);
        if agent.has_cache {
            let port = annotations.number("agent-cache-listener-port")?.unwrap_or(8200);
            let use_token = annotations.text("agent-cache-use-auto-auth-token").unwrap_or("true");
            config["cache"] = json!({ "use_auto_auth_token": use_token });
            config["listener"] =
                json!([{ "tcp": { "address": format!("127.0.0.1:{port}"), "tls_disable": true } }]);
        }
        agent.files.insert("config.json", config.to_string());
        Ok(agent)
    }

    fn connect(
        &mut self,
        annotations: &mut Annotations,
        defaults: &Defaults,
    ) -> Result<(), String> {
        self.environment.insert("HOME", HOME.into());
        for (name, variable) in VARIABLES {
            self.environment.extend(annotations.text(name).map(|value| (variable, value.into())));
        }
        // Variables would override the address in the user's own configuration.
        if self.config_map.is_some() {
            return Ok(());
        }
        let address = self.environment.entry("VAULT_ADDR").or_insert(defaults.address.clone());
        let ca_file = defaults.ca_file.as_ref().filter(|_| *address == defaults.address);
        if let Some(file) = ca_file.filter(|_| !self.environment.contains_key("VAULT_CACERT")) {
            self.files.insert("ca.crt", read_pem(file).map_err(|error| error.to_string())?);
            self.environment.insert("VAULT_CACERT", format!("{CONFIG_DIRECTORY}/ca.crt"));
        }
        Ok(())
    }

    fn templates(
        &mut self,
        annotations: &mut Annotations<'a>,
        directory: &'a str,
    ) -> Result<Vec<Value>, String> {
        let secrets = annotations.family("agent-inject-secret-");
        let sources = annotations.family("agent-inject-template-file-");
        let inline = annotations.family("agent-inject-template-");
        let keep_case = annotations.flag("preserve-secret-case")?;
        let body = match annotations.text("agent-inject-default-template") {
            None | Some("map") => "{{ range $k, $v := .Data }}{{ $k }}: {{ $v }}\n{{ end }}",
            Some("json") => "{{ .Data | toJSON }}\n",
            Some(_) => return Err(invalid("agent-inject-default-template", "must be map or json")),
        };
        let mut templates = Vec::new();
        let names = BTreeSet::from_iter(secrets.keys().chain(sources.keys()).chain(inline.keys()));
        if names.len() > SECRETS_MAX {
            return Err(format!("a pod can have at most {SECRETS_MAX} injected secrets"));
        }
        for name in names {
            let own = |annotation: &str| format!("{annotation}-{name}");
            let directory = self.share(annotations, &own("secret-volume-path"), directory)?;
            let keep_case = annotations.flag(&own("preserve-secret-case"))?.or(keep_case);
            let file = if keep_case == Some(true) { name.to_string() } else { name.to_lowercase() };
            let file = annotations.text(&own("agent-inject-file")).unwrap_or(&file);
            let destination = format!("{directory}/{file}");
            let mut template = json!({
                "destination": destination,
                "perms": annotations.text(&own("agent-inject-perms")).unwrap_or("0644"),
                "command": annotations.text(&own("agent-inject-command")),
                "error_on_missing_key": annotations.flag(&own("error-on-missing-key"))?,
                "left_delimiter": annotations.text(&own("agent-template-left-delim")),
                "right_delimiter": annotations.text(&own("agent-template-right-delim")),
            });
            match [&inline, &sources, &secrets].map(|all| all.get(name).filter(|v| !v.is_empty())) {
                [Some(contents), ..] => template["contents"] = json!(contents),
                [_, Some(source), _] => template["source"] = json!(source),
                [.., Some(path)] => {
                    // A JSON string is also a Go string literal.
                    let path = json!(path).to_string();
                    template["contents"] =
                        ["{{ with secret ", &path, " }}", body, "{{ end }}"].concat().into();
                }
                _ => {
                    return Err(invalid(&own("agent-inject-secret"), "needs a path or a template"));
                }
            }
            templates.push(without_nulls(template));
            self.outputs.push(destination);
        }
        Ok(templates)
    }

    /// Reads a directory from an annotation, and adds it to the shared ones.
    fn share(
        &mut self,
        annotations: &mut Annotations<'a>,
        name: &str,
        default: &'a str,
    ) -> Result<&'a str, String> {
        let directory = annotations.text(name).unwrap_or(default).trim_end_matches('/');
        if !directory.starts_with('/') {
            return Err(invalid(name, "must be an absolute path other than /"));
        }
        if directory.len() > DIRECTORY_BYTES_MAX {
            return Err(invalid(name, &format!("must have at most {DIRECTORY_BYTES_MAX} bytes")));
        }
        if !self.directories.contains(&directory) {
            self.directories.push(directory);
        }
        Ok(directory)
    }
}

fn auth_method(
    annotations: &mut Annotations,
    defaults: &Defaults,
    token_path: Option<&str>,
) -> Result<Value, String> {
    let kind = annotations.text("auth-type").unwrap_or("kubernetes");
    let options = annotations.family("auth-config-").into_iter();
    let mut config: BTreeMap<_, _> =
        options.map(|(name, value)| (name.replace('-', "_"), value)).collect();
    config.extend(annotations.text("role").map(|role| ("role".into(), role)));
    let mut mount_path = format!("auth/{kind}");
    if kind == "kubernetes" {
        mount_path.clone_from(&defaults.auth_path);
        if !config.contains_key("role") {
            return Err(invalid("role", "is required"));
        }
        if !config.contains_key("token_path") {
            let missing = "the pod has no service account token; set automountServiceAccountToken";
            config.insert("token_path".into(), token_path.ok_or(missing)?);
        }
    }
    Ok(without_nulls(json!({
        "type": kind,
        "mount_path": annotations.text("auth-path").unwrap_or(&mount_path),
        "min_backoff": annotations.text("auth-min-backoff"),
        "max_backoff": annotations.text("auth-max-backoff"),
        "exit_on_err": annotations.flag("agent-auto-auth-exit-on-err")?,
        "config": config,
    })))
}

fn without_nulls(mut object: Value) -> Value {
    if let Some(fields) = object.as_object_mut() {
        fields.retain(|_, value| !value.is_null());
    }
    object
}

const SECRETS_MAX: usize = 1000;
const DIRECTORY_BYTES_MAX: usize = 1024;

pub(crate) const CONFIG_DIRECTORY: &str = "/vault/configs";
pub(crate) const HOME: &str = "/home/vault";

/// Annotations that become environment variables.
const VARIABLES: [(&str, &str); 11] = [
    ("service", "VAULT_ADDR"),
    ("namespace", "VAULT_NAMESPACE"),
    ("ca-cert", "VAULT_CACERT"),
    ("client-cert", "VAULT_CLIENT_CERT"),
    ("client-key", "VAULT_CLIENT_KEY"),
    ("client-max-retries", "VAULT_MAX_RETRIES"),
    ("client-timeout", "VAULT_CLIENT_TIMEOUT"),
    ("tls-server-name", "VAULT_TLS_SERVER_NAME"),
    ("tls-skip-verify", "VAULT_SKIP_VERIFY"),
    ("log-format", "VAULT_LOG_FORMAT"),
    ("log-level", "VAULT_LOG_LEVEL"),
];
