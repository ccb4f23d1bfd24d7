//! The kinds of access that a half can revoke.

use serde_json::{Value, json};

use super::{Request, TTL};
use crate::matrix::client::Client;

#[derive(Debug, Clone, Copy)]
pub(super) enum Kind {
    Token,
    /// A token that loses its only policy.
    Policy,
    SecretId,
    Certificate,
    Lease,
}

pub(super) const KINDS: [Kind; 5] =
    [Kind::Token, Kind::Policy, Kind::SecretId, Kind::Certificate, Kind::Lease];

pub(super) struct Credential {
    /// Identifies it in the history.
    arguments: Value,
    check: Request,
    revoke: Request,
    renew: Option<Request>,
}

impl Credential {
    pub(super) async fn issue(
        client: &mut Client<'_>,
        kind: Kind,
        name: String,
    ) -> anyhow::Result<Self> {
        let (arguments, mut renew) = (json!({"name": format!("{name} ({kind:?})")}), None);
        let mut issue =
            async |request: Request| request.ok(client, "issue", arguments.clone()).await;
        let (check, revoke) = match kind {
            Kind::Token | Kind::Policy => {
                let policy = format!("sys/policies/acl/{name}");
                issue(Request::post(&policy, json!({"policy": POLICY}))).await?;
                let body = json!({"policies": [name], "ttl": TTL});
                let issued = issue(Request::post("auth/token/create", body)).await?;
                let token = &issued["auth"]["client_token"];
                renew = Some(Request::post("auth/token/renew-self", json!({})).with_token(token));
                let revoke = match kind {
                    Kind::Policy => Request::delete(&policy),
                    _ => Request::post("auth/token/revoke", json!({"token": token})),
                };
                (Request::get("kv/config").with_token(token), revoke)
            }
            Kind::SecretId => {
                let issued = issue(Request::post(SECRET_IDS, json!({}))).await?;
                let id = &issued["data"]["secret_id"];
                (
                    Request::post("auth/approle/login", json!({"role_id": "app", "secret_id": id})),
                    Request::post(&format!("{SECRET_IDS}/destroy"), json!({"secret_id": id})),
                )
            }
            Kind::Certificate => {
                let issued =
                    issue(Request::post("pki/issue/app", json!({"common_name": name}))).await?;
                let serial = issued["data"]["serial_number"].as_str().unwrap_or_default();
                (
                    Request::get(&format!("pki/cert/{serial}")),
                    Request::post("pki/revoke", json!({"serial_number": serial})),
                )
            }
            Kind::Lease => {
                let id = issue(Request::get("database/creds/long")).await?["lease_id"].take();
                (
                    Request::post("sys/leases/lookup", json!({"lease_id": id})),
                    Request::post("sys/leases/revoke", json!({"lease_id": id, "sync": true})),
                )
            }
        };
        Ok(Self { arguments, check, revoke, renew })
    }

    pub(super) async fn revoke(&self, client: &mut Client<'_>) -> anyhow::Result<()> {
        self.revoke.ok(client, "revoke", self.arguments.clone()).await.map(drop)
    }

    /// Rewrites a token's record, which must not outweigh its revocation in the other half.
    pub(super) async fn renew(&self, client: &mut Client<'_>) -> anyhow::Result<()> {
        let Some(renew) = &self.renew else { return Ok(()) };
        renew.ok(client, "renew", self.arguments.clone()).await.map(drop)
    }

    pub(super) async fn check(&self, client: &mut Client<'_>) -> anyhow::Result<()> {
        self.check.send(client, "check", self.arguments.clone()).await.map(drop)
    }
}

const POLICY: &str = r#"path "kv/config" { capabilities = ["read"] }"#;
const SECRET_IDS: &str = "auth/approle/role/app/secret-id";
