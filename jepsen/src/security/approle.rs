//! AppRole, including its part of the checks that cover several auth methods.

use std::net::{IpAddr, Ipv4Addr};

use anyhow::ensure;
use futures::future::join_all;
use serde_json::{Value, json};

use super::{Cell, Door, Reply, Request, mfa};

/// An AppRole mount.
pub(super) struct Machines<'a> {
    cell: &'a Cell,
    mount: String,
}

impl<'a> Machines<'a> {
    /// Enables the method, and creates the role `web` with these settings.
    pub(super) async fn new(cell: &'a Cell, role: Value) -> anyhow::Result<Self> {
        let mount = cell.named("ar");
        cell.arrange(&format!("sys/auth/{mount}"), &json!({"type": "approle"})).await?;
        let machines = Self { cell, mount };
        machines.write("role/web", role).await?;
        machines.write("role/web/role-id", json!({"role_id": "web-id"})).await?;
        Ok(machines)
    }

    async fn write(&self, path: &str, body: Value) -> anyhow::Result<Reply> {
        self.cell.arrange(&format!("auth/{}/{path}", self.mount), &body).await
    }

    /// Posts as root, without checking the status.
    async fn ask(&self, path: &str, body: Value) -> anyhow::Result<Reply> {
        self.cell.root().post(&format!("auth/{}/{path}", self.mount), &body).await
    }

    /// Creates a secret ID, and returns it with its accessor.
    async fn make(&self, terms: Value) -> anyhow::Result<(String, String)> {
        let made = self.write("role/web/secret-id", terms).await?;
        Ok((made.text("/data/secret_id")?, made.text("/data/secret_id_accessor")?))
    }

    async fn log_in(&self, door: &Door, secret_id: &str) -> anyhow::Result<Reply> {
        let body = json!({"role_id": "web-id", "secret_id": secret_id});
        door.nobody().post(&format!("auth/{}/login", self.mount), &body).await
    }

    /// Logs in from `127.0.0.{last}`, with proxy headers that claim `127.0.0.2`.
    async fn log_in_from(&self, door: &Door, last: u8, secret_id: &str) -> anyhow::Result<Reply> {
        let body = json!({"role_id": "web-id", "secret_id": secret_id}).to_string();
        let mut session = door.session_from(IpAddr::V4(Ipv4Addr::new(127, 0, 0, last))).await?;
        let request = Request {
            method: "POST",
            target: &format!("/v1/auth/{}/login", self.mount),
            token: "",
            headers: &[("X-Forwarded-For", "127.0.0.2"), ("Forwarded", "for=127.0.0.2")],
            body: body.as_bytes(),
        };
        session.ask(&request).await
    }
}

/// CVE-2023-24999: one role's endpoint could destroy another role's secret IDs by accessor.
pub(super) async fn row_085_a_role_reaches_no_secret_id_of_another(
    cell: &Cell,
) -> anyhow::Result<()> {
    let machines = Machines::new(cell, json!({})).await?;
    machines.write("role/other", json!({})).await?;
    let (secret_id, accessor) = machines.make(json!({})).await?;
    for action in ["lookup", "destroy"] {
        let body = json!({"secret_id_accessor": accessor});
        let asked = machines.ask(&format!("role/other/secret-id-accessor/{action}"), body).await?;
        asked.is(&[403, 404], &format!("{action} by another role"))?;
        let body = json!({"secret_id": secret_id});
        let asked = machines.ask(&format!("role/other/secret-id/{action}"), body).await?;
        asked.is(&[204, 403, 404], &format!("{action} by another role"))?;
    }
    for door in &cell.nodes {
        machines.log_in(door, &secret_id).await?.is(&[200], "the secret id afterwards")?;
    }
    Ok(())
}

/// Use counts of secret IDs and TOTP codes hold for concurrent logins at different nodes.
pub(super) async fn row_087_a_secret_id_for_k_logins_yields_k_tokens(
    cell: &Cell,
) -> anyhow::Result<()> {
    let machines = Machines::new(cell, json!({})).await?;
    for uses in [1, 5] {
        let (secret_id, _) = machines.make(json!({ "num_uses": uses })).await?;
        let tries = (0..AT_ONCE).map(|number| machines.log_in(cell.turn(number), &secret_id));
        let replies = join_all(tries).await.into_iter().collect::<anyhow::Result<Vec<_>>>()?;
        let (granted, others): (Vec<_>, Vec<_>) =
            replies.into_iter().partition(|reply| reply.status == 200);
        ensure!(granted.len() == uses, "{} tokens for {uses} uses", granted.len());
        for reply in others {
            reply.is(&[400], "a login too many")?;
        }
    }
    mfa::one_code_yields_one_token(cell).await
}

/// Sends `count` failing logins, which cycle through a wrong role ID, a wrong secret ID and a wrong
/// network. Returns the mount.
pub(super) async fn fail_logins(cell: &Cell, count: usize) -> anyhow::Result<String> {
    let machines = Machines::new(cell, json!({})).await?;
    // A locked-out login would not reach the auth method.
    let off = json!({"user_lockout_config": {"lockout_disable": true}});
    cell.arrange(&format!("sys/auth/{}/tune", machines.mount), &off).await?;
    let (away, _) = machines.make(json!({"token_bound_cidrs": "192.0.2.1/32"})).await?;
    let bodies = [("no-id", away.as_str()), ("web-id", "wrong"), ("web-id", &away)]
        .map(|(role, secret)| json!({"role_id": role, "secret_id": secret}).to_string());
    let target = &format!("/v1/auth/{}/login", machines.mount);
    let mut session = cell.node.session().await?;
    for body in bodies.iter().map(String::as_bytes).cycle().take(count) {
        let request = Request { method: "POST", target, token: "", headers: &[], body };
        session.ask(&request).await?.is(&[400], "a login that must fail")?;
    }
    Ok(machines.mount)
}

