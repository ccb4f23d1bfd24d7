//! Records what the cluster and the database hold after a repair. After a timeout, the checker names
//! what is missing.

use std::time::Duration;

use serde_json::{Value, json};

use super::{OBJECTS, Repair, Request, STATIC_ROLES};
use crate::matrix::client::{Client, Connection};
use crate::matrix::testbed::poll;

impl Repair {
    /// `returned` is the number of old nodes, which all send a report.
    pub(super) async fn observe(
        &self,
        client: &mut Client<'_>,
        returned: usize,
    ) -> anyhow::Result<()> {
        let finished = async || {
            let report = client.http.get(REPORT).await.ok()?.json()["data"].take();
            let is_repairing = |finding: &Value| finding["status"] == "repairing";
            let is_finished = report["reports"].as_array()?.len() >= returned
                && report["complete"] != false
                && !report["findings"].as_array().is_some_and(|all| all.iter().any(is_repairing));
            is_finished.then_some(())
        };
        let _ = Box::pin(poll(SETTLE_MAX, "the repair", finished)).await;
        Request::get(REPORT).send(client, "report", json!({})).await?;

        for (key, ciphertext) in &self.ciphertexts {
            let body = json!({"ciphertext": ciphertext});
            let decrypt = Request::post(&format!("transit/decrypt/{key}"), body.clone());
            decrypt.send(client, "decrypt", body).await?;
        }
        for credential in &self.credentials {
            credential.check(client).await?;
        }
        for object in 0..OBJECTS {
            restore_and_read(client, &self.secret(object)).await?;
        }
        Box::pin(self.observe_database(client)).await?;
        Request::delete(REPORT).send(client, "delete-report", json!({})).await.map(drop)
    }

    async fn observe_database(&self, client: &mut Client<'_>) -> anyhow::Result<()> {
        for (role, _) in STATIC_ROLES {
            let read = Request::get(&format!("database/static-creds/{role}"));
            let read = read.send(client, "read-password", json!({"role": role})).await?;
            let password = read["data"]["password"].as_str().unwrap_or_default();
            let error = self.database.server.query_as(role, password, "SELECT 1").err();
            let result = async |_: &mut Connection| Ok(json!({"error": error}));
            client.invoke("log-in", None, json!({"role": role}), result).await;
        }
        // An open connection would outlast its password.
        Request::post("database/reset/rotated", json!({})).send(client, "reset", json!({})).await?;
        let rotate = Request::post("database/rotate-role/managed", json!({}));
        rotate.send(client, "use-root", json!({})).await?;

        // The short leases expire meanwhile.
        let revoke = Request::post("sys/leases/revoke-prefix/database/creds/long", json!({}));
        revoke.send(client, "revoke-leases", json!({})).await?;
        let dropped = async || self.database.users().await.ok().filter(Vec::is_empty);
        let _ = poll(SETTLE_MAX, "the users to be dropped", dropped).await;
        let list = async |_: &mut Connection| Ok(json!({"users": self.database.users().await?}));
        client.invoke("list-users", None, Value::Null, list).await;
        Ok(())
    }
}

/// Reads a secret, restores each of its lost versions as an operator would, and reads all versions.
async fn restore_and_read(client: &mut Client<'_>, path: &str) -> anyhow::Result<()> {
    let (data, arguments) = (format!("kv/data/{path}"), json!({"path": path}));
    Request::get(&data).send(client, "read-latest", arguments.clone()).await?;
    let list = Request::get(&format!("sys/lost-writes/values?prefix=kv/{path}"));
    let lost = list.send(client, "list-lost", arguments.clone()).await?;
    for value in lost["data"]["values"].as_array().into_iter().flatten() {
        let restore = Request::post(
            &format!("sys/lost-writes/restore/kv/{path}"),
            json!({"id": value["id"]}),
        );
        restore.send(client, "restore", arguments.clone()).await?;
    }
    let latest = Request::get(&data).send(client, "read", arguments.clone()).await?;
    for version in 1..latest["data"]["metadata"]["version"].as_u64().unwrap_or(0) {
        Request::get(&format!("{data}?version={version}"))
            .send(client, "read", arguments.clone())
            .await?;
    }
    Ok(())
}

const REPORT: &str = "sys/storage/raft/region/lost-writes";
const SETTLE_MAX: Duration = Duration::from_secs(60);
