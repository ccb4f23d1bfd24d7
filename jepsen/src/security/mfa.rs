//! Login MFA with TOTP codes.

use std::time::Duration;

use anyhow::{Context, ensure};
use conclave_testkit::Response;
use futures::future::{join_all, try_join_all};
use ring::hmac;
use serde_json::json;

use super::TestCase;
use crate::http::NodeClient;
use crate::response::ResponseExt;
use crate::time;

/// Long enough that a code stays valid throughout a check.
const PERIOD_S: u64 = 300;

/// Concurrent logins with one code.
const CONCURRENCY: usize = 24;

const RESTART_MAX: Duration = Duration::from_secs(60);

/// A userpass mount and a TOTP method.
struct Mfa<'a> {
    case: &'a TestCase,
    mount: String,
    method: String,
}

/// A user with a TOTP key.
struct User {
    name: &'static str,
    entity_id: String,
    key: String,
}

impl<'a> Mfa<'a> {
    /// MFA is not required until [`enforce`](Self::enforce).
    async fn new(case: &'a TestCase) -> anyhow::Result<Self> {
        Self::for_mount(case, case.userpass().await?).await
    }

    /// Like [`new`](Self::new), for an existing mount.
    async fn for_mount(case: &'a TestCase, mount: String) -> anyhow::Result<Self> {
        let method = json!({"issuer": "jepsen", "period": PERIOD_S, "qr_size": 0});
        let created = case.set_up("identity/mfa/method/totp", &method).await?;
        Ok(Self { case, mount, method: created.string("/data/method_id")? })
    }

    /// Requires a code for every login at the mount.
    async fn enforce(&self) -> anyhow::Result<()> {
        let mounts = self.case.root().get("sys/auth").await?;
        let accessor = mounts.string(&format!("/data/{}~1/accessor", self.mount))?;
        let rule = json!({"mfa_method_ids": [self.method], "auth_method_accessors": [accessor]});
        let path = format!("identity/mfa/login-enforcement/{}", self.case.named("rule"));
        self.case.set_up(&path, &rule).await?;
        Ok(())
    }

    /// Creates a user, logs in to create the entity, and generates its TOTP key.
    async fn user(&self, name: &'static str) -> anyhow::Result<User> {
        self.case.user(&self.mount, name, json!({"password": "right"})).await?;
        let first = self.log_in(&self.case.node, name).await?.check(&[200], "a first login")?;
        let entity_id = first.string("/auth/entity_id")?;
        let body = json!({"method_id": self.method, "entity_id": entity_id});
        let created = self.case.set_up("identity/mfa/method/totp/admin-generate", &body).await?;
        let url = created.string("/data/url")?;
        let key = url.rsplit_once("secret=").context("the URL has no key")?.1.to_owned();
        Ok(User { name, entity_id, key })
    }

    async fn log_in(&self, node: &NodeClient, name: &str) -> anyhow::Result<Response> {
        self.case.log_in(node, &self.mount, name, &json!({"password": "right"})).await
    }

    /// Sends the password, and returns the MFA request ID.
    async fn begin(&self, node: &NodeClient, name: &str) -> anyhow::Result<String> {
        let response = self.log_in(node, name).await?.check(&[200], "a right password")?;
        request_id(&response, node, name)
    }

    /// Sends the code.
    async fn validate(&self, node: &NodeClient, id: &str, code: &str) -> anyhow::Result<Response> {
        let body = json!({"mfa_request_id": id, "mfa_payload": {&self.method: [code]}});
        node.anonymous().post("sys/mfa/validate", &body).await
    }

    /// Sends the password and then the code.
    async fn log_in_with(
        &self,
        node: &NodeClient,
        name: &str,
        code: &str,
    ) -> anyhow::Result<Response> {
        let id = self.begin(node, name).await?;
        self.validate(node, &id, code).await
    }
}

/// Returns the MFA request ID of a login response, which must not contain a token.
fn request_id(response: &Response, node: &NodeClient, name: &str) -> anyhow::Result<String> {
    let token = response.string("/auth/client_token")?;
    ensure!(token.is_empty(), "{name} has a token without a code at node {}", node.info.id);
    response.string("/auth/mfa_requirement/mfa_request_id")
}

/// No variant of a username logs in without the entity's second factor.
pub(super) async fn check_variants_need_code(
    case: &TestCase,
    mount: String,
    variants: &[&str],
) -> anyhow::Result<()> {
    let mfa = Mfa::for_mount(case, mount).await?;
    let alice = mfa.user("alice").await?;
    let rule = json!({"mfa_method_ids": [mfa.method], "identity_entity_ids": [alice.entity_id]});
    let path = format!("identity/mfa/login-enforcement/{}", case.named("rule"));
    case.set_up(&path, &rule).await?;
    for (number, variant) in variants.iter().enumerate() {
        let response = mfa.log_in(case.round_robin(number), variant).await?;
        let response = response.check(&[200, 400, 403], &format!("a login as {variant}"))?;
        if response.status == 200 {
            let token = response.string("/auth/client_token")?;
            ensure!(token.is_empty(), "{variant} has a token without a code");
        }
    }
    Ok(())
}

