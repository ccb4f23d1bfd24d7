//! A single-use credential works exactly once, although many clients race for it at all nodes while
//! the leader is killed.

use std::time::Duration;

use anyhow::ensure;
use conclave_sdk::Client;
use futures::future::{join, join_all};
use serde_json::{Value, json};

use super::Effort;
use crate::cluster::Cluster;
use crate::report::{Report, Row};
use crate::security::Door;
use crate::seed::Seed;
use crate::time;

/// Each round issues one credential, of which exactly one use must succeed. If no use succeeded but
/// a response was lost in the kill, the round is repeated with a new credential.
pub(crate) async fn run(effort: Effort) -> anyhow::Result<Report> {
    let rounds = effort.count_or(Kind::ALL.len() as u64, ROUNDS_CI, ROUNDS_ALL);
    let mut cluster = Cluster::start(&["--nodes", "3", "--seal", "static"]).await?;
    let client = cluster.client().await?;
    let doors = Door::all(&cluster)?;
    let root_token = cluster.ready.root_token.clone();
    prepare(&doors[0], &root_token).await?;
    let (mut seed, mut all) = (Seed::new(effort.seed, 1), Tally::default());
    let (mut things, mut secret_ids) = (0, 0);
    for round in 0..rounds {
        let kind = Kind::ALL[usize::try_from(round)? % Kind::ALL.len()];
        for attempt in 1.. {
            let thing = kind.make(&doors[0], &root_token).await?;
            things += 1;
            secret_ids += usize::from(matches!(kind, Kind::SecretId));
            let delay = Duration::from_millis(seed.next() % KILL_DELAY_MS_MAX * attempt);
            let tally = tries_over_a_kill(&mut cluster, &client, &thing, delay).await?;
            all.add(&tally);
            if tally.granted == 1 {
                break;
            }
            ensure!(
                tally.granted == 0 && tally.unanswered > 0 && attempt < ATTEMPTS_MAX,
                "round {round}, attempt {attempt}, after {delay:?}: {kind:?} was granted {} times",
                tally.granted
            );
        }
    }
    // Each login leaves a token, even if its response was lost.
    let listed = doors[0].caller(&root_token).list("sys/leases/lookup/auth/approle/login").await?;
    let tokens = listed.done("the tokens of logins")?.texts("/data/keys")?.len();
    ensure!(tokens == secret_ids, "{secret_ids} secret ids have yielded {tokens} tokens");
    ensure!(all.unanswered > 0 || !time::has_thresholds(), "no kill was in time: invalid run");
    cluster.stop().await?;
    let Tally { granted, refused, unanswered } = all;
    let figures = format!(
        "{things} single-use secret IDs, tokens and wrapped responses, {AT_ONCE} attempts each \
         across a leader kill: {granted} granted, {refused} refused, {unanswered} without \
         response, none granted twice"
    );
    Ok(Report::from(figures).with_row("concurrent single use, leader killed", Row::healed(rounds)))
}

/// Races for a credential and kills the leader after `delay`. Then keeps using the credential until
/// every node responds.
async fn tries_over_a_kill(
    cluster: &mut Cluster,
    client: &Client,
    thing: &Thing,
    delay: Duration,
) -> anyhow::Result<Tally> {
    let (doors, leader) = (Door::all(cluster)?, cluster.leader(client).await?);
    let kill = async {
        time::pause(delay).await;
        cluster.kill(leader).await
    };
    let (mut tally, killed) = join(thing.tries(&doors, AT_ONCE), kill).await;
    killed?;
    cluster.restart(leader)?;
    cluster.wait_caught_up(client, leader, cluster.committed(client).await).await?;
    time::until(HEALED_MAX, "a response from every node", async || {
        let late = thing.tries(&doors, doors.len()).await;
        tally.add(&late);
        late.unanswered == 0
    })
    .await?;
    Ok(tally)
}

/// Creates the AppRole role that [`Kind::SecretId`] needs.
pub(super) async fn prepare(door: &Door, root_token: &str) -> anyhow::Result<()> {
    let root = door.caller(root_token);
    for (path, body) in [
        ("sys/auth/approle", json!({"type": "approle"})),
        ("auth/approle/role/once", json!({"role_id": ROLE_ID, "secret_id_num_uses": 1})),
    ] {
        root.post(path, &body).await?.done(path)?;
    }
    Ok(())
}

/// A kind of single-use credential.
#[derive(Debug, Clone, Copy)]
pub(super) enum Kind {
    SecretId,
    Token,
    WrappedAnswer,
}

/// A single-use credential, as the request that uses it.
pub(super) struct Thing {
    method: &'static str,
    path: &'static str,
    token: String,
    body: Value,
}

impl Kind {
    pub(super) const ALL: [Self; 3] = [Self::SecretId, Self::Token, Self::WrappedAnswer];

    pub(super) async fn make(self, door: &Door, root_token: &str) -> anyhow::Result<Thing> {
        let root = door.caller(root_token);
        match self {
            Self::SecretId => {
                let made = root.post("auth/approle/role/once/secret-id", &json!({})).await?;
                let secret_id = made.done("a secret id")?.text("/data/secret_id")?;
                let body = json!({"role_id": ROLE_ID, "secret_id": secret_id});
                Ok(Thing { method: "POST", path: "auth/approle/login", token: String::new(), body })
            }
            Self::Token => {
                let body = json!({"policies": ["default"], "num_uses": 1});
                let made = root.post("auth/token/create", &body).await?.done("a token")?;
                let token = made.text("/auth/client_token")?;
                Ok(Thing { method: "GET", path: "auth/token/lookup-self", token, body: json!({}) })
            }
            Self::WrappedAnswer => {
                let ttl = [("X-Vault-Wrap-TTL", "10m")];
                let made = root.call("POST", "sys/wrapping/wrap", &ttl, b"{\"a\":\"b\"}").await?;
                let token = made.done("a wrapped response")?.text("/wrap_info/token")?;
                Ok(Thing { method: "POST", path: "sys/wrapping/unwrap", token, body: json!({}) })
            }
        }
    }
}

impl Thing {
    /// Sends the request `count` times concurrently, spread over `nodes`.
    pub(super) async fn tries(&self, doors: &[Door], count: usize) -> Tally {
        let one = |number: usize| async move {
            let caller = doors[number % doors.len()].caller(&self.token);
            let body = if self.method == "GET" { String::new() } else { self.body.to_string() };
            let call = caller.call(self.method, self.path, &[], body.as_bytes());
            time::within(TRY_MAX, self.path, call).await.and_then(|reply| reply)
        };
        let mut tally = Tally::default();
        for reply in join_all((0..count).map(one)).await {
            match reply.map(|reply| reply.status) {
                Ok(200) => tally.granted += 1,
                Ok(400 | 403) => tally.refused += 1,
                _ => tally.unanswered += 1,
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
    unanswered: usize,
}

impl Tally {
    fn add(&mut self, more: &Self) {
        self.granted += more.granted;
        self.refused += more.refused;
        self.unanswered += more.unanswered;
    }
}

const ROLE_ID: &str = "once";
const ROUNDS_CI: u64 = 6;
const ROUNDS_ALL: u64 = 200;
/// Attempts in one round. Later attempts tend to kill later.
const ATTEMPTS_MAX: u64 = 12;
const AT_ONCE: usize = 64;
const KILL_DELAY_MS_MAX: u64 = 100;
const TRY_MAX: Duration = Duration::from_secs(20);
const HEALED_MAX: Duration = Duration::from_secs(60);
