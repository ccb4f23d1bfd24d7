//! Both halves of a split cluster work, and the promoted one repairs what the other did.
//!
//! Such a history is not linearizable, so the clients take turns instead of racing. Each round
//! prepares objects, splits the cluster, changes them in both halves, and observes them after the
//! repair. The next round promotes the other region.

mod credential;
mod observe;
mod request;

use std::time::Duration;

use data_encoding::BASE64;
use serde_json::{Value, json};

use super::Driver;
use super::credentials::{Issuer as _, TTL};
use super::leases::Leases;
use crate::http::NodeClient;
use crate::matrix::check;
use crate::matrix::client::{Client, configure};
use crate::matrix::nemesis::Injector;
use crate::seed::Seed;
use crate::time;
use credential::{Credential, KINDS};
use request::Request;

pub(in crate::matrix) struct Repair {
    database: Leases,
    random: Seed,
    round: usize,
    /// Makes names and values unique.
    serial: usize,
    /// The credentials from before this round's split.
    credentials: Vec<Credential>,
    /// The key and ciphertext of every encryption in any round.
    ciphertexts: Vec<(String, Value)>,
}

impl Repair {
    /// Runs at least two rounds, unless the checker rejects the first.
    pub(in crate::matrix) async fn run(
        driver: Driver<'_>,
        injector: &mut Injector<'_>,
        duration: Duration,
    ) -> anyhow::Result<()> {
        let mut this = Self {
            database: Leases::start().await?,
            random: Seed::new(driver.seed, 0),
            round: 0,
            serial: 0,
            credentials: Vec::new(),
            ciphertexts: Vec::new(),
        };
        Box::pin(this.set_up(&driver.nodes[0])).await?;
        let (start, mut clients) = (time::now(), Vec::from_iter(driver.clients(0)));
        while this.round < 2 || start.elapsed() < duration {
            Box::pin(this.run_round(&mut clients, injector)).await?;
            if check::repair::check(&driver.history.since(0)).is_err() {
                break;
            }
            this.round += 1;
        }
        Ok(())
    }

    async fn set_up(&self, root: &NodeClient) -> anyhow::Result<()> {
        self.database.set_up(root).await?;
        self.database.sql.batch_execute(USERS).await?;
        let rotated = json!({
            "plugin_name": "postgresql-database-plugin",
            "connection_url": self.database.server.connection_url(),
            "username": "manager",
            "password": "initial",
            "allowed_roles": "*",
        });
        for (path, body) in [
            ("sys/mounts/kv", json!({"type": "kv-v2"})),
            ("kv/config", json!({"max_versions": 100})),
            ("sys/mounts/transit", json!({"type": "transit"})),
            ("sys/mounts/pki", json!({"type": "pki"})),
            ("pki/root/generate/internal", json!({"common_name": "ca", "key_type": "ec"})),
            ("pki/roles/app", json!({"allow_any_name": true, "key_type": "ec", "ttl": TTL})),
            ("sys/auth/approle", json!({"type": "approle"})),
            ("auth/approle/role/app", json!({})),
            ("auth/approle/role/app/role-id", json!({"role_id": "app"})),
            ("database/config/rotated", rotated),
        ] {
            configure(root, path, body).await?;
        }
        for (name, connection) in STATIC_ROLES {
            let role = json!({"db_name": connection, "username": name, "rotation_period": "24h"});
            configure(root, &format!("database/static-roles/{name}"), role).await?;
        }
        Ok(())
    }

    async fn run_round(
        &mut self,
        clients: &mut [Client<'_>],
        injector: &mut Injector<'_>,
    ) -> anyhow::Result<()> {
        let history = clients[0].history;
        self.credentials.clear();
        for kind in KINDS.repeat(3) {
            let name = self.unique("credential");
            self.credentials.push(Credential::issue(&mut clients[0], kind, name).await?);
        }
        for object in 0..OBJECTS - 1 {
            self.change(&mut clients[0], "shared", object).await?;
        }

        let halves = Box::pin(injector.split(self.round, history)).await?;
        for step in 0..KINDS.len() {
            let first = self.random.below(2);
            for half in [first, 1 - first] {
                let nodes = Vec::from_iter(halves[half].iter().filter(|it| **it < clients.len()));
                let client = &mut clients[**self.random.pick(&nodes)];
                self.change(client, ["old", "promoted"][half], step % OBJECTS).await?;
                // Each half revokes a third of the credentials, and uses those of the other.
                self.credentials[half * KINDS.len() + step].revoke(client).await?;
                self.credentials[(1 - half) * KINDS.len() + step].renew(client).await?;
            }
        }
        // The database then has passwords and a user that only the old half knows.
        let [old, promoted] = [halves[0][0], halves[1][0]];
        for path in ["database/rotate-role/one", "database/rotate-root/rotated"] {
            Request::post(path, json!({})).ok(&mut clients[old], "rotate", json!({})).await?;
        }
        Request::get("database/creds/short").ok(&mut clients[old], "lease", json!({})).await?;

        Box::pin(injector.reunite(&halves, history)).await?;
        Box::pin(self.observe(&mut clients[promoted], halves[0].len())).await
    }

    /// Writes a secret, rotates a key and encrypts with it, leases a user and rotates a password.
    async fn change(
        &mut self,
        client: &mut Client<'_>,
        half: &str,
        object: usize,
    ) -> anyhow::Result<()> {
        let (path, value) = (self.secret(object), self.unique(half));
        let write = Request::post(&format!("kv/data/{path}"), json!({"data": {"value": value}}));
        write.ok(client, "write", json!({"path": path, "value": value, "half": half})).await?;

        // The first key lasts through all rounds. Encrypting creates a key that does not exist.
        let key = if object == 0 { "lasting".to_owned() } else { path };
        self.encrypt(client, &key).await?;
        let rotate = Request::post(&format!("transit/keys/{key}/rotate"), json!({}));
        rotate.ok(client, "rotate", json!({"key": key})).await?;
        self.encrypt(client, &key).await?;

        let lease = format!("database/creds/{}", self.random.pick(&["short", "long"]));
        Request::get(&lease).ok(client, "lease", json!({})).await?;
        let (role, _) = *self.random.pick(&STATIC_ROLES);
        let rotate = Request::post(&format!("database/rotate-role/{role}"), json!({}));
        rotate.ok(client, "rotate", json!({"role": role})).await.map(drop)
    }

    async fn encrypt(&mut self, client: &mut Client<'_>, key: &str) -> anyhow::Result<()> {
        let body = json!({"plaintext": BASE64.encode(self.unique("text").as_bytes())});
        let request = Request::post(&format!("transit/encrypt/{key}"), body.clone());
        let mut response = request.ok(client, "encrypt", body).await?;
        self.ciphertexts.push((key.to_owned(), response["data"]["ciphertext"].take()));
        Ok(())
    }

    fn secret(&self, object: usize) -> String {
        format!("round{}-{object}", self.round)
    }

    fn unique(&mut self, prefix: &str) -> String {
        self.serial += 1;
        format!("{prefix}-{}", self.serial)
    }
}

/// The secrets and keys of a round. Both halves create the last of each.
const OBJECTS: usize = 3;
/// Each role, which has the name of its user, and its connection.
const STATIC_ROLES: [(&str, &str); 3] = [("one", "test"), ("two", "test"), ("managed", "rotated")];
const USERS: &str = "CREATE USER one; CREATE USER two; CREATE USER managed; \
    CREATE USER manager SUPERUSER PASSWORD 'initial'";
