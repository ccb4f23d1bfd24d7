//! The configuration of `conclave agent` and `conclave proxy`. Each component parses its own block.

use std::cell::RefCell;
use std::path::{Path, PathBuf};

use conclave_hcl::Body;
use tracing::Level;

use crate::auto_auth::AutoAuth;
use crate::block::Block;
use crate::exec::Exec;
use crate::telemetry::Telemetry;
use crate::{Error, Mode, docker, files, log, proxy, render};

/// Configuration text in HCL or JSON.
pub struct Source {
    /// The name that errors use.
    pub name: String,
    /// The text.
    pub text: String,
}

impl Source {
    /// Reads a file, or the `.hcl` and `.json` files of a directory in alphabetical order.
    pub fn read(path: &Path) -> Result<Vec<Self>, Error> {
        let mut paths = vec![path.to_owned()];
        if path.is_dir() {
            let entries = path.read_dir().map_err(Error::file("read", path))?.flatten();
            let visible = entries.filter(|it| !it.file_name().as_encoded_bytes().starts_with(b"."));
            paths = visible.map(|entry| entry.path()).collect();
            paths.retain(|path| path.extension().is_some_and(|it| it == "hcl" || it == "json"));
            paths.sort();
        }
        let read = |path: &PathBuf| {
            Ok(Self { name: path.display().to_string(), text: files::read_text(path)? })
        };
        paths.iter().map(read).collect()
    }
}

/// The sources of a running agent.
#[derive(Default)]
pub(crate) struct Sources(Vec<Source>);

impl Sources {
    /// The level that the files specify at this moment.
    pub(crate) fn log_level(&self) -> Result<Level, Error> {
        let reread = |Source { name, text }: &Source| {
            let path = Path::new(name);
            let text = if path.is_file() { files::read_text(path)? } else { text.clone() };
            Ok(Source { name: name.clone(), text })
        };
        let sources = self.0.iter().map(reread).collect::<Result<Vec<_>, Error>>()?;
        let (files, warnings) = (parse_all(&sources)?, RefCell::default());
        log::parse_level(&mut Block::root(&files, &warnings))
    }
}

/// A validated configuration with parsed templates.
pub struct Config {
    pub(crate) auto_auth: Option<AutoAuth>,
    pub(crate) templates: render::Settings,
    pub(crate) exec: Option<Exec>,
    pub(crate) proxy: proxy::Settings,
    pub(crate) docker: Option<docker::Settings>,
    pub(crate) log: log::Settings,
    pub(crate) log_module: &'static str,
    pub(crate) ready_text: String,
    pub(crate) telemetry: Telemetry,
    pub(crate) exit_after_auth: bool,
    pub(crate) pid_file: Option<PathBuf>,
    pub(crate) discover: bool,
    pub(crate) keeps_connections: bool,
    pub(crate) sources: Sources,
    pub(crate) warnings: Vec<String>,
    connection: Vec<(&'static str, String)>,
}

impl Config {
    /// Prints `text` on standard output once all listeners accept connections.
    pub fn print_when_ready(&mut self, text: String) {
        self.ready_text = text;
    }

    /// Merges the sources: repeatable blocks add up, and a later value replaces an earlier one.
    pub fn parse(sources: &[Source], mode: Mode) -> Result<Self, Error> {
        let (files, warnings) = (parse_all(sources)?, RefCell::default());
        let copy = |it: &Source| Source { name: it.name.clone(), text: it.text.clone() };
        let sources = Sources(sources.iter().map(copy).collect());
        let config = Self::from_root(&mut Block::root(&files, &warnings), mode)?;
        match config.conflict(mode) {
            Some(conflict) => Err(Error(format!("invalid configuration: {conflict}"))),
            None => Ok(Self { sources, warnings: warnings.take(), ..config }),
        }
    }

