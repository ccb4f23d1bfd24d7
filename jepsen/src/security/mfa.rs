//! Login MFA with TOTP codes.

use std::time::Duration;

use anyhow::{Context, ensure};
use futures::future::{join_all, try_join_all};
use ring::hmac;
use serde_json::json;

use super::{Cell, Door, Reply};
use crate::time;

/// Long enough that a code stays valid throughout a check.
const PERIOD_S: u64 = 300;

/// Concurrent logins with one code.
const AT_ONCE: usize = 24;

const RESTART_MAX: Duration = Duration::from_secs(60);

/// A userpass mount and a TOTP method.
struct Guarded<'a> {
    cell: &'a Cell,
    mount: String,
    method: String,
}

/// A user with a TOTP key.
struct User {
    name: &'static str,
    entity_id: String,
    key: String,
}

impl<'a> Guarded<'a> {
    /// MFA is not required until [`enforce`](Self::enforce).
    async fn new(cell: &'a Cell) -> anyhow::Result<Self> {
        Self::at(cell, cell.userpass().await?).await
    }

    /// Like [`new`](Self::new), for an existing mount.
    async fn at(cell: &'a Cell, mount: String) -> anyhow::Result<Self> {
        let method = json!({"issuer": "rows", "period": PERIOD_S, "qr_size": 0});
        let made = cell.arrange("identity/mfa/method/totp", &method).await?;
        Ok(Self { cell, mount, method: made.text("/data/method_id")? })
    }

    /// Requires a code for every login at the mount.
    async fn close(&self) -> anyhow::Result<()> {
        let mounts = self.cell.root().get("sys/auth").await?;
        let accessor = mounts.text(&format!("/data/{}~1/accessor", self.mount))?;
        let rule = json!({"mfa_method_ids": [self.method], "auth_method_accessors": [accessor]});
        let path = format!("identity/mfa/login-enforcement/{}", self.cell.named("rule"));
        self.cell.arrange(&path, &rule).await?;
        Ok(())
    }

    /// Creates a user, logs in to create the entity, and generates its TOTP key.
    async fn user(&self, name: &'static str) -> anyhow::Result<User> {
        self.cell.user(&self.mount, name, json!({"password": "right"})).await?;
        let first = self.log_in(&self.cell.node, name).await?.is(&[200], "a first login")?;
        let entity_id = first.text("/auth/entity_id")?;
        let body = json!({"method_id": self.method, "entity_id": entity_id});
        let made = self.cell.arrange("identity/mfa/method/totp/admin-generate", &body).await?;
        let url = made.text("/data/url")?;
        let key = url.rsplit_once("secret=").context("an address has a key")?.1.to_owned();
        Ok(User { name, entity_id, key })
    }

    async fn log_in(&self, door: &Door, name: &str) -> anyhow::Result<Reply> {
        self.cell.log_in(door, &self.mount, name, &json!({"password": "right"})).await
    }

    /// Sends the password, and returns the MFA request ID.
    async fn begin(&self, door: &Door, name: &str) -> anyhow::Result<String> {
        let asked = self.log_in(door, name).await?.is(&[200], "a right password")?;
        demand_in(&asked, door, name)
    }

    /// Sends the code.
    async fn go_on(&self, door: &Door, id: &str, code: &str) -> anyhow::Result<Reply> {
        let body = json!({"mfa_request_id": id, "mfa_payload": {&self.method: [code]}});
        door.nobody().post("sys/mfa/validate", &body).await
    }

    /// Sends the password and then the code.
    async fn log_in_with(&self, door: &Door, name: &str, code: &str) -> anyhow::Result<Reply> {
        let id = self.begin(door, name).await?;
        self.go_on(door, &id, code).await
    }
}

/// Returns the MFA request ID of a login response, which must not contain a token.
fn demand_in(answer: &Reply, door: &Door, name: &str) -> anyhow::Result<String> {
    let token = answer.text("/auth/client_token")?;
    ensure!(token.is_empty(), "{name} has a token without a code at node {}", door.node.id);
    answer.text("/auth/mfa_requirement/mfa_request_id")
}

/// No variant of a username logs in without the entity's second factor.
pub(super) async fn every_spelling_needs_the_code(
    cell: &Cell,
    mount: String,
    spellings: &[&str],
) -> anyhow::Result<()> {
    let guarded = Guarded::at(cell, mount).await?;
    let alice = guarded.user("alice").await?;
    let rule =
        json!({"mfa_method_ids": [guarded.method], "identity_entity_ids": [alice.entity_id]});
    let path = format!("identity/mfa/login-enforcement/{}", cell.named("rule"));
    cell.arrange(&path, &rule).await?;
    for (number, spelling) in spellings.iter().enumerate() {
        let tried = guarded.log_in(cell.turn(number), spelling).await?;
        let tried = tried.is(&[200, 400, 403], &format!("a login as {spelling}"))?;
        if tried.status == 200 {
            let token = tried.text("/auth/client_token")?;
            ensure!(token.is_empty(), "{spelling} has a token without a code");
        }
    }
    Ok(())
}

