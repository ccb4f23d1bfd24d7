//! Vault's plugin names, and the driver and default username that each stands for.

use std::sync::Arc;

use conclave_mount::EngineError;

use crate::driver::{Driver, mongodb, mysql, postgres, redis};
use crate::sessions::Settings;

/// Builds the plugin's driver, and returns it with the plugin's default username template.
pub(crate) fn open(settings: &Settings) -> Result<(Arc<dyn Driver>, &'static str), EngineError> {
    let Settings { plugin_name: name, details, files, .. } = settings;
    details.choice("auth_type", &["password"])?;
    if details.flag("self_managed")? {
        return Err(EngineError::invalid("'self_managed' is not supported; set 'username'"));
    }
    Ok(match name.strip_suffix("-database-plugin").unwrap_or_default() {
        "postgresql" => (Arc::new(postgres::Postgres::new(details, *files)?), POSTGRES),
        "mysql" => (Arc::new(mysql::Mysql::new(details)?), MYSQL),
        "mysql-aurora" | "mysql-rds" | "mysql-legacy" => {
            (Arc::new(mysql::Mysql::new(details)?), MYSQL_LEGACY)
        }
        "redis" | "valkey" => (Arc::new(redis::Redis::new(details)?), REDIS),
        "mongodb" => (Arc::new(mongodb::Mongodb::new(details, *files)?), MONGODB),
        _ => {
            return Err(EngineError::invalid(
                "plugin not found in the catalog; 'plugin_name' must be postgresql, mysql, \
                 mysql-aurora, mysql-rds, mysql-legacy, redis, valkey or mongodb, followed by \
                 -database-plugin",
            ));
        }
    })
}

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
