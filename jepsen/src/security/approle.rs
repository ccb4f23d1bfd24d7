//! AppRole, including its part of the checks that cover several auth methods.

use std::net::{IpAddr, Ipv4Addr};

use anyhow::ensure;
use conclave_testkit::Response;
use futures::future::join_all;
use serde_json::{Value, json};

use super::{TestCase, mfa};
use crate::http::{NodeClient, Request};
use crate::response::ResponseExt;

/// An AppRole mount.
pub(super) struct AppRole<'a> {
    case: &'a TestCase,
    mount: String,
}

impl<'a> AppRole<'a> {
    /// Enables the method, and creates the role `web` with these settings.
    pub(super) async fn new(case: &'a TestCase, role: Value) -> anyhow::Result<Self> {
        let mount = case.named("ar");
        case.set_up(&format!("sys/auth/{mount}"), &json!({"type": "approle"})).await?;
        let approle = Self { case, mount };
        approle.write("role/web", role).await?;
        approle.write("role/web/role-id", json!({"role_id": "web-id"})).await?;
        Ok(approle)
    }

    async fn write(&self, path: &str, body: Value) -> anyhow::Result<Response> {
        self.case.set_up(&format!("auth/{}/{path}", self.mount), &body).await
    }

    /// Posts as root, without checking the status.
    async fn try_write(&self, path: &str, body: Value) -> anyhow::Result<Response> {
        self.case.root().post(&format!("auth/{}/{path}", self.mount), &body).await
    }

    /// Creates a secret ID, and returns it with its accessor.
    async fn create_secret_id(&self, settings: Value) -> anyhow::Result<(String, String)> {
        let created = self.write("role/web/secret-id", settings).await?;
        Ok((created.string("/data/secret_id")?, created.string("/data/secret_id_accessor")?))
    }

    async fn log_in(&self, node: &NodeClient, secret_id: &str) -> anyhow::Result<Response> {
        let body = json!({"role_id": "web-id", "secret_id": secret_id});
        node.anonymous().post(&format!("auth/{}/login", self.mount), &body).await
    }

    /// Logs in from `127.0.0.{last}`, with proxy headers that claim `127.0.0.2`.
    async fn log_in_from(
        &self,
        node: &NodeClient,
        last: u8,
        secret_id: &str,
    ) -> anyhow::Result<Response> {
        let body = json!({"role_id": "web-id", "secret_id": secret_id}).to_string();
        let mut session = node.session_from(IpAddr::V4(Ipv4Addr::new(127, 0, 0, last))).await?;
        let request = Request {
            method: "POST",
            target: &format!("/v1/auth/{}/login", self.mount),
            token: "",
            headers: &[("X-Forwarded-For", "127.0.0.2"), ("Forwarded", "for=127.0.0.2")],
            body: body.as_bytes(),
        };
        session.send(&request).await
    }
}

/// CVE-2023-24999: one role's endpoint could destroy another role's secret IDs by accessor.
pub(super) async fn roles_cannot_reach_other_secret_ids(case: &TestCase) -> anyhow::Result<()> {
    let approle = AppRole::new(case, json!({})).await?;
    approle.write("role/other", json!({})).await?;
    let (secret_id, accessor) = approle.create_secret_id(json!({})).await?;
    for action in ["lookup", "destroy"] {
        let body = json!({"secret_id_accessor": accessor});
        let response =
            approle.try_write(&format!("role/other/secret-id-accessor/{action}"), body).await?;
        response.check(&[403, 404], &format!("{action} by another role"))?;
        let body = json!({"secret_id": secret_id});
        let response = approle.try_write(&format!("role/other/secret-id/{action}"), body).await?;
        response.check(&[204, 403, 404], &format!("{action} by another role"))?;
    }
    for node in &case.nodes {
        approle.log_in(node, &secret_id).await?.check(&[200], "the secret id afterwards")?;
    }
    Ok(())
}

/// Use counts of secret IDs and TOTP codes hold for concurrent logins at different nodes.
pub(super) async fn use_limits_hold_under_concurrency(case: &TestCase) -> anyhow::Result<()> {
    let approle = AppRole::new(case, json!({})).await?;
    for uses in [1, 5] {
        let (secret_id, _) = approle.create_secret_id(json!({ "num_uses": uses })).await?;
        let tries =
            (0..CONCURRENCY).map(|number| approle.log_in(case.round_robin(number), &secret_id));
        let responses = join_all(tries).await.into_iter().collect::<anyhow::Result<Vec<_>>>()?;
        let (granted, others): (Vec<_>, Vec<_>) =
            responses.into_iter().partition(|response| response.status == 200);
        ensure!(granted.len() == uses, "{} tokens for {uses} uses", granted.len());
        for response in others {
            response.check(&[400], "a login too many")?;
        }
    }
    mfa::check_code_is_single_use(case).await
}

/// Sends `count` failing logins, which cycle through a wrong role ID, a wrong secret ID and a wrong
/// network. Returns the mount.
pub(super) async fn fail_logins(case: &TestCase, count: usize) -> anyhow::Result<String> {
    let approle = AppRole::new(case, json!({})).await?;
    // A locked-out login would not reach the auth method.
    case.disable_lockout(&approle.mount).await?;
    let (away, _) = approle.create_secret_id(json!({"cidr_list": "192.0.2.1/32"})).await?;
    let bodies = [("no-id", away.as_str()), ("web-id", "wrong"), ("web-id", &away)]
        .map(|(role, secret)| json!({"role_id": role, "secret_id": secret}).to_string());
    let target = &format!("/v1/auth/{}/login", approle.mount);
    let mut session = case.node.session().await?;
    for body in bodies.iter().map(String::as_bytes).cycle().take(count) {
        let request = Request::post(target, "", body);
        session.send(&request).await?.check(&[400], "a login that must fail")?;
    }
    Ok(approle.mount)
}

