//! A background load on the engines and auth methods that need no other server.
//!
//! Each acknowledged write is checked at once on another node, and at the end on all of them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::ensure;
use conclave_testkit::Response;
use serde_json::{Value, json};

use crate::http::NodeClient;
use crate::response::ResponseExt as _;
use crate::{task, time};

/// Runs until it is stopped.
pub(crate) struct EngineLoad {
    stop: Arc<AtomicBool>,
    task: tokio::task::JoinHandle<anyhow::Result<Vec<Check>>>,
}

/// A request, and what its response must contain because of an acknowledged write.
struct Check {
    /// An index into [`exercises`].
    exercise: usize,
    path: String,
    /// A `GET` has none.
    body: Value,
    pointer: String,
    expected: Value,
}

enum Exercise {
    /// Rotates a key and encrypts.
    Transit,
    /// Issues and revokes a certificate.
    Pki,
    /// Writes an object below a path, and reads one of its fields back.
    Object(&'static str, Value, &'static str),
}

impl EngineLoad {
    /// Enables the mounts and starts. `None` at feature level 0, which lacks them.
    pub(crate) async fn start(nodes: Vec<NodeClient>) -> anyhow::Result<Option<Self>> {
        let state = nodes[0].get("sys/storage/raft/autopilot/state").await?;
        if !state.json()["data"]["feature_level"].is_u64() {
            return Ok(None);
        }
        set_up(&nodes[0]).await?;
        let stop = Arc::new(AtomicBool::new(false));
        Ok(Some(Self { task: task::spawn(run(nodes, stop.clone())), stop }))
    }

    /// Stops, and checks every acknowledged write on each of `nodes`. Returns their number.
    pub(crate) async fn finish(self, nodes: &[NodeClient]) -> anyhow::Result<usize> {
        self.stop.store(true, Ordering::Relaxed);
        let checks = self.task.await??;
        for exercise in 0..exercises().len() {
            let count = checks.iter().filter(|check| check.exercise == exercise).count();
            ensure!(count >= 2, "exercise {exercise} succeeded {count} times: invalid run");
        }
        for (check, node) in checks.iter().flat_map(|check| nodes.iter().map(move |n| (check, n))) {
            let mut attempts = 0;
            while !check.passes(node).await? {
                attempts += 1;
                ensure!(attempts < ATTEMPTS_MAX, "{} is unavailable", check.path);
                time::sleep(RETRY_PAUSE).await;
            }
        }
        Ok(checks.len())
    }
}

async fn set_up(node: &NodeClient) -> anyhow::Result<()> {
    let engines = ["transit", "pki", "ssh", "totp", "aws", "kubernetes", "ldap", "webhook"];
    let methods = ["jwt", "kubernetes", "gcp", "azure", "ldap", "github"];
    let mounts = (engines.iter().map(|kind| (format!("sys/mounts/{kind}"), kind)))
        .chain(methods.iter().map(|kind| (format!("sys/auth/{kind}"), kind)))
        .map(|(path, kind)| (path, json!({"type": kind})));
    let objects = [
        ("transit/keys/load", json!({})),
        ("pki/root/generate/internal", json!({"common_name": "Root", "key_type": "ec"})),
        ("pki/roles/load", json!({"allow_any_name": true, "key_type": "ec", "ttl": "1h"})),
        ("ssh/config/ca", json!({"generate_signing_key": true, "key_type": "ssh-ed25519"})),
    ];
    for (path, body) in mounts.chain(objects.map(|(path, body)| (path.to_owned(), body))) {
        node.post(&path, &body).await?.check_ok(&path)?;
    }
    Ok(())
}

async fn run(nodes: Vec<NodeClient>, stop: Arc<AtomicBool>) -> anyhow::Result<Vec<Check>> {
    let (exercises, mut checks) = (exercises(), Vec::new());
    for step in (0..).take_while(|_| !stop.load(Ordering::Relaxed)) {
        // Each round begins at the next node, so that every node runs every exercise.
        let (round, index) = (step / exercises.len(), step % exercises.len());
        let node = |offset: usize| &nodes[(round + index + offset) % nodes.len()];
        if let Some(check) = exercises[index].run(node(0), index, round).await? {
            check.passes(node(1)).await?;
            checks.push(check);
        }
        time::sleep(PAUSE).await;
    }
    Ok(checks)
}

