//! The records of the plugin catalog, and how a mount refers to one.

use std::any::Any;

use futures::future::BoxFuture;
use prost::Message;

use crate::{Class, EngineError, MountOptions};

/// The feature level that introduced external plugins.
pub const FEATURE_LEVEL: u32 = 5;

/// The stored type of every mount that a plugin serves. Its options name the plugin.
pub const MOUNT_KIND: &str = "plugin";

/// The mount option with the plugin's name. Clients can neither see nor set it.
pub const NAME_OPTION: &str = "plugin_name";

/// The mount option with the configured version. Clients can neither see nor set it.
pub const VERSION_OPTION: &str = "plugin_version";

/// The configured version that selects whichever registered version is the newest.
pub const LATEST: &str = "latest";

/// The plugin name and version in the options of a mount of type [`MOUNT_KIND`].
pub fn reference(options: &MountOptions) -> (&str, &str) {
    let option = |name: &str| options.get(name).map_or("", String::as_str);
    (option(NAME_OPTION), option(VERSION_OPTION))
}

/// What a plugin implements. Each type has its own names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum PluginType {
    /// An auth method.
    Auth,
    /// A driver of the database engine.
    Database,
    /// A secrets engine.
    Secret,
}

impl PluginType {
    /// All types, sorted by name.
    pub const ALL: &[Self] = &[Self::Auth, Self::Database, Self::Secret];

    /// Its name in the API and in storage.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Auth => "auth",
            Self::Database => "database",
            Self::Secret => "secret",
        }
    }
}

impl From<Class> for PluginType {
    fn from(class: Class) -> Self {
        match class {
            Class::Auth => Self::Auth,
            Class::Secret => Self::Secret,
        }
    }
}

/// Everything that is registered under one type and name. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct Plugin {
    /// In ascending order of version. The unversioned program is first.
    #[prost(message, repeated, tag = "1")]
    pub programs: Vec<Program>,
    /// The version that overrides that of every mount and connection; empty for none.
    #[prost(string, tag = "2")]
    pub pin: String,
    /// The namespaces that may use it: `root`, a path such as `team/`, or `team/*` for that namespace
    /// and its descendants. Empty for all.
    #[prost(string, repeated, tag = "3")]
    pub namespaces: Vec<String>,
}

impl Plugin {
    /// Whether the namespace with this path may use it. The root namespace's path is empty.
    pub fn allows(&self, namespace: &str) -> bool {
        let matches = |allowed: &String| match allowed.strip_suffix('*') {
            Some(prefix) => namespace.starts_with(prefix),
            None => allowed == namespace || (allowed == "root" && namespace.is_empty()),
        };
        self.namespaces.is_empty() || self.namespaces.iter().any(matches)
    }

    /// The program that is registered with exactly this version.
    pub fn get(&self, version: &str) -> Option<&Program> {
        self.programs.iter().find(|program| program.version == version)
    }

    /// The program that serves a mount or connection that is configured with `version`.
    pub fn resolve(&self, version: &str) -> Option<&Program> {
        match (self.pin.as_str(), version) {
            ("", LATEST) => self.programs.last(),
            ("", _) => self.get(version),
            (pin, _) => self.get(pin),
        }
    }

    /// The program for a new mount or connection that specifies no version: the pinned one, the
    /// unversioned one, or else the newest, unless the name is built in.
    pub fn select(&self, is_built_in: bool) -> Option<&Program> {
        self.resolve("").or_else(|| self.programs.last().filter(|_| !is_built_in))
    }
}

/// One registered version of a plugin. A process must be replaced when any field changes. Tags
/// are never reused.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
#[prost(skip_debug)]
#[non_exhaustive]
pub struct Program {
    /// A semantic version with a leading `v`; empty if it is unversioned.
    #[prost(string, tag = "1")]
    pub version: String,
    /// The name of a file in the plugin directory.
    #[prost(string, tag = "2")]
    pub command: String,
    /// Its arguments.
    #[prost(string, repeated, tag = "3")]
    pub args: Vec<String>,
    /// Its environment, as `NAME=VALUE`. The values may be secret.
    #[prost(string, repeated, tag = "4")]
    pub env: Vec<String>,
    /// The SHA-256 of the file.
    #[prost(bytes = "vec", tag = "5")]
    pub sha256: Vec<u8>,
    /// Rises with each reload.
    #[prost(uint64, tag = "6")]
    pub generation: u64,
}

