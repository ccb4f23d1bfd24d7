//! A source of dynamic credentials for tests of leases.

use conclave_testkit::Postgres;
use serde_json::json;

use crate::Cluster;

impl Cluster {
    /// Makes `database/creds/app` issue accounts with this TTL, through the connection `main`.
    pub fn mount_database(&self, postgres: &Postgres, ttl: &str) {
        let connection = json!({
            "plugin_name": "postgresql-database-plugin", "allowed_roles": "*",
            "connection_url": postgres.connection_url(),
            "username": Postgres::SUPERUSER, "password": Postgres::PASSWORD,
        });
        let role = json!({
            "db_name": "main", "default_ttl": ttl,
            "creation_statements": r#"CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}'"#,
        });
        self.api().post("sys/mounts/database", json!({"type": "database"}));
        self.api().post("database/config/main", connection);
        self.api().post("database/roles/app", role);
    }
}
