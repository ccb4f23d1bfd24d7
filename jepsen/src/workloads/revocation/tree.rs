//! One revocation must atomically invalidate a tree of 10,000 tokens at every node.

use std::time::{Duration, Instant};

use anyhow::ensure;
use futures::future::{try_join, try_join_all};
use serde_json::json;

use super::worker::{SECRET, USER_POLICY};
use crate::http::{NodeClient, Request};
use crate::response::ResponseExt;
use crate::time;

/// Builds the tree through all nodes, and revokes its root while the tokens are in use. Returns the
/// number of tokens.
pub(super) async fn build_and_revoke(nodes: &[NodeClient]) -> anyhow::Result<usize> {
    let root = &nodes[0];
    let policies = json!({"policies": [USER_POLICY]});
    let created =
        root.post("auth/token/create", &policies).await?.check_ok("the root of a tree")?;
    let top = created.string("/auth/client_token")?;
    let building = nodes.iter().cycle().take(BRANCHES).map(|node| build_branch(node, &top));
    let branches = try_join_all(building).await?;

    // Each branch is used at another node than the one that created it.
    let others = nodes.iter().cycle().skip(1);
    let using = others.zip(&branches).map(|(node, branch)| use_all(node, branch));
    let revoking = async {
        time::sleep(REVOKED_AFTER).await;
        let revoked = root.post("auth/token/revoke", &json!({ "token": top })).await?;
        revoked.check_ok("revoking a tree")?;
        anyhow::Ok(time::now())
    };
    let (uses, end) = try_join(try_join_all(using), revoking).await?;
    let uses: Vec<Use> = uses.into_iter().flatten().collect();
    let denied = uses.iter().filter(|one| !one.valid).map(|one| one.received);
    let revoked_at = denied.fold(end, Instant::min);
    let late = uses.iter().filter(|one| one.valid && one.sent > revoked_at).count();
    ensure!(late == 0, "{late} tokens of a tree were used after others were revoked");
    ensure!(uses.iter().any(|one| one.valid), "no request before the revocation: invalid run");
    ensure!(uses.iter().any(|one| one.sent > end), "no request after the revocation: invalid run");
    Ok(branches.iter().map(Vec::len).sum())
}

/// One use of a token.
struct Use {
    valid: bool,
    sent: Instant,
    received: Instant,
}

/// Creates a branch below `top`, in which each token has up to four children.
async fn build_branch(node: &NodeClient, top: &str) -> anyhow::Result<Vec<String>> {
    let (mut session, mut branch) = (node.session().await?, Vec::<String>::new());
    for number in 0..BRANCH_TOKENS {
        let token = if number == 0 { top } else { &branch[(number - 1) / 4] };
        let request = Request::post("/v1/auth/token/create", token, b"{}");
        let created = session.send(&request).await?.check_ok("a token of a tree")?;
        branch.push(created.string("/auth/client_token")?);
    }
    Ok(branch)
}

async fn use_all(node: &NodeClient, branch: &[String]) -> anyhow::Result<Vec<Use>> {
    let (mut session, mut uses) = (node.session().await?, Vec::new());
    for token in branch {
        let sent = time::now();
        let request = Request::get(SECRET, token);
        let response = session.send(&request).await?.check(&[200, 403], "a token of a tree")?;
        uses.push(Use { valid: response.status == 200, sent, received: time::now() });
    }
    Ok(uses)
}

const BRANCHES: usize = 50;
const BRANCH_TOKENS: usize = 200;
/// Leaves time for some uses before the revocation.
const REVOKED_AFTER: Duration = Duration::from_millis(200);
