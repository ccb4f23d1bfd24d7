//! Leases on PostgreSQL users. The database itself reports whether a user may log in.

use anyhow::Context;
use conclave_testkit::Postgres;
use serde_json::{Value, json};

use super::credentials::{Issuer, TTL};
use crate::http::NodeClient;
use crate::matrix::client::{Client, Connection, Failure, configure};
use crate::matrix::testbed::{RECOVERY_MAX, poll};
use crate::response::ResponseExt;
use crate::task;

pub(super) struct Leases {
    pub(super) sql: tokio_postgres::Client,
    pub(super) server: Postgres,
}

#[derive(Clone)]
pub(super) struct Lease {
    id: String,
    username: String,
}

impl Leases {
    pub(super) async fn start() -> anyhow::Result<Self> {
        // SCRAM would spend most of the cell's CPU time on hashing new passwords.
        let server = Postgres::start_with(&["password_encryption=md5"], &[("pg_hba.conf", ACCESS)]);
        let mut config = tokio_postgres::Config::new();
        config.host("127.0.0.1").port(server.port);
        config.user(Postgres::SUPERUSER).password(Postgres::PASSWORD);
        let (sql, connection) = config.connect(tokio_postgres::NoTls).await?;
        task::spawn(connection);
        Ok(Self { sql, server })
    }

    pub(super) async fn users(&self) -> anyhow::Result<Vec<String>> {
        let rows = self.sql.query("SELECT rolname FROM pg_roles WHERE rolname LIKE 'v-%'", &[]);
        Ok(rows.await?.iter().map(|row| row.get(0)).collect())
    }
}

impl Issuer for Leases {
    type Credential = Lease;

    async fn set_up(&self, root: &NodeClient) -> anyhow::Result<()> {
        configure(root, "sys/mounts/database", json!({"type": "database"})).await?;
        let connection = json!({
            "plugin_name": "postgresql-database-plugin",
            "connection_url": self.server.connection_url(),
            "username": Postgres::SUPERUSER,
            "password": Postgres::PASSWORD,
            "allowed_roles": "*",
        });
        configure(root, "database/config/test", connection).await?;
        let create = r#"CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}'"#;
        for (name, ttl) in [("long", TTL), ("short", "3s")] {
            let role =
                json!({"db_name": "test", "default_ttl": ttl, "creation_statements": create});
            configure(root, &format!("database/roles/{name}"), role).await?;
        }
        Ok(())
    }

    async fn issue(&self, http: &mut Connection, key: usize) -> Result<Lease, Failure> {
        if key.is_multiple_of(EXPIRING_INTERVAL) {
            http.get("database/creds/short").await?.check_ok("a short lease")?;
        }
        let response = http.get("database/creds/long").await?;
        Ok(Lease {
            id: response.string("/lease_id")?,
            username: response.string("/data/username")?,
        })
    }

    async fn is_valid(&self, _: &mut Connection, lease: &Lease, _: bool) -> Result<bool, Failure> {
        let query = "SELECT 1 FROM pg_roles WHERE rolname = $1 AND rolcanlogin";
        Ok(self.sql.query_opt(query, &[&lease.username]).await.context("PostgreSQL")?.is_some())
    }

    async fn invalidate(&self, http: &mut Connection, lease: &Lease) -> Result<Value, Failure> {
        let body = json!({"lease_id": lease.id, "sync": true});
        http.post("sys/leases/revoke", &body).await?.check_ok("revocation")?;
        Ok(Value::Null)
    }

    /// Revokes the long leases, lets the short ones expire, and records the users that remain.
    async fn finish(&self, client: &mut Client<'_>) -> anyhow::Result<()> {
        let path = "sys/leases/revoke-prefix/database/creds/long";
        configure(&client.http.root, path, json!({})).await?;
        // After a timeout, the checker names the remaining users.
        let dropped = async || self.users().await.ok().filter(Vec::is_empty);
        let _ = poll(RECOVERY_MAX, "the users to be dropped", dropped).await;
        let list = async |_: &mut Connection| Ok(json!({"users": self.users().await?}));
        client.invoke("list-users", None, Value::Null, list).await;
        Ok(())
    }
}

/// Nodes behind proxies connect from their own loopback addresses.
const ACCESS: &str = "host all all 127.0.0.0/8 md5";
/// One issue in this many also takes a lease that is left to expire.
const EXPIRING_INTERVAL: usize = 8;