/// CVE-2025-6014: used codes were stored verbatim, so adding white space allowed a replay.
pub(super) async fn used_totp_code_cannot_be_replayed(case: &TestCase) -> anyhow::Result<()> {
    let mfa = Mfa::new(case).await?;
    let (anna, bob) = (mfa.user("anna").await?, mfa.user("bob").await?);
    mfa.enforce().await?;
    for (user, variants) in [(&anna, ["C", " C", "C ", "C\n"]), (&bob, ["0C", "C", "\tC", "C\0"])] {
        let code = user.code();
        mfa.log_in_with(&case.node, user.name, &code).await?.check(&[200], "a right code")?;
        for (number, variant) in variants.into_iter().enumerate() {
            let again = variant.replace('C', &code);
            let response = mfa.log_in_with(case.round_robin(number), user.name, &again).await?;
            response.check(&[403], &format!("a used code as {variant:?}"))?;
        }
        case.check_not_logged([&user.key])?;
    }
    Ok(())
}

/// CVE-2025-6015: the limit on wrong codes was per variant and expired early, and a used code had
/// its own error.
pub(super) async fn wrong_totp_codes_share_one_limit(case: &TestCase) -> anyhow::Result<()> {
    let mfa = Mfa::new(case).await?;
    let anna = mfa.user("anna").await?;
    mfa.enforce().await?;
    let used = anna.code();
    mfa.log_in_with(&case.node, "anna", &used).await?.check(&[200], "a right code")?;
    let mut errors = Vec::new();
    for (number, name) in ["anna", "ANNA", "Anna", "anna", "aNNA", "anna"].into_iter().enumerate() {
        let code = if number == 0 { used.as_str() } else { "00000" };
        let response = mfa.log_in_with(case.round_robin(number), name, code).await?;
        errors.push(response.check(&[403], "a wrong code")?.field("/errors")?);
    }
    let next = anna.code_after(1);
    for node in &case.nodes {
        let response = mfa.log_in_with(node, "anna", &next).await?;
        errors.push(
            response.check(&[403], "a right code after too many wrong ones")?.field("/errors")?,
        );
    }
    errors.dedup();
    ensure!(errors.len() == 1, "responses distinguish wrong codes: {errors:?}");
    Ok(())
}

/// CVE-2022-30689: a restarted node or a lagging standby did not enforce MFA.
pub(super) async fn mfa_is_enforced_at_once_at_every_node(case: &TestCase) -> anyhow::Result<()> {
    let mfa = Mfa::new(case).await?;
    mfa.user("anna").await?;
    mfa.enforce().await?;
    let tries = join_all(case.nodes.iter().map(|node| mfa.begin(node, "anna"))).await;
    tries.into_iter().try_for_each(|outcome| outcome.map(|_| ()))
}

/// Checks that the first successful login at each node requires MFA, after `restart` has restarted
/// all nodes.
pub(crate) async fn check_enforced_after(
    case: &TestCase,
    restart: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<()> {
    let mfa = Mfa::new(case).await?;
    let anna = mfa.user("anna").await?;
    mfa.enforce().await?;
    restart.await?;
    let first = async |node: &NodeClient| {
        let mut response = None;
        time::wait_until(RESTART_MAX, "a login after a restart", async || {
            response =
                mfa.log_in(node, "anna").await.ok().filter(|response| response.status == 200);
            response.is_some()
        })
        .await?;
        request_id(&response.context("a response")?, node, "anna")
    };
    let ids = try_join_all(case.nodes.iter().map(first)).await?;
    mfa.validate(&case.node, &ids[0], &anna.code()).await?.check(&[200], "a right code").map(drop)
}

/// Concurrent logins with one code at all nodes yield exactly one token.
pub(super) async fn check_code_is_single_use(case: &TestCase) -> anyhow::Result<()> {
    let mfa = Mfa::new(case).await?;
    let anna = mfa.user("anna").await?;
    mfa.enforce().await?;
    // Only the codes race. Concurrent password hashes would spread them out, or time out.
    let mut logins = Vec::new();
    for node in case.nodes.iter().cycle().take(CONCURRENCY) {
        logins.push((node, mfa.begin(node, "anna").await?));
    }
    let code = anna.code();
    let tries = logins.iter().map(|(node, id)| mfa.validate(node, id, &code));
    let responses = join_all(tries).await.into_iter().collect::<anyhow::Result<Vec<_>>>()?;
    let (granted, others): (Vec<_>, Vec<_>) =
        responses.into_iter().partition(|response| response.status == 200);
    ensure!(granted.len() == 1, "{} tokens for one code", granted.len());
    others
        .into_iter()
        .try_for_each(|response| response.check(&[403], "a code's second use").map(|_| ()))
}

impl User {
    fn code(&self) -> String {
        self.code_after(0)
    }

    /// The TOTP code `periods` from now (RFC 6238).
    fn code_after(&self, periods: u64) -> String {
        let step = time::unix_seconds() / PERIOD_S + periods;
        let key = data_encoding::BASE32_NOPAD.decode(self.key.as_bytes()).expect("a base32 key");
        let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, &key);
        let hash = hmac::sign(&key, &step.to_be_bytes());
        let hash = hash.as_ref();
        let offset = usize::from(hash[19] & 15);
        let bits =
            hash[offset..offset + 4].iter().fold(0, |bits: u32, byte| bits << 8 | u32::from(*byte));
        format!("{:06}", (bits & 0x7fff_ffff) % 1_000_000)
    }
}
