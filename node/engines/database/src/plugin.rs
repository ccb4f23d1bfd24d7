//! Vault's plugin names, and the driver and default username that each stands for.

use std::sync::Arc;

use conclave_mount::EngineError;
use conclave_mount::catalog::{self, PluginType};

use crate::details::Details;
use crate::driver::{Action, Driver};
use crate::sessions::Settings;

/// The names of the plugins that need no program, in alphabetical order.
pub const BUILT_IN_PLUGINS: &[&str] = &[
    "mongodb-database-plugin",
    "mysql-aurora-database-plugin",
    "mysql-database-plugin",
    "mysql-legacy-database-plugin",
    "mysql-rds-database-plugin",
    "postgresql-database-plugin",
    "redis-database-plugin",
    "valkey-database-plugin",
];

/// Builds the plugin's driver, and returns it with the plugin's default username template.
pub(crate) fn open(settings: &Settings) -> Result<(Arc<dyn Driver>, &'static str), EngineError> {
    let Settings { plugin_name: name, details, .. } = settings;
    details.choice("auth_type", &["password"])?;
    details.refuse_self_managed()?;
    let (feature, template) = find(name).ok_or_else(|| not_found(name, ""))?;
    open_driver(feature, settings).map(|driver| (driver, template))
}

/// The cargo feature of the plugin's driver, and the plugin's default username template.
pub(crate) fn find(plugin_name: &str) -> Option<(&'static str, &'static str)> {
    Some(match short(plugin_name) {
        "postgresql" => ("postgresql", POSTGRES),
        "mysql" => ("mysql", MYSQL),
        "mysql-aurora" | "mysql-rds" | "mysql-legacy" => ("mysql", MYSQL_LEGACY),
        "redis" | "valkey" => ("redis", REDIS),
        "mongodb" => ("mongodb", MONGODB),
        _ => return None,
    })
}

pub(crate) fn not_found(name: &str, version: &str) -> EngineError {
    EngineError::invalid(match catalog::build_advice(PluginType::Database, name) {
        Some(advice) if !version.starts_with('v') => {
            format!("plugin not found in the catalog: {name}; {advice}")
        }
        _ => {
            let problem = catalog::not_registered(name, version).message;
            format!("{problem}, or set 'plugin_name' to one of {}", BUILT_IN_PLUGINS.join(", "))
        }
    })
}

fn open_driver(feature: &str, settings: &Settings) -> Result<Arc<dyn Driver>, EngineError> {
    match (feature, settings) {
        #[cfg(feature = "postgresql")]
        ("postgresql", Settings { details, files, .. }) => {
            Ok(Arc::new(crate::driver::postgres::Postgres::new(details, *files)?))
        }
        #[cfg(feature = "mysql")]
        ("mysql", Settings { details, .. }) => {
            Ok(Arc::new(crate::driver::mysql::Mysql::new(details)?))
        }
        #[cfg(feature = "redis")]
        ("redis", Settings { details, .. }) => {
            Ok(Arc::new(crate::driver::redis::Redis::new(details)?))
        }
        #[cfg(feature = "mongodb")]
        ("mongodb", Settings { details, files, .. }) => {
            Ok(Arc::new(crate::driver::mongodb::Mongodb::new(details, *files)?))
        }
        (_, Settings { plugin_name, .. }) => Err(EngineError::invalid(format!(
            "this build has no driver for {plugin_name}; run one with the cargo feature \"{feature}\""
        ))),
    }
}

/// Whether a connection with these `details` uses the setting `name`.
pub(crate) fn uses_setting(plugin_name: &str, details: &Details, name: &str) -> bool {
    let own: &[&str] = match short(plugin_name) {
        "postgresql" => &[
            "password_authentication",
            "tls_ca",
            "tls_certificate",
            "private_key",
            "tls_private_key",
        ],
        "redis" | "valkey"
            if ["ca_cert", "tls_cert", "tls_key", "insecure_tls"].contains(&name) =>
        {
            return details.flag("tls").unwrap_or(false);
        }
        "redis" | "valkey" => &["host", "port", "tls", "persistence_mode"],
        "mongodb" => &["tls_ca", "tls_certificate_key", "write_concern"],
        _ => &["tls_ca", "tls_certificate_key", "tls_server_name", "tls_skip_verify"],
    };
    own.contains(&name) || SHARED_SETTINGS.contains(&name)
}

/// Whether the plugin runs an administrator's statements for `action`.
pub(crate) fn uses_statements(plugin_name: &str, action: Action) -> bool {
    match short(plugin_name) {
        "redis" | "valkey" => action == Action::Create,
        "mongodb" => action != Action::Renew,
        _ => true,
    }
}

fn short(plugin_name: &str) -> &str {
    plugin_name.strip_suffix("-database-plugin").unwrap_or_default()
}

const SHARED_SETTINGS: [&str; 6] = [
    "auth_type",
    "max_connection_lifetime",
    "max_idle_connections",
    "max_open_connections",
    "name",
    "username_template",
];

const POSTGRES: &str =
    "v-{{.DisplayName | truncate 8}}-{{.RoleName | truncate 8}}-{{random 20}}-{{unix_time}}";

const MYSQL: &str = r#"{{print "v-" (.DisplayName | truncate 10) "-" (.RoleName | truncate 10) "-"
    (random 28) | truncate 32}}"#;

const MYSQL_LEGACY: &str =
    r#"{{print "v-" (.RoleName | truncate 4) "-" (random 12) | truncate 16}}"#;

const REDIS: &str = r#"{{print "V_" (.DisplayName | truncate 64) "_" (.RoleName | truncate 64) "_"
    (random 20) "_" unix_time | replace " " "_" | uppercase}}"#;

const MONGODB: &str = r#"{{print "v-" (.DisplayName | truncate 15) "-" (.RoleName | truncate 15) "-"
    (random 20) "-" unix_time | replace "." "-"}}"#;
