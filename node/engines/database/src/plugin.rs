//! Vault's plugin names, and the driver and default username that each stands for.

use std::sync::Arc;

use conclave_mount::EngineError;

use crate::details::Details;
use crate::driver::{Action, Driver};
use crate::sessions::Settings;

/// Builds the plugin's driver, and returns it with the plugin's default username template.
pub(crate) fn open(settings: &Settings) -> Result<(Arc<dyn Driver>, &'static str), EngineError> {
    let Settings { plugin_name: name, details, .. } = settings;
    details.choice("auth_type", &["password"])?;
    if details.flag("self_managed")? {
        return Err(EngineError::invalid("'self_managed' is not supported; set 'username'"));
    }
    let Some((feature, template)) = find(name) else {
        return Err(EngineError::invalid(
            "plugin not found in the catalog; 'plugin_name' must be postgresql, mysql, \
             mysql-aurora, mysql-rds, mysql-legacy, redis, valkey or mongodb, followed by \
             -database-plugin",
        ));
    };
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
