//! A single-use credential works exactly once, although many clients race for it at all nodes while
//! the leader is killed.

use std::time::Duration;

use anyhow::ensure;
use conclave_sdk::Client;
use futures::future::{join, join_all};
use serde_json::{Value, json};

use super::Effort;
use crate::cluster::Cluster;
use crate::http::NodeClient;
use crate::report::{FaultCounts, Report};
use crate::response::ResponseExt;
use crate::seed::Seed;
use crate::time;

/// Each round issues one credential, of which exactly one use must succeed. If no use succeeded but
/// a response was lost in the kill, the round is repeated with a new credential.
pub(crate) async fn run(effort: Effort) -> anyhow::Result<Report> {
    let rounds = effort.count_or(Kind::ALL.len() as u64, ROUNDS_CI, ROUNDS_ALL);
    let mut cluster = Cluster::start(&["--nodes", "3", "--seal", "static"]).await?;
    let client = cluster.client().await?;
    let nodes = cluster.http_all()?;
    prepare(&nodes[0]).await?;
    let (mut seed, mut all) = (Seed::new(effort.seed, 1), Tally::default());
    let (mut issued, mut secret_ids) = (0, 0);
    let mut round = 0;
    // A kill can miss every request, so extra rounds follow until one has interrupted a request.
    while round < rounds || (all.unknown == 0 && round < rounds + EXTRA_ROUNDS_MAX) {
        let kind = Kind::ALL[usize::try_from(round)? % Kind::ALL.len()];
        for attempt in 1.. {
            let credential = kind.issue(&nodes[0]).await?;
            issued += 1;
            secret_ids += usize::from(matches!(kind, Kind::SecretId));
            let delay = Duration::from_millis(seed.next() % KILL_DELAY_MS_MAX * attempt);
            let tally = race_during_kill(&mut cluster, &client, &credential, delay).await?;
            all.add(&tally);
            if tally.granted == 1 {
                break;
            }
            ensure!(
                tally.granted == 0 && tally.unknown > 0 && attempt < ATTEMPTS_MAX,
                "round {round}, attempt {attempt}, after {delay:?}: {kind:?} was granted {} times",
                tally.granted
            );
        }
        round += 1;
    }
    // Each login leaves a token, even if its response was lost.
    let listed = nodes[0].list("sys/leases/lookup/auth/approle/login").await?;
    let tokens = listed.check_ok("the tokens of logins")?.strings("/data/keys")?.len();
    ensure!(tokens == secret_ids, "{secret_ids} secret IDs yielded {tokens} tokens");
    ensure!(all.unknown > 0, "no kill interrupted a request: invalid run");
    cluster.stop().await?;
    let Tally { granted, refused, unknown } = all;
    let summary = format!(
        "{issued} single-use secret IDs, tokens and wrapped responses, {CONCURRENCY} attempts each \
         across a leader kill: {granted} granted, {refused} refused, {unknown} without \
         response, none granted twice"
    );
    Ok(Report::from(summary)
        .with_fault("concurrent single use, leader killed", FaultCounts::healed(round)))
}

/// Races for a credential and kills the leader after `delay`. Then keeps using the credential until
/// every node responds.
async fn race_during_kill(
    cluster: &mut Cluster,
    client: &Client,
    credential: &Credential,
    delay: Duration,
) -> anyhow::Result<Tally> {
    let (nodes, leader) = (cluster.http_all()?, cluster.leader(client).await?);
    let kill = async {
        time::sleep(delay).await;
        cluster.kill(leader).await
    };
    let (mut tally, killed) = join(credential.attempt(&nodes, CONCURRENCY), kill).await;
    killed?;
    cluster.restart(leader)?;
    cluster.catch_up(client, leader).await?;
    time::wait_until(RECOVERY_MAX, "a response from every node", async || {
        let late = credential.attempt(&nodes, nodes.len()).await;
        tally.add(&late);
        late.unknown == 0
    })
    .await?;
    Ok(tally)
}

