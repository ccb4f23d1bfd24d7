//! Token policies, expiry, CIDR bindings and lineage.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use anyhow::ensure;
use serde_json::{Value, json};

use super::{TestCase, approle};
use crate::cluster::LEASE_ENGINE;
use crate::http::{NodeClient, Request};
use crate::response::{ResponseExt, WrongStatus};
use crate::time;

/// CVE-2025-5999: the check for `root` ran before policy names were trimmed and lowercased.
pub(super) async fn no_variant_of_root_grants_root(case: &TestCase) -> anyhow::Result<()> {
    let mount = case.userpass().await?;
    let rules = "path \"auth/token/*\" { capabilities = [\"create\", \"update\", \"sudo\"] }";
    let sudo = case.with_policy("sudo", rules).await?;
    let variants = [
        "root",
        " root",
        "root ",
        "ROOT",
        "Root",
        "\troot",
        "root\n",
        "\u{a0}root",
        "root\u{a0}",
        "root\0",
        "\u{ff52}\u{ff4f}\u{ff4f}\u{ff54}",
        "r\u{200b}oot",
        "root,",
        ",root",
        "x,root",
        "\u{feff}root",
        "root\u{3000}",
    ];
    for (number, variant) in variants.into_iter().enumerate() {
        for policies in [json!(variant), json!([variant]), json!(["x", variant])] {
            let what = format!("the policies {policies}");
            for path in ["auth/token/create", "auth/token/create-orphan"] {
                let created = sudo.post(path, &json!({ "policies": policies })).await?;
                check_not_root(case, created.status, &created.string("/auth/client_token"), &what)
                    .await?;
            }
            let role = case.named(&format!("role{number}"));
            let body = json!({"allowed_policies": policies, "allowed_policies_glob": "*"});
            let role_created = case.root().post(&format!("auth/token/roles/{role}"), &body).await?;
            if role_created.status == 204 {
                for body in [json!({}), json!({ "policies": policies })] {
                    let created = sudo.post(&format!("auth/token/create/{role}"), &body).await?;
                    let token = created.string("/auth/client_token");
                    check_not_root(case, created.status, &token, &format!("a role with {what}"))
                        .await?;
                }
            }
        }
    }
    let variants = [" root", "ROOT", "\u{a0}root", "x, root", "root\0"];
    for variant in variants {
        let body = json!({"password": "right", "token_policies": variant, "policies": variant});
        let created = case.root().post(&format!("auth/{mount}/users/u"), &body).await?;
        created.check(&[204, 400, 429], "a user")?;
        let in_list = json!({"policies": [variant]});
        case.root().post(&format!("auth/{mount}/users/u/policies"), &in_list).await?;
        let login = case.log_in(&case.node, &mount, "u", &json!({"password": "right"})).await?;
        let token = login.string("/auth/client_token");
        check_not_root(case, login.status, &token, &format!("a user with {variant:?}")).await?;
    }
    approle::check_no_root_token(case, &variants).await
}

/// Checks that the request was refused, or that its token has no root privileges.
async fn check_not_root(
    case: &TestCase,
    status: u16,
    token: &anyhow::Result<String>,
    what: &str,
) -> anyhow::Result<()> {
    ensure!(status == 200 || (400..500).contains(&status), "{what}: {status}");
    let Ok(token) = token else { return Ok(()) };
    let caller = case.node.with_token(token);
    let lookup = caller.get("auth/token/lookup-self").await?;
    if let Ok(policies) = lookup.strings("/data/policies") {
        ensure!(!policies.iter().any(|name| name.trim() == "root"), "{what} gave {policies:?}");
    }
    caller.get("sys/mounts").await?.check(&[403], &format!("a root-only read with {what}"))?;
    Ok(())
}