/// CVE-2025-6014: used codes were stored verbatim, so adding white space allowed a replay.
pub(super) async fn row_025_no_spelling_of_a_used_code_counts(cell: &Cell) -> anyhow::Result<()> {
    let guarded = Guarded::new(cell).await?;
    let (anna, bob) = (guarded.user("anna").await?, guarded.user("bob").await?);
    guarded.close().await?;
    for (user, spellings) in [(&anna, ["C", " C", "C ", "C\n"]), (&bob, ["0C", "C", "\tC", "C\0"])]
    {
        let code = user.code();
        guarded.log_in_with(&cell.node, user.name, &code).await?.is(&[200], "a right code")?;
        for (number, spelling) in spellings.into_iter().enumerate() {
            let again = spelling.replace('C', &code);
            let tried = guarded.log_in_with(cell.turn(number), user.name, &again).await?;
            tried.is(&[403], &format!("a used code as {spelling:?}"))?;
        }
        cell.are_in_no_log([&user.key])?;
    }
    Ok(())
}

/// CVE-2025-6015: the limit on wrong codes was per variant and expired early, and a used code had
/// its own error.
pub(super) async fn row_026_wrong_codes_share_one_count_at_all_nodes(
    cell: &Cell,
) -> anyhow::Result<()> {
    let guarded = Guarded::new(cell).await?;
    let anna = guarded.user("anna").await?;
    guarded.close().await?;
    let used = anna.code();
    guarded.log_in_with(&cell.node, "anna", &used).await?.is(&[200], "a right code")?;
    let mut errors = Vec::new();
    for (number, name) in ["anna", "ANNA", "Anna", "anna", "aNNA", "anna"].into_iter().enumerate() {
        let code = if number == 0 { used.as_str() } else { "00000" };
        let tried = guarded.log_in_with(cell.turn(number), name, code).await?;
        errors.push(tried.is(&[403], "a wrong code")?.at("/errors")?);
    }
    let next = anna.code_after(1);
    for door in &cell.nodes {
        let tried = guarded.log_in_with(door, "anna", &next).await?;
        errors.push(tried.is(&[403], "a right code after too many wrong ones")?.at("/errors")?);
    }
    errors.dedup();
    ensure!(errors.len() == 1, "responses distinguish wrong codes: {errors:?}");
    Ok(())
}

/// CVE-2022-30689: a restarted node or a lagging standby did not enforce MFA.
pub(super) async fn row_027_every_node_demands_the_code_at_once(cell: &Cell) -> anyhow::Result<()> {
    let guarded = Guarded::new(cell).await?;
    guarded.user("anna").await?;
    guarded.close().await?;
    let tries = join_all(cell.nodes.iter().map(|door| guarded.begin(door, "anna"))).await;
    tries.into_iter().try_for_each(|begun| begun.map(|_| ()))
}

/// Checks that the first successful login at each node requires MFA, after `restart` has restarted
/// all nodes.
pub(crate) async fn the_code_is_demanded_after(
    cell: &Cell,
    restart: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<()> {
    let guarded = Guarded::new(cell).await?;
    let anna = guarded.user("anna").await?;
    guarded.close().await?;
    restart.await?;
    let first = async |door: &Door| {
        let mut answer = None;
        time::until(RESTART_MAX, "a login after a restart", async || {
            answer = guarded.log_in(door, "anna").await.ok().filter(|reply| reply.status == 200);
            answer.is_some()
        })
        .await?;
        demand_in(&answer.context("a response")?, door, "anna")
    };
    let ids = try_join_all(cell.nodes.iter().map(first)).await?;
    guarded.go_on(&cell.node, &ids[0], &anna.code()).await?.is(&[200], "a right code").map(drop)
}

/// Concurrent logins with one code at all nodes yield exactly one token.
pub(super) async fn one_code_yields_one_token(cell: &Cell) -> anyhow::Result<()> {
    let guarded = Guarded::new(cell).await?;
    let anna = guarded.user("anna").await?;
    guarded.close().await?;
    let code = anna.code();
    let tries = (0..AT_ONCE).map(|at| guarded.log_in_with(cell.turn(at), "anna", &code));
    let replies = join_all(tries).await.into_iter().collect::<anyhow::Result<Vec<_>>>()?;
    let (granted, others): (Vec<_>, Vec<_>) =
        replies.into_iter().partition(|reply| reply.status == 200);
    ensure!(granted.len() == 1, "{} tokens for one code", granted.len());
    others.into_iter().try_for_each(|reply| reply.is(&[403], "a code's second use").map(|_| ()))
}

impl User {
    fn code(&self) -> String {
        self.code_after(0)
    }

    /// The TOTP code `periods` from now (RFC 6238).
    fn code_after(&self, periods: u64) -> String {
        let step = time::wall_s() / PERIOD_S + periods;
        let key = data_encoding::BASE32_NOPAD.decode(self.key.as_bytes()).expect("a base32 key");
        let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, &key);
        let hash = hmac::sign(&key, &step.to_be_bytes());
        let hash = hash.as_ref();
        let at = usize::from(hash[19] & 15);
        let bits = hash[at..at + 4].iter().fold(0, |bits: u32, byte| bits << 8 | u32::from(*byte));
        format!("{:06}", (bits & 0x7fff_ffff) % 1_000_000)
    }
}