    /// The connection settings, named like the variables that override them: `ADDR` stands for
    /// `CONCLAVE_ADDR`. Of two with the same name, the first applies.
    pub fn connection(&self) -> &[(&'static str, String)] {
        &self.connection
    }

    fn from_root(root: &mut Block, mode: Mode) -> Result<Self, Error> {
        let auto_auth = root.section("auto_auth", AutoAuth::parse)?;
        let namespace = auto_auth.as_ref().and_then(|auth| auth.namespace.clone());
        let mut connection = Vec::from_iter(namespace.map(|name| ("NAMESPACE", name)));
        let mut vault = root.block("vault")?;
        for (key, variable) in CONNECTION {
            connection.extend(vault.text(key)?.map(|value| (variable, value)));
        }
        connection.push(("SKIP_VERIFY", vault.flag("tls_skip_verify", false)?.to_string()));
        let retries = match vault.block("retry")?.integer("num_retries")? {
            None | Some(0) => 12,
            Some(count) => count.clamp(0, u32::MAX.into()) as u32,
        };
        Ok(Self {
            auto_auth,
            templates: render::Settings::parse(root, retries)?,
            exec: root.section("exec", Exec::parse)?,
            proxy: proxy::Settings::parse(root, mode)?,
            docker: root.section("docker_plugin", docker::Settings::parse)?,
            log_module: mode.name(),
            ready_text: String::new(),
            log: log::Settings::parse(root)?,
            telemetry: Telemetry::parse(&mut root.block("telemetry")?, mode)?,
            exit_after_auth: root.flag("exit_after_auth", false)?,
            pid_file: root.path("pid_file")?,
            discover: vault.flag("discover", true)?,
            keeps_connections: keeps_connections(root)?,
            sources: Sources::default(),
            warnings: Vec::new(),
            connection,
        })
    }

    fn conflict(&self, mode: Mode) -> Option<&'static str> {
        let renders = !self.templates.outputs.is_empty() || self.exec.is_some();
        let needs_token = renders || self.docker.is_some() || self.proxy.uses_token();
        Some(match &self.auto_auth {
            _ if renders && mode == Mode::Proxy => "templates and exec need `conclave agent`",
            _ if self.templates.has_variables() && self.exec.is_none() => "env_template needs exec",
            None if needs_token => {
                "templates, exec, docker_plugin, cache_static_secrets and use_auto_auth_token need \
                 auto_auth"
            }
            None if self.proxy.listeners.is_empty() => "there is no auto_auth or listener block",
            Some(auth) if auth.wraps() && needs_token => {
                "a method with wrap_ttl can only deliver its token to a sink"
            }
            Some(auth) if auth.sinks.is_empty() && !needs_token => {
                "auto_auth needs a sink, a template, docker_plugin or use_auto_auth_token"
            }
            _ => return None,
        })
    }
}

fn parse_all(sources: &[Source]) -> Result<Vec<(&str, Body)>, Error> {
    let mut files = Vec::new();
    for Source { name, text } in sources {
        let body = conclave_hcl::parse(text)
            .map_err(|error| Error(format!("{name}:{}: {}", error.position.line, error.message)))?;
        files.push((name.as_str(), body));
    }
    Ok(files)
}

/// All components share one client, so naming any of them closes every connection after use.
fn keeps_connections(root: &mut Block) -> Result<bool, Error> {
    let mut keeps = true;
    for key in ["disable_idle_connections", "disable_keep_alives"] {
        let inherited = std::env::var(format!("VAULT_AGENT_{}", key.to_uppercase())).ok();
        let configured = root.list(key)?.join(",");
        let list = inherited.filter(|list| !list.is_empty()).unwrap_or(configured).to_lowercase();
        for name in list.split(',').map(str::trim).filter(|name| !name.is_empty()) {
            if !COMPONENTS.contains(&name) {
                return Err(root.error(format!("{key} may only list {}", COMPONENTS.join(", "))));
            }
            keeps = false;
        }
    }
    Ok(keeps)
}

const COMPONENTS: [&str; 4] = ["auto-auth", "caching", "proxying", "templating"];

const CONNECTION: [(&str, &str); 7] = [
    ("address", "ADDR"),
    ("ca_cert", "CACERT"),
    ("ca_path", "CAPATH"),
    ("client_cert", "CLIENT_CERT"),
    ("client_key", "CLIENT_KEY"),
    ("tls_server_name", "TLS_SERVER_NAME"),
    ("namespace", "NAMESPACE"),
];

#[cfg(test)]
mod tests;