/// CIDR bindings apply to logins and their tokens, also after the role is narrowed.
pub(super) async fn secret_ids_work_from_their_networks_alone(cell: &Cell) -> anyhow::Result<()> {
    let machines = Machines::new(cell, json!({"secret_id_bound_cidrs": "127.0.0.0/8"})).await?;
    for wrong in ["010.0.0.1", "127.0.0.2%lo", "192.0.2.1", "::ffff:127.0.0.2/33/1"] {
        let made = machines.ask("role/web/secret-id", json!({"cidr_list": wrong})).await?;
        made.is(&[400], &format!("the network {wrong}"))?;
    }
    let (bound, _) = machines.make(json!({"cidr_list": "127.0.0.2"})).await?;
    let (free, _) = machines.make(json!({"token_bound_cidrs": "127.0.0.2/32"})).await?;
    for door in &cell.nodes {
        machines.log_in_from(door, 1, &bound).await?.is(&[400], "a login from elsewhere")?;
        machines.log_in_from(door, 2, &bound).await?.is(&[200], "a login from its network")?;
        machines.log_in_from(door, 1, &free).await?.is(&[400], "a token for another network")?;
        let token = machines.log_in_from(door, 2, &free).await?.text("/auth/client_token")?;
        cell.is_dead(&token, "a token from elsewhere").await?;
    }
    machines.write("role/web", json!({"secret_id_bound_cidrs": "127.0.0.1/32"})).await?;
    for door in &cell.nodes {
        for from in [1, 2] {
            let used = machines.log_in_from(door, from, &bound).await?;
            used.is(&[400], "a secret id whose role has become narrower")?;
        }
        machines.log_in_from(door, 2, &free).await?.is(&[400], "a removed network")?;
    }
    Ok(())
}

/// A caller that may write all roles but one reaches that one by no variant of its name.
pub(super) async fn a_denied_role_stays_as_it_is(
    cell: &Cell,
    spellings: &[&str],
) -> anyhow::Result<()> {
    let machines = Machines::new(cell, json!({})).await?;
    machines.write("role/admin", json!({"token_policies": "p"})).await?;
    let roles = format!("auth/{}/role", machines.mount);
    let rules = format!(
        "path \"{roles}/*\" {{ capabilities = [\"create\", \"update\", \"delete\"] }}\n\
         path \"{roles}/admin*\" {{ capabilities = [\"deny\"] }}"
    );
    let caller = cell.with_policy("roles", &rules).await?;
    caller.post(&format!("{roles}/other"), &json!({})).await?.done("another role")?;
    for spelling in spellings {
        let path = format!("{roles}/{spelling}");
        for tried in [path.clone(), format!("{path}/policies")] {
            caller.post(&tried, &json!({"token_policies": "q"})).await?;
        }
        caller.delete(&path).await?;
        let kept = cell.root().get(&format!("{roles}/admin")).await?.at("/data/token_policies")?;
        ensure!(kept == json!(["p"]), "{spelling} reached the denied role: {kept}");
    }
    Ok(())
}

/// No login error reveals which ID was wrong, or why.
pub(super) async fn wrong_ids_have_one_answer(cell: &Cell) -> anyhow::Result<()> {
    let machines = Machines::new(cell, json!({})).await?;
    let (elsewhere, _) = machines.make(json!({"cidr_list": "192.0.2.0/24"})).await?;
    let (used_up, _) = machines.make(json!({"num_uses": 1})).await?;
    machines.log_in(&cell.node, &used_up).await?.is(&[200], "the one login")?;
    let (good, _) = machines.make(json!({})).await?;
    let tries = [
        ("a wrong secret id", "web-id", "wrong"),
        ("a secret id that was used up", "web-id", used_up.as_str()),
        ("one of another network", "web-id", elsewhere.as_str()),
        ("an unknown role", "nobody", good.as_str()),
    ];
    let mut first: Option<Reply> = None;
    for (what, role_id, secret_id) in tries {
        let body = json!({"role_id": role_id, "secret_id": secret_id});
        for door in &cell.nodes {
            let login = format!("auth/{}/login", machines.mount);
            let reply = door.nobody().post(&login, &body).await?.shown();
            ensure!(reply.status == 400, "{what}: {reply}");
            let first = first.get_or_insert_with(|| reply.clone());
            ensure!(reply == *first, "{what}: {reply:?}, not {first:?}");
        }
    }
    Ok(())
}

/// No variant of `root` in a role's policies yields a root token.
pub(super) async fn no_role_yields_root(cell: &Cell, spellings: &[&str]) -> anyhow::Result<()> {
    let machines = Machines::new(cell, json!({})).await?;
    let (secret_id, _) = machines.make(json!({})).await?;
    for spelling in spellings {
        for (path, field) in [("role/web", "token_policies"), ("role/web/policies", "policies")] {
            if machines.ask(path, json!({ field: spelling })).await?.status != 204 {
                continue;
            }
            let login = machines.log_in(&cell.node, &secret_id).await?;
            if login.status == 200 {
                let caller = cell.node.caller(&login.text("/auth/client_token")?);
                let used = caller.get("sys/mounts").await?;
                used.is(&[403], &format!("a login with the policy {spelling:?}"))?;
            }
        }
    }
    Ok(())
}

/// Concurrent logins.
const AT_ONCE: usize = 64;