impl std::fmt::Debug for Program {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut fields = f.debug_struct("Program");
        fields.field("version", &self.version).field("command", &self.command);
        fields.finish_non_exhaustive()
    }
}

/// What the catalog needs of a node's plugin host. Engines downcast it to run plugins.
pub trait Launcher: Any + Send + Sync {
    /// The time that the operator allows a database plugin for a login or a change to a user.
    fn database_timeout(&self) -> Option<std::time::Duration> {
        None
    }

    /// Checks a program's command, arguments and environment, and that its file exists.
    ///
    /// # Errors
    /// `InvalidRequest`, naming the field.
    fn validate(&self, program: &Program) -> Result<(), EngineError>;

    /// Checks that this node can run the program's file, and that it has the registered SHA-256.
    fn verify<'a>(&'a self, program: &'a Program) -> BoxFuture<'a, Result<(), EngineError>>;

    /// Starts the program, checks its type, and returns the version that it reports, if any.
    fn probe<'a>(
        &'a self,
        kind: PluginType,
        name: &'a str,
        program: &'a Program,
    ) -> BoxFuture<'a, Result<String, EngineError>>;
}

/// The error of a node that runs no plugins.
pub fn disabled() -> EngineError {
    EngineError::invalid(
        "plugin directory is not configured; set `plugin_directory` in the server configuration",
    )
}

/// The Go module or package of a type that is built into Vault, but needs a plugin here.
pub fn source(kind: PluginType, name: &str) -> Option<String> {
    let path = match (kind, name) {
        (PluginType::Auth, "alicloud" | "cf" | "kerberos" | "oci") => {
            format!("vault-plugin-auth-{name}")
        }
        (PluginType::Auth, "pcf") => "vault-plugin-auth-cf".to_owned(),
        (PluginType::Auth, "okta" | "radius") => {
            format!("vault/builtin/credential/{name}/cmd/{name}")
        }
        (PluginType::Secret, "ad" | "alicloud" | "gcpkms" | "mongodbatlas" | "terraform") => {
            format!("vault-plugin-secrets-{name}")
        }
        (PluginType::Secret, "consul" | "nomad" | "rabbitmq") => {
            format!("vault/builtin/logical/{name}/cmd/{name}")
        }
        (PluginType::Database, _) => {
            let database = name.strip_suffix("-database-plugin")?;
            match database {
                "cassandra" | "hana" | "influxdb" | "mssql" | "redshift" => {
                    format!("vault/plugins/database/{database}/{name}")
                }
                "couchbase" | "elasticsearch" | "mongodbatlas" | "redis-elasticache"
                | "snowflake" => format!("vault-plugin-database-{database}"),
                _ => return None,
            }
        }
        _ => return None,
    };
    Some(format!("github.com/hashicorp/{path}"))
}

/// Tells the operator how to add a type that has a [`source`].
pub fn build_advice(kind: PluginType, name: &str) -> Option<String> {
    let (source, kind) = (source(kind, name)?, kind.as_str());
    Some(format!("build the plugin {source}, and register it as the {kind} plugin {name:?}"))
}

/// The error for a plugin that is not registered. Vault's clients match on its start.
pub fn not_registered(name: &str, version: &str) -> EngineError {
    let version = if version.is_empty() { String::new() } else { format!(", version={version}") };
    EngineError::invalid(format!(
        "plugin not found in the catalog: {name}{version}; register it with `conclave plugin register`"
    ))
}

/// The error for a plugin that does not [allow](Plugin::allows) the request's namespace.
pub fn not_allowed(name: &str) -> EngineError {
    EngineError::invalid(format!(
        "this namespace is not in the 'allowed_namespaces' of the plugin {name:?}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_layout() {
        let program = Program {
            version: "v".into(),
            command: "c".into(),
            args: vec!["a".into()],
            env: vec!["e".into()],
            sha256: vec![7],
            generation: 2,
        };
        assert_eq!(
            Plugin { programs: vec![program], pin: "p".into(), namespaces: vec!["n".into()] }
                .encode_to_vec(),
            b"\x0a\x11\x0a\x01v\x12\x01c\x1a\x01a\x22\x01e\x2a\x01\x07\x30\x02\x12\x01p\x1a\x01n"
        );
    }
}