/// CVE-2020-25816: the leases of a batch token outlived it.
pub(super) async fn batch_token_and_its_leases_expire_on_time(
    case: &TestCase,
) -> anyhow::Result<()> {
    let mount = case.named("dynamic");
    case.set_up(&format!("sys/mounts/{mount}"), &json!({"type": LEASE_ENGINE})).await?;
    let rule = format!("path \"{mount}/*\" {{ capabilities = [\"read\"] }}");
    let policies = ["default".to_owned(), case.policy("leases", &rule).await?];
    // A loaded machine may need longer than the TTL to get here, and then gets a longer one.
    let mut ttl_s = 3;
    let is_denial = |error: &anyhow::Error| {
        error.downcast_ref::<WrongStatus>().is_some_and(|wrong| matches!(wrong.status, 400 | 403))
    };
    let (batch, lease_id, end) = loop {
        let (start, ttl) = (time::now(), Duration::from_secs(ttl_s));
        let batch =
            case.token(json!({"type": "batch", "ttl": ttl_s, "policies": policies})).await?;
        let end = time::now() + ttl + Duration::from_millis(SLACK_MS);
        match lease_while_valid(case, &batch, &mount, ttl_s).await {
            Err(error) if start.elapsed() >= ttl && is_denial(&error) => ttl_s *= 2,
            lease_id => break (batch, lease_id?, end),
        }
    };
    time::sleep(end.saturating_duration_since(time::now())).await;
    case.check_rejected(&batch.token, "an expired batch token").await?;
    let lease = json!({"lease_id": lease_id});
    for node in &case.nodes {
        let lookup = case.root().at(node).post("sys/leases/lookup", &lease).await?;
        lookup.check(&[400], "the token's lease, after expiry")?;
    }
    Ok(())
}

/// Takes a lease, checks the token's TTL at every node, and returns the lease's ID.
async fn lease_while_valid(
    case: &TestCase,
    batch: &NodeClient,
    mount: &str,
    ttl_s: u64,
) -> anyhow::Result<String> {
    let lease = batch.get(&format!("{mount}/for/600")).await?.check_ok("a lease")?;
    for node in &case.nodes {
        let used = batch.at(node).get("auth/token/lookup-self").await?;
        let ttl = used.check_ok("a valid batch token")?.field("/data/ttl")?;
        ensure!(ttl.as_u64().is_some_and(|ttl| ttl <= ttl_s), "its TTL is {ttl}");
    }
    lease.string("/lease_id")
}

/// CVE-2021-32923: a renewal within a second of the maximum TTL made a token non-expiring.
pub(super) async fn late_renewal_cannot_exceed_the_max_ttl(case: &TestCase) -> anyhow::Result<()> {
    let kinds = [
        json!({"explicit_max_ttl": "4s", "ttl": "4s", "policies": "default"}),
        json!({"explicit_max_ttl": "4s", "ttl": "1h", "policies": "default"}),
        json!({"explicit_max_ttl": "4s", "period": "1h", "policies": "default"}),
    ];
    let mut tokens = Vec::new();
    for kind in kinds {
        tokens.push(case.token(kind).await?);
    }
    // All tokens were created before this instant.
    let start = time::now();
    for at_ms in [1500, 3000, 3300, 3500, 3700, 3800, 3900] {
        let at = start + Duration::from_millis(at_ms);
        time::sleep(at.saturating_duration_since(time::now())).await;
        for token in &tokens {
            check_renewal(token, start.elapsed(), at_ms.is_multiple_of(200)).await?;
        }
    }
    let end = start + Duration::from_millis(4000 + SLACK_MS);
    time::sleep(end.saturating_duration_since(time::now())).await;
    for token in &tokens {
        case.check_rejected(&token.token, "a token renewed to its maximum").await?;
        let renewed = token.post("auth/token/renew-self", &json!({"increment": "1h"})).await?;
        renewed.check(&[403], "a renewal after expiry")?;
    }
    Ok(())
}