/// CIDR bindings apply to logins and their tokens, also after the role is narrowed.
pub(super) async fn check_cidr_bindings(case: &TestCase) -> anyhow::Result<()> {
    let approle = AppRole::new(case, json!({"secret_id_bound_cidrs": "127.0.0.0/8"})).await?;
    for wrong in ["010.0.0.1", "127.0.0.2%lo", "192.0.2.1", "::ffff:127.0.0.2/33/1"] {
        let created = approle.try_write("role/web/secret-id", json!({"cidr_list": wrong})).await?;
        created.check(&[400], &format!("the network {wrong}"))?;
    }
    let (bound, _) = approle.create_secret_id(json!({"cidr_list": "127.0.0.2"})).await?;
    let (free, _) = approle.create_secret_id(json!({"token_bound_cidrs": "127.0.0.2/32"})).await?;
    for node in &case.nodes {
        approle.log_in_from(node, 1, &bound).await?.check(&[400], "a login from elsewhere")?;
        approle.log_in_from(node, 2, &bound).await?.check(&[200], "a login from its network")?;
        // A token is bound to its network, wherever the login came from.
        for from in [1, 2] {
            let login = approle.log_in_from(node, from, &free).await?;
            case.check_rejected(&login.string("/auth/client_token")?, "a token from elsewhere")
                .await?;
        }
    }
    approle.write("role/web", json!({"secret_id_bound_cidrs": "127.0.0.1/32"})).await?;
    for node in &case.nodes {
        for from in [1, 2] {
            let used = approle.log_in_from(node, from, &bound).await?;
            used.check(&[400], "a secret id whose role has become narrower")?;
        }
        approle.log_in_from(node, 2, &free).await?.check(&[400], "a removed network")?;
    }
    Ok(())
}

/// A caller that may write all roles but one reaches that one by no variant of its name.
pub(super) async fn check_denied_role_unchanged(
    case: &TestCase,
    variants: &[&str],
) -> anyhow::Result<()> {
    let approle = AppRole::new(case, json!({})).await?;
    approle.write("role/admin", json!({"token_policies": "p"})).await?;
    let roles = format!("auth/{}/role", approle.mount);
    let rules = format!(
        "path \"{roles}/*\" {{ capabilities = [\"create\", \"update\", \"delete\"] }}\n\
         path \"{roles}/admin*\" {{ capabilities = [\"deny\"] }}"
    );
    let caller = case.with_policy("roles", &rules).await?;
    caller.post(&format!("{roles}/other"), &json!({})).await?.check_ok("another role")?;
    for variant in variants {
        let path = format!("{roles}/{variant}");
        for target in [path.clone(), format!("{path}/policies")] {
            caller.post(&target, &json!({"token_policies": "q"})).await?;
        }
        caller.delete(&path).await?;
        let kept =
            case.root().get(&format!("{roles}/admin")).await?.field("/data/token_policies")?;
        ensure!(kept == json!(["p"]), "{variant} reached the denied role: {kept}");
    }
    Ok(())
}

/// No login error reveals which ID was wrong, or why.
pub(super) async fn check_errors_are_identical(case: &TestCase) -> anyhow::Result<()> {
    let approle = AppRole::new(case, json!({})).await?;
    let (elsewhere, _) = approle.create_secret_id(json!({"cidr_list": "192.0.2.0/24"})).await?;
    let (used_up, _) = approle.create_secret_id(json!({"num_uses": 1})).await?;
    approle.log_in(&case.node, &used_up).await?.check(&[200], "the one login")?;
    let (good, _) = approle.create_secret_id(json!({})).await?;
    let tries = [
        ("a wrong secret id", "web-id", "wrong"),
        ("a secret id that was used up", "web-id", used_up.as_str()),
        ("one of another network", "web-id", elsewhere.as_str()),
        ("an unknown role", "nobody", good.as_str()),
    ];
    let mut first: Option<Response> = None;
    for (what, role_id, secret_id) in tries {
        let body = json!({"role_id": role_id, "secret_id": secret_id});
        for node in &case.nodes {
            let login = format!("auth/{}/login", approle.mount);
            let response = node.anonymous().post(&login, &body).await?.normalized();
            ensure!(response.status == 400, "{what}: {response}");
            let first = first.get_or_insert_with(|| response.clone());
            ensure!(response == *first, "{what}: {response:?}, not {first:?}");
        }
    }
    Ok(())
}

/// No variant of `root` in a role's policies yields a root token.
pub(super) async fn check_no_root_token(case: &TestCase, variants: &[&str]) -> anyhow::Result<()> {
    let approle = AppRole::new(case, json!({})).await?;
    let (secret_id, _) = approle.create_secret_id(json!({})).await?;
    for variant in variants {
        for (path, field) in [("role/web", "token_policies"), ("role/web/policies", "policies")] {
            if approle.try_write(path, json!({ field: variant })).await?.status != 204 {
                continue;
            }
            let login = approle.log_in(&case.node, &secret_id).await?;
            if login.status == 200 {
                let caller = case.node.with_token(&login.string("/auth/client_token")?);
                let used = caller.get("sys/mounts").await?;
                used.check(&[403], &format!("a login with the policy {variant:?}"))?;
            }
        }
    }
    Ok(())
}

/// Concurrent logins.
const CONCURRENCY: usize = 64;
