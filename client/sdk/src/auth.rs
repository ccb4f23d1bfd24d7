//! The result of a login.

use std::time::{Duration, Instant};

use serde::Deserialize;

use crate::value::deserialize;
use crate::{Client, Error, Login, LoginRequest, Token};

/// A token, and a client that uses it.
#[derive(Debug, Clone)]
pub struct Auth {
    /// A client with the token.
    pub client: Client,
    /// The token.
    pub token: Token,
    /// The token's accessor; empty for a batch token.
    pub accessor: String,
    /// The token's policies.
    pub policies: Vec<String>,
    /// The TTL at the time of the login; zero if the token does not expire.
    pub ttl: Duration,
    /// Whether the token can be renewed.
    pub renewable: bool,
    /// False if the method presented an existing token, as `token_file` does.
    pub is_new: bool,
    pub(crate) issued: Instant,
    pub(crate) creation_ttl_s: u64,
    /// Whether each request spends one of the token's `num_uses`.
    pub has_limited_uses: bool,
}

/// The `auth` field of a login, or the data of a token lookup.
#[derive(Deserialize)]
struct Fields {
    #[serde(alias = "id")]
    client_token: Token,
    accessor: Option<String>,
    policies: Option<Vec<String>>,
    #[serde(alias = "ttl")]
    lease_duration: u64,
    creation_ttl: Option<u64>,
    renewable: Option<bool>,
    num_uses: Option<i64>,
}

impl Client {
    /// Logs in once. A [`TokenSource`](crate::TokenSource) also renews the token and logs in again.
    pub async fn login(&self, login: &mut Login) -> Result<Auth, Error> {
        let mut resumed = None;
        if let Some(token) = &login.resumed {
            let (client, path) = (self.with_token(token)?, "auth/token/lookup-self".into());
            resumed = Box::pin(Auth::obtain(LoginRequest { client, path, body: None })).await.ok();
        }
        let auth = match resumed {
            Some(auth) => auth,
            None => Box::pin(Auth::obtain(login.prepare(self).await?)).await?,
        };
        login.resumed = None;
        Ok(auth)
    }
}

impl Auth {
    async fn obtain(request: LoginRequest) -> Result<Self, Error> {
        let response = request.send(None).await?;
        let fields: Fields = deserialize(response.auth.as_ref().unwrap_or(&response.data))?;
        if fields.client_token.expose().is_empty() {
            let message = "this login requires MFA; use `conclave login`".into();
            return Err(Error::Config { message });
        }
        let client = request.client.with_token(&fields.client_token)?;
        let has_limited_uses = fields.num_uses.is_some_and(|uses| uses != 0);
        Ok(Self {
            client: if has_limited_uses { client.without_request_ids() } else { client },
            token: fields.client_token,
            accessor: fields.accessor.unwrap_or_default(),
            policies: fields.policies.unwrap_or_default(),
            ttl: Duration::from_secs(fields.lease_duration),
            renewable: fields.renewable.unwrap_or(false),
            is_new: response.auth.is_some(),
            issued: response.asked,
            creation_ttl_s: fields.creation_ttl.unwrap_or(0),
            has_limited_uses,
        })
    }
}