async fn check_renewal(token: &NodeClient, age: Duration, by_default: bool) -> anyhow::Result<()> {
    let body = if by_default { json!({}) } else { json!({"increment": "1h"}) };
    let renewed = token.post("auth/token/renew-self", &body).await?;
    let renewed = renewed.check(&[200, 400, 403], "a renewal")?;
    if renewed.status != 200 {
        return Ok(());
    }
    let ttl = renewed.field("/auth/lease_duration")?.as_u64().unwrap_or(u64::MAX);
    // The TTL may be rounded up to a second.
    let ttl_max = 4_u64.saturating_sub(age.as_secs()) + 1;
    ensure!(ttl <= ttl_max, "renewed at {age:?} for {ttl} s");
    let lookup = token.get("auth/token/lookup-self").await?;
    if lookup.status == 200 {
        let end = lookup.field("/data/expire_time")?;
        ensure!(end.is_string(), "renewed at {age:?}, it never expires: {lookup}");
    }
    Ok(())
}

/// A batch token cannot be forged, renewed or given children, and is revoked with its parent.
pub(super) async fn batch_token_cannot_be_forged_or_extended(
    case: &TestCase,
) -> anyhow::Result<()> {
    for extra in [
        json!({"policies": "root"}),
        json!({"policies": ["default"], "period": "1h"}),
        json!({"policies": ["default"], "num_uses": 3}),
        json!({"policies": ["default"], "explicit_max_ttl": "1h"}),
        json!({"policies": ["default"], "id": "chosen"}),
    ] {
        let mut body = extra.clone();
        body["type"] = json!("batch");
        let created = case.root().post("auth/token/create", &body).await?;
        created.check(&[400], &format!("a batch token with {extra}"))?;
    }
    let rules = "path \"auth/token/*\" { capabilities = [\"create\", \"update\", \"sudo\"] }";
    let policy = case.policy("creator", rules).await?;
    let parent = case.token(json!({"policies": [policy.clone(), "default"]})).await?;
    let body = json!({"type": "batch", "policies": [policy, "default"], "ttl": "1h"});
    let created = parent.post("auth/token/create", &body).await?.check_ok("a batch token")?;
    let batch = case.node.with_token(&created.string("/auth/client_token")?);
    for (path, body) in [
        ("auth/token/create", json!({})),
        ("auth/token/create", json!({"type": "batch"})),
        ("auth/token/create-orphan", json!({})),
        ("auth/token/renew-self", json!({})),
        ("auth/token/renew", json!({"token": batch.token})),
        ("auth/token/revoke-self", json!({})),
    ] {
        batch.post(path, &body).await?.check_4xx(&format!("{path} of a batch token"))?;
    }
    let kept = batch.post("cubbyhole/x", &json!({"a": "b"})).await?;
    kept.check_4xx("a batch token's cubbyhole")?;
    check_forgeries(case, &batch.token).await?;
    for node in &case.nodes {
        batch.at(node).get("auth/token/lookup-self").await?.check(&[200], "it is still valid")?;
    }
    parent.post("auth/token/revoke-self", &json!({})).await?.check_ok("revoking its parent")?;
    case.check_rejected(&batch.token, "a batch token of a revoked parent").await
}

/// Checks that the token is rejected if it is extended, truncated or has a character changed.
async fn check_forgeries(case: &TestCase, token: &str) -> anyhow::Result<()> {
    let begin = token.find('.').map_or(0, |at| at + 1);
    let mut session = case.node.session().await?;
    let mut forgeries = vec![format!("{token}A"), token[..token.len() - 1].to_owned()];
    for at in (begin..token.len()).step_by(7).chain([token.len() - 1]) {
        let mut bytes = token.as_bytes().to_vec();
        // Stay within the alphabet. The spare bits of the last character must be checked too.
        bytes[at] = if bytes[at] == b'A' { b'B' } else { b'A' };
        forgeries.push(String::from_utf8(bytes)?);
    }
    for forgery in forgeries {
        let request = Request::get("/v1/auth/token/lookup-self", &forgery);
        session.send(&request).await?.check(&[403], "a batch token that was changed")?;
    }
    Ok(())
}