impl Exercise {
    /// `None` if the cluster was unavailable.
    async fn run(
        &self,
        node: &NodeClient,
        exercise: usize,
        round: usize,
    ) -> anyhow::Result<Option<Check>> {
        let check = |path: &str, body, field: &str, expected| {
            let (path, pointer) = (path.to_owned(), format!("/data/{field}"));
            Ok(Some(Check { exercise, path, body, pointer, expected }))
        };
        match self {
            Self::Transit => {
                send(node, "transit/keys/load/rotate", &json!({})).await?;
                let input = json!({"plaintext": "bG9hZA=="});
                let encrypted = send(node, "transit/encrypt/load", &input).await?;
                let Some(encrypted) = encrypted else { return Ok(None) };
                let body = json!({"ciphertext": encrypted.field("/data/ciphertext")?});
                check("transit/decrypt/load", body, "plaintext", input["plaintext"].clone())
            }
            Self::Pki => {
                let issued =
                    send(node, "pki/issue/load", &json!({"common_name": "a.test"})).await?;
                let Some(issued) = issued else { return Ok(None) };
                let serial = issued.string("/data/serial_number")?;
                let revoked = send(node, "pki/revoke", &json!({"serial_number": serial})).await?;
                let Some(revoked) = revoked else { return Ok(None) };
                let time = revoked.field("/data/revocation_time")?;
                check(&format!("pki/cert/{serial}"), Value::Null, "revocation_time", time)
            }
            Self::Object(parent, body, field) => {
                let path = format!("{parent}/load-{round}");
                let Some(_) = send(node, &path, body).await? else { return Ok(None) };
                check(&path, Value::Null, field, body[field].clone())
            }
        }
    }
}

impl Check {
    /// False if the cluster was unavailable. A wrong response is an error.
    async fn passes(&self, node: &NodeClient) -> anyhow::Result<bool> {
        let Some(response) = send(node, &self.path, &self.body).await? else { return Ok(false) };
        let found = response.field(&self.pointer)?;
        ensure!(found == self.expected, "{}: {found}, not {}", self.path, self.expected);
        Ok(true)
    }
}

/// `None` if the cluster was unavailable. Any other failure is an error.
async fn send(node: &NodeClient, path: &str, body: &Value) -> anyhow::Result<Option<Response>> {
    let response = node.call_json(if body.is_null() { "GET" } else { "POST" }, path, body).await;
    let response = response.ok().filter(|response| !matches!(response.status, 429 | 502..=504));
    response.map(|response| response.check_ok(path)).transpose()
}

fn exercises() -> Vec<Exercise> {
    use Exercise::{Object, Pki, Transit};
    let role = |parent, mut body: Value| {
        body["token_policies"] = json!(["shop"]);
        Object(parent, body, "token_policies")
    };
    let ssh = json!({"key_type": "ca", "allow_user_certificates": true, "allowed_users": "ada"});
    let totp = json!({"generate": true, "issuer": "Shop", "account_name": "ada", "qr_size": 0});
    let aws = json!({"credential_type": "assumed_role", "role_arns": ["arn:aws:iam::123456789012:role/a"]});
    let kubernetes =
        json!({"allowed_kubernetes_namespaces": "shop", "service_account_name": "app"});
    let ldif = "dn: cn={{.Username}},dc=example\nchangetype: delete";
    let pods =
        json!({"bound_service_account_names": "app", "bound_service_account_namespaces": "shop"});
    vec![
        Transit,
        Pki,
        Object("sys/namespaces", json!({"custom_metadata": {"team": "shop"}}), "custom_metadata"),
        Object("identity/entity/name", json!({"policies": ["shop"]}), "policies"),
        Object("identity/group/name", json!({"policies": ["shop"]}), "policies"),
        Object("ssh/roles", ssh, "allowed_users"),
        Object("totp/keys", totp, "account_name"),
        Object("aws/roles", aws, "role_arns"),
        Object("kubernetes/roles", kubernetes, "service_account_name"),
        Object("ldap/role", json!({"creation_ldif": ldif, "deletion_ldif": ldif}), "deletion_ldif"),
        Object("webhook/roles", json!({"parameters": {"role": "reader"}}), "parameters"),
        role(
            "auth/jwt/role",
            json!({"role_type": "jwt", "user_claim": "sub", "bound_audiences": "a"}),
        ),
        role("auth/kubernetes/role", pods),
        role("auth/gcp/role", json!({"type": "gce", "bound_projects": "shop"})),
        role("auth/azure/role", json!({"bound_subscription_ids": "shop"})),
        Object("auth/ldap/groups", json!({"policies": ["shop"]}), "policies"),
        Object("auth/github/map/teams", json!({"value": "shop"}), "value"),
    ]
}

const PAUSE: Duration = Duration::from_millis(30);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
const ATTEMPTS_MAX: usize = 100;
