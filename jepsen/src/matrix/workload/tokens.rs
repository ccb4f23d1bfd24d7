//! Token revocation, and credentials that work only once.

use conclave_testkit::Response;
use serde_json::{Value, json};

use super::credentials::{Issuer, TTL};
use crate::http::NodeClient;
use crate::matrix::client::{Connection, Failure, configure};
use crate::response::ResponseExt;

/// A token and its child. Revoking the parent must invalidate both at the same instant.
pub(super) struct TokenTrees;

impl Issuer for TokenTrees {
    type Credential = [String; 2];

    async fn set_up(&self, root: &NodeClient) -> anyhow::Result<()> {
        let policy = r#"path "auth/token/create" { capabilities = ["update"] }"#;
        configure(root, "sys/policies/acl/parent", json!({"policy": policy})).await
    }

    async fn issue(&self, http: &mut Connection, _: usize) -> Result<[String; 2], Failure> {
        let body = json!({"policies": ["parent"], "ttl": TTL});
        let parent = http.post("auth/token/create", &body).await?.string("/auth/client_token")?;
        let child = http.send("POST", "auth/token/create", Some(&parent), &[], &body).await?;
        Ok([parent, child.string("/auth/client_token")?])
    }

    async fn is_valid(
        &self,
        http: &mut Connection,
        tokens: &[String; 2],
        child: bool,
    ) -> Result<bool, Failure> {
        is_granted(look_up_self(http, &tokens[usize::from(child)]).await?, &[403])
    }

    async fn invalidate(
        &self,
        http: &mut Connection,
        [parent, _]: &[String; 2],
    ) -> Result<Value, Failure> {
        http.post("auth/token/revoke", &json!({"token": parent})).await?.check_ok("revocation")?;
        Ok(Value::Null)
    }
}

/// Exactly the first use of each credential must succeed. A lookup does not consume it.
pub(super) struct SingleUse;

#[derive(Clone)]
pub(super) enum Secret {
    Token(String),
    AppRole(String),
    Wrapped(String),
}

impl Issuer for SingleUse {
    type Credential = Secret;

    const INVALIDATE: &str = "use";

    async fn set_up(&self, root: &NodeClient) -> anyhow::Result<()> {
        configure(root, "sys/auth/approle", json!({"type": "approle"})).await?;
        let role = json!({"role_id": ROLE_ID, "secret_id_num_uses": 1, "secret_id_ttl": TTL});
        configure(root, "auth/approle/role/once", role).await
    }

    async fn issue(&self, http: &mut Connection, key: usize) -> Result<Secret, Failure> {
        Ok(match key % 3 {
            0 => {
                let body = json!({"policies": ["default"], "num_uses": 1, "ttl": TTL});
                let response = http.post("auth/token/create", &body).await?;
                Secret::Token(response.string("/auth/client_token")?)
            }
            1 => {
                let response = http.post("auth/approle/role/once/secret-id", &json!({})).await?;
                Secret::AppRole(response.string("/data/secret_id")?)
            }
            _ => {
                let (headers, body) = ([("X-Vault-Wrap-TTL", TTL)], json!({"key": key}));
                let response =
                    http.send("POST", "sys/wrapping/wrap", None, &headers, &body).await?;
                Secret::Wrapped(response.string("/wrap_info/token")?)
            }
        })
    }

    async fn is_valid(
        &self,
        http: &mut Connection,
        secret: &Secret,
        _: bool,
    ) -> Result<bool, Failure> {
        let (path, body) = match secret {
            Secret::Token(token) => ("auth/token/lookup", json!({"token": token})),
            Secret::AppRole(id) => {
                ("auth/approle/role/once/secret-id/lookup", json!({"secret_id": id}))
            }
            Secret::Wrapped(token) => ("sys/wrapping/lookup", json!({"token": token})),
        };
        is_granted(http.post(path, &body).await?, &[204, 400, 403, 404])
    }

    async fn invalidate(&self, http: &mut Connection, secret: &Secret) -> Result<Value, Failure> {
        let response = match secret {
            Secret::Token(token) => look_up_self(http, token).await?,
            Secret::AppRole(id) => {
                let body = json!({"role_id": ROLE_ID, "secret_id": id});
                http.send("POST", "auth/approle/login", Some(""), &[], &body).await?
            }
            Secret::Wrapped(token) => {
                http.send("POST", "sys/wrapping/unwrap", Some(token), &[], &json!({})).await?
            }
        };
        Ok(json!({"valid": is_granted(response, &[400, 403])?}))
    }
}

async fn look_up_self(http: &mut Connection, token: &str) -> Result<Response, Failure> {
    http.send("GET", "auth/token/lookup-self", Some(token), &[], &Value::Null).await
}

fn is_granted(response: Response, denials: &[u16]) -> Result<bool, Failure> {
    Ok(response.check(&[&[200], denials].concat(), "a request with a credential")?.status == 200)
}

const ROLE_ID: &str = "single-use-role";