/// A CIDR binding is checked on every use, against the socket's address and not a header.
pub(super) async fn cidr_bindings_apply_to_every_use(case: &TestCase) -> anyhow::Result<()> {
    let role = |what: &str| format!("auth/token/roles/{}", case.named(what));
    for wrong in ["010.0.0.1", "10.0.0.0/33", "10.0.0", "fe80::1%eth0", "1.2.3.4/8/8", "0x7f.1"] {
        let created =
            case.root().post(&role("wrong"), &json!({"token_bound_cidrs": wrong})).await?;
        created.check(&[400], &format!("the network {wrong}"))?;
    }
    let bound = async |what: &str, cidrs: Value| {
        let body = json!({"token_bound_cidrs": cidrs, "allowed_policies": "default"});
        case.root().post(&role(what), &body).await?.check_ok("a role")?;
        let path = format!("auth/token/create/{}", case.named(what));
        let created = case.root().post(&path, &json!({})).await?.check_ok("a token of the role")?;
        created.string("/auth/client_token")
    };
    let away = bound("away", json!(["192.0.2.0/24", "::ffff:192.0.2.7"])).await?;
    let one = bound("one", json!("127.0.0.2")).await?;
    let narrowed = bound("narrowed", json!("127.0.0.0/8")).await?;
    let before = case.node.with_token(&narrowed).get("auth/token/lookup-self").await?;
    before.check_ok("a use before its role is narrowed")?;
    bound("narrowed", json!("127.0.0.2")).await?;
    let spoofs = ["192.0.2.1", "::ffff:192.0.2.1", "192.0.2.1, 127.0.0.1", "\"[::ffff:c000:201]\""];
    for node in &case.nodes {
        for spoof in spoofs {
            let forwarded = format!("for={spoof}");
            let headers = [
                ("X-Forwarded-For", spoof),
                ("Forwarded", forwarded.as_str()),
                ("X-Real-IP", spoof),
                ("X-Client-IP", spoof),
                ("True-Client-IP", spoof),
            ];
            for (method, path) in [("GET", "auth/token/lookup-self"), ("POST", "cubbyhole/x")] {
                let body: &[u8] = if method == "POST" { b"{\"a\":\"b\"}" } else { b"" };
                let used = node.with_token(&away).call(method, path, &headers, body).await?;
                used.check(&[403], &format!("{method} from elsewhere that claims {spoof}"))?;
            }
        }
        let used = node.with_token(&narrowed).get("auth/token/lookup-self").await?;
        used.check(&[403], "a use from a network that its role has dropped")?;
        for (source, status) in [(2, 204), (1, 403)] {
            let from = IpAddr::V4(Ipv4Addr::new(127, 0, 0, source));
            let mut session = node.session_from(from).await?;
            let request = Request {
                method: "POST",
                target: "/v1/cubbyhole/x",
                token: &one,
                headers: &[("X-Forwarded-For", "127.0.0.2")],
                body: b"{\"a\":\"b\"}",
            };
            let used = session.send(&request).await?;
            used.check(&[status], &format!("a write from {from} over node {}", node.info.id))?;
        }
    }
    approle::check_cidr_bindings(case).await
}

