//! Database credentials, beside the rate at which PostgreSQL alone creates such users.

use std::time::Duration;

use bytes::Bytes;
use conclave_testkit::{Api, Postgres};
use serde_json::json;

use crate::http::Repeat;
use crate::load::{self, Measurement, Mode, Worker};
use crate::rounds::{Goal, Rounds, Schedule};
use crate::runtime::spawn;
use crate::systems::Systems;

/// Creates the connection and the role.
pub(super) fn prepare(root: &Api, postgres: &Postgres) {
    let connection = json!({
        "plugin_name": "postgresql-database-plugin", "allowed_roles": "*",
        "connection_url": postgres.connection_url(),
        "username": Postgres::SUPERUSER, "password": Postgres::PASSWORD,
    });
    root.post("sys/mounts/database", json!({"type": "database"}));
    root.post("database/config/bench", connection);
    root.post("database/roles/bench", json!({"db_name": "bench", "creation_statements": [CREATE]}));
}

pub(super) async fn compare(
    rounds: &mut Rounds<'_>,
    systems: &Systems,
    postgres: &Postgres,
    schedule: &Schedule,
) -> anyhow::Result<()> {
    // `None` is PostgreSQL alone.
    let issuers = Vec::from_iter(systems.targets.iter().map(Some).chain([None]));
    let series = rounds.alternate(&issuers, async |issuer| {
        let Some((prefix, target)) = issuer else {
            return measure_alone(postgres, schedule.duration()).await;
        };
        let (target, path) = (target.with_current_leader()?, "database/creds/bench");
        let client = |connection| Repeat { connection, method: "GET", path, body: Bytes::new() };
        let workers = target.nodes[0].workers(CLIENTS, client).await?;
        let name = format!("{prefix}PostgreSQL credentials");
        load::run(&name, workers, Mode::ClosedLoop, schedule.duration(), &target.pids).await
    });
    let series = series.await?;
    systems.compare_rates(rounds, &series, 1.0);
    let ratio = series[0].rate_ratio_to(&series[systems.targets.len()]);
    rounds.add_ratio("credentials, to PostgreSQL alone", CLIENTS, ratio, Goal::AtLeast(0.8));
    Ok(())
}

async fn measure_alone(postgres: &Postgres, duration: Duration) -> anyhow::Result<Measurement> {
    let mut config = tokio_postgres::Config::new();
    config.host("127.0.0.1").port(postgres.port);
    config.user(Postgres::SUPERUSER).password(Postgres::PASSWORD);
    let mut sessions = Vec::new();
    for _ in 0..SESSIONS {
        let (client, connection) = config.connect(tokio_postgres::NoTls).await?;
        drop(spawn(connection));
        sessions.push(Session(client));
    }
    load::run("PostgreSQL alone", sessions, Mode::ClosedLoop, duration, &[]).await
}

struct Session(tokio_postgres::Client);

impl Worker for Session {
    async fn execute(&mut self, index: usize) -> anyhow::Result<()> {
        let statement = CREATE
            .replace("{{name}}", &format!("alone-{index}"))
            .replace("{{password}}", &format!("{index:020}"))
            .replace("{{expiration}}", "2100-01-01");
        Ok(self.0.batch_execute(&statement).await?)
    }
}

/// The role's only statement. PostgreSQL spends most of its time on hashing the password.
const CREATE: &str =
    r#"CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}'"#;
const CLIENTS: usize = 16;
/// The default of `max_open_connections`.
const SESSIONS: usize = 4;
