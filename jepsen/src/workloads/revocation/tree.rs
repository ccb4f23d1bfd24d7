//! One revocation must atomically invalidate a tree of 10,000 tokens at every node.

use std::time::{Duration, Instant};

use anyhow::ensure;
use futures::future::{try_join, try_join_all};
use serde_json::json;

use super::worker::{KEPT, USER_POLICY};
use crate::security::{Door, Request};
use crate::time;

/// Builds the tree through all nodes, and revokes its root while the tokens are in use. Returns the
/// number of tokens.
pub(super) async fn fell(doors: &[Door], root_token: &str) -> anyhow::Result<usize> {
    let root = doors[0].caller(root_token);
    let policies = json!({"policies": [USER_POLICY]});
    let made = root.post("auth/token/create", &policies).await?.done("the root of a tree")?;
    let top = made.text("/auth/client_token")?;
    let growing = doors.iter().cycle().take(BRANCHES).map(|door| grow(door, &top));
    let branches = try_join_all(growing).await?;

    // Each branch is used at another node than the one that created it.
    let others = doors.iter().cycle().skip(1);
    let asking = others.zip(&branches).map(|(door, branch)| ask(door, branch));
    let revoking = async {
        time::pause(REVOKED_AFTER).await;
        let revoked = root.post("auth/token/revoke", &json!({ "token": top })).await?;
        revoked.done("revoking a tree")?;
        anyhow::Ok(time::now())
    };
    let (seen, end) = try_join(try_join_all(asking), revoking).await?;
    let seen: Vec<Seen> = seen.into_iter().flatten().collect();
    let refused = seen.iter().filter(|seen| !seen.alive).map(|seen| seen.told);
    let gone = refused.fold(end, Instant::min);
    let late = seen.iter().filter(|seen| seen.alive && seen.asked > gone).count();
    ensure!(late == 0, "{late} tokens of a tree were used after others were revoked");
    ensure!(seen.iter().any(|seen| seen.alive), "no request before the revocation: invalid run");
    ensure!(
        seen.iter().any(|seen| seen.asked > end),
        "no request after the revocation: invalid run"
    );
    Ok(branches.iter().map(Vec::len).sum())
}

/// One use of a token.
struct Seen {
    alive: bool,
    asked: Instant,
    told: Instant,
}

/// Creates a branch below `top`, in which each token has up to four children.
async fn grow(door: &Door, top: &str) -> anyhow::Result<Vec<String>> {
    let (mut session, mut branch) = (door.session().await?, Vec::<String>::new());
    for number in 0..BRANCH_TOKENS {
        let token = if number == 0 { top } else { &branch[(number - 1) / 4] };
        let target = "/v1/auth/token/create";
        let request = Request { method: "POST", target, token, headers: &[], body: b"{}" };
        let made = session.ask(&request).await?.done("a token of a tree")?;
        branch.push(made.text("/auth/client_token")?);
    }
    Ok(branch)
}

async fn ask(door: &Door, branch: &[String]) -> anyhow::Result<Vec<Seen>> {
    let (mut session, mut seen) = (door.session().await?, Vec::new());
    for token in branch {
        let asked = time::now();
        let request = Request { method: "GET", target: KEPT, token, headers: &[], body: b"" };
        let reply = session.ask(&request).await?.is(&[200, 403], "a token of a tree")?;
        seen.push(Seen { alive: reply.status == 200, asked, told: time::now() });
    }
    Ok(seen)
}

const BRANCHES: usize = 50;
const BRANCH_TOKENS: usize = 200;
/// Leaves time for some uses before the revocation.
const REVOKED_AFTER: Duration = Duration::from_millis(200);