/// Creates the AppRole role that [`Kind::SecretId`] needs.
pub(super) async fn prepare(root: &NodeClient) -> anyhow::Result<()> {
    for (path, body) in [
        ("sys/auth/approle", json!({"type": "approle"})),
        ("auth/approle/role/once", json!({"role_id": ROLE_ID, "secret_id_num_uses": 1})),
    ] {
        root.post(path, &body).await?.check_ok(path)?;
    }
    Ok(())
}

/// A kind of single-use credential.
#[derive(Debug, Clone, Copy)]
pub(super) enum Kind {
    SecretId,
    Token,
    WrappedResponse,
}

/// A single-use credential, as the request that uses it.
pub(super) struct Credential {
    method: &'static str,
    path: &'static str,
    token: String,
    body: Value,
}

impl Kind {
    pub(super) const ALL: [Self; 3] = [Self::SecretId, Self::Token, Self::WrappedResponse];

    pub(super) async fn issue(self, root: &NodeClient) -> anyhow::Result<Credential> {
        match self {
            Self::SecretId => {
                let created = root.post("auth/approle/role/once/secret-id", &json!({})).await?;
                let secret_id = created.check_ok("a secret id")?.string("/data/secret_id")?;
                let body = json!({"role_id": ROLE_ID, "secret_id": secret_id});
                Ok(Credential {
                    method: "POST",
                    path: "auth/approle/login",
                    token: String::new(),
                    body,
                })
            }
            Self::Token => {
                let body = json!({"policies": ["default"], "num_uses": 1});
                let created = root.post("auth/token/create", &body).await?.check_ok("a token")?;
                let token = created.string("/auth/client_token")?;
                Ok(Credential {
                    method: "GET",
                    path: "auth/token/lookup-self",
                    token,
                    body: Value::Null,
                })
            }
            Self::WrappedResponse => {
                let ttl = [("X-Vault-Wrap-TTL", "10m")];
                let created =
                    root.call("POST", "sys/wrapping/wrap", &ttl, b"{\"a\":\"b\"}").await?;
                let token = created.check_ok("a wrapped response")?.string("/wrap_info/token")?;
                Ok(Credential {
                    method: "POST",
                    path: "sys/wrapping/unwrap",
                    token,
                    body: json!({}),
                })
            }
        }
    }
}

impl Credential {
    /// Sends the request `count` times concurrently, spread over `nodes`.
    pub(super) async fn attempt(&self, nodes: &[NodeClient], count: usize) -> Tally {
        let one = |number: usize| async move {
            let caller = nodes[number % nodes.len()].with_token(&self.token);
            let call = caller.call_json(self.method, self.path, &self.body);
            time::timeout(REQUEST_MAX, self.path, call).await.flatten()
        };
        let mut tally = Tally::default();
        for response in join_all((0..count).map(one)).await {
            match response.map(|response| response.status) {
                Ok(200) => tally.granted += 1,
                Ok(400 | 403) => tally.refused += 1,
                _ => tally.unknown += 1,
            }
        }
        tally
    }
}

/// The outcomes of attempts to use a credential.
#[derive(Default)]
pub(super) struct Tally {
    pub(super) granted: usize,
    pub(super) refused: usize,
    /// Connection failures, timeouts and statuses that leave the outcome unknown.
    unknown: usize,
}

impl Tally {
    fn add(&mut self, more: &Self) {
        self.granted += more.granted;
        self.refused += more.refused;
        self.unknown += more.unknown;
    }
}

const ROLE_ID: &str = "once";
const ROUNDS_CI: u64 = 6;
const ROUNDS_ALL: u64 = 200;
const EXTRA_ROUNDS_MAX: u64 = 20;
/// Attempts in one round. Later attempts tend to kill later.
const ATTEMPTS_MAX: u64 = 12;
const CONCURRENCY: usize = 64;
const KILL_DELAY_MS_MAX: u64 = 100;
const REQUEST_MAX: Duration = Duration::from_secs(20);
const RECOVERY_MAX: Duration = Duration::from_secs(60);