/// A child token has no more privileges than its parent, and is revoked with it.
pub(super) async fn child_token_cannot_exceed_its_parent(case: &TestCase) -> anyhow::Result<()> {
    let text = "path \"auth/token/*\" { capabilities = [\"create\", \"update\"] }";
    let creator = case.policy("creator", text).await?;
    let other = case.policy("other", "path \"x\" { capabilities = [\"read\"] }").await?;
    let parent = case.token(json!({"policies": [creator], "num_uses": 0})).await?;
    for extra in [
        json!({"policies": [other]}),
        json!({"policies": [creator, other]}),
        json!({"policies": [creator, "root"]}),
        json!({"policies": ["root"]}),
        json!({"no_parent": true}),
        json!({"period": "1h"}),
        json!({"id": case.named("chosen")}),
        json!({"entity_alias": "somebody"}),
    ] {
        let created = parent.post("auth/token/create", &extra).await?;
        created.check(&[400, 403], &format!("a child with {extra}"))?;
    }
    check_role_grants_nothing(case, &parent).await?;
    let few = case.token(json!({"policies": [creator], "num_uses": 5})).await?;
    few.post("auth/token/create", &json!({})).await?.check(&[400, 403], "a child with few uses")?;
    check_role_limits_renewals(case).await?;
    check_tree_revocation(case, &parent).await
}

/// A role without `orphan` and a period grants neither.
async fn check_role_grants_nothing(case: &TestCase, parent: &NodeClient) -> anyhow::Result<()> {
    let role = case.named("plain");
    case.root().post(&format!("auth/token/roles/{role}"), &json!({})).await?.check_ok("a role")?;
    let path = format!("auth/token/create/{role}");
    parent.post(&path, &json!({"period": "1h"})).await?.check(&[400, 403], "a period by a role")?;
    let created =
        parent.post(&path, &json!({"no_parent": true})).await?.check_ok("a child by a role")?;
    ensure!(created.field("/auth/orphan")? == json!(false), "a role gave an orphan");
    Ok(())
}

/// A role's limits also apply to renewals.
async fn check_role_limits_renewals(case: &TestCase) -> anyhow::Result<()> {
    let role = case.named("short");
    let body = json!({"token_explicit_max_ttl": "60s", "allowed_policies": "default"});
    case.root().post(&format!("auth/token/roles/{role}"), &body).await?.check_ok("a role")?;
    let body = json!({"ttl": "1h", "explicit_max_ttl": "2h"});
    let created = case.root().post(&format!("auth/token/create/{role}"), &body).await?;
    let token = case.node.with_token(&created.check_ok("a token")?.string("/auth/client_token")?);
    let renewed = token.post("auth/token/renew-self", &json!({"increment": "1h"})).await?;
    let ttl = renewed.check_ok("a renewal")?.field("/auth/lease_duration")?;
    ensure!(ttl.as_u64().is_some_and(|ttl| ttl <= 60), "beyond its role: {ttl} s");
    case.root().delete(&format!("auth/token/roles/{role}")).await?.check_ok("deleting the role")?;
    token
        .post("auth/token/renew-self", &json!({}))
        .await?
        .check(&[400], "a renewal without a role")?;
    Ok(())
}

/// Builds a token tree through all nodes, and checks that revoking its root revokes all of it.
async fn check_tree_revocation(case: &TestCase, parent: &NodeClient) -> anyhow::Result<()> {
    let created = parent.post("auth/token/create", &json!({})).await?.check_ok("a child")?;
    let first = case.node.with_token(&created.string("/auth/client_token")?);
    let mut tree = vec![first.clone()];
    for number in 0..TREE_TOKENS {
        let creator = tree[number / 2].at(case.round_robin(number));
        let created =
            creator.post("auth/token/create", &json!({})).await?.check_ok("a child's child")?;
        tree.push(creator.with_token(&created.string("/auth/client_token")?));
    }
    first.post("auth/token/revoke-self", &json!({})).await?.check_ok("revoking the first")?;
    for (number, token) in tree.iter().enumerate() {
        for node in &case.nodes {
            let used = token.at(node).get("auth/token/lookup-self").await?;
            used.check(&[403], &format!("token {number} of the tree, at node {}", node.info.id))?;
        }
    }
    parent.post("auth/token/create", &json!({})).await?.check(&[200], "their parent is valid")?;
    Ok(())
}

const TREE_TOKENS: usize = 20;
/// How far cluster time may lag behind this process's clock.
const SLACK_MS: u64 = 600;
