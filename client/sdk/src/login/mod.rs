//! Login methods, shared by programs, the agent, `conclave run` and `conclave login`.
//!
//! A method is a row of [`METHODS`]. It takes its settings once, and gathers fresh credentials for
//! every login.

mod approle;
mod cert;
mod cloud;
mod http;
mod jwt;
mod password;
mod settings;
mod source;
mod token;

use std::fmt;
use std::future::pending;
use std::pin::Pin;
use std::time::Duration;

use serde_json::{Map, Value};

use crate::{Client, Error, LogicalResponse, Operation, Token, runtime};
use settings::Settings;
pub(crate) use settings::parse_bool;
use source::Source;
pub(crate) use source::read_secret;

const METHODS: &[(&str, Configure)] = &[
    ("approle", approle::configure),
    ("aws", cloud::aws::configure),
    ("azure", cloud::azure::configure),
    ("cert", cert::configure),
    ("gcp", cloud::gcp::configure),
    ("github", token::configure_github),
    ("jwt", jwt::configure),
    ("kubernetes", jwt::configure_kubernetes),
    ("ldap", password::configure),
    ("okta", password::configure),
    ("radius", password::configure),
    ("token_file", token::configure_file),
    ("userpass", password::configure),
];

/// An auth method with its settings, for [`Client::login`] or a [`TokenSource`](crate::TokenSource).
pub struct Login {
    /// Empty, or with a final slash.
    namespace: String,
    mount: String,
    repeats: bool,
    method: Box<dyn Method>,
    unknown: Map<String, Value>,
    /// The token of an earlier process, until a login succeeds.
    pub(crate) resumed: Option<Token>,
}

impl Login {
    /// Takes a method's name and its settings as in the `config` map of Vault Agent's `auto_auth`
    /// block. A credential such as `jwt` can also be given directly, as the name of an environment
    /// variable in `jwt_env`, or as a path in `jwt_file`.
    pub fn new(method: &str, settings: Map<String, Value>) -> Result<Self, Error> {
        let Some((name, configure)) = METHODS.iter().find(|(name, _)| *name == method) else {
            let known = Vec::from_iter(Self::methods()).join(", ");
            return Err(invalid(format!("unknown auth method {method:?}; use one of {known}")));
        };
        let mut settings = Settings { method: name, remaining: settings };
        let method = configure(&mut settings)?;
        Ok(Self {
            namespace: String::new(),
            mount: (*name).to_owned(),
            repeats: false,
            method,
            unknown: settings.remaining,
            resumed: None,
        })
    }

    /// The names that [`Self::new`] accepts.
    pub fn methods() -> impl Iterator<Item = &'static str> {
        METHODS.iter().map(|(name, _)| *name)
    }

    /// An AppRole login.
    pub fn approle(role_id: &str, secret_id: &str) -> Result<Self, Error> {
        Self::from_pairs("approle", &[("role_id", role_id), ("secret_id", secret_id)])
    }

    /// A JWT login.
    pub fn jwt(role: &str, jwt: &str) -> Result<Self, Error> {
        Self::from_pairs("jwt", &[("role", role), ("jwt", jwt)])
    }

    /// A login with the pod's service account token.
    pub fn kubernetes(role: &str) -> Result<Self, Error> {
        Self::from_pairs("kubernetes", &[("role", role)])
    }

    /// A login with a user name and password.
    pub fn userpass(username: &str, password: &str) -> Result<Self, Error> {
        Self::from_pairs("userpass", &[("username", username), ("password", password)])
    }

    /// Like [`Self::new`], for settings that are all strings.
    pub fn from_pairs(method: &str, settings: &[(&str, &str)]) -> Result<Self, Error> {
        Self::new(
            method,
            settings.iter().map(|&(name, value)| (name.into(), value.into())).collect(),
        )
    }

    /// Sets the mount path, with or without `auth/`. The default is the method's name.
    pub fn with_mount(self, mount: &str) -> Self {
        let mount = mount.trim_matches('/');
        Self { mount: mount.strip_prefix("auth/").unwrap_or(mount).to_owned(), ..self }
    }

    /// Sets the namespace of the mount, relative to the client's. Other requests are not affected.
    pub fn with_namespace(self, namespace: &str) -> Self {
        let namespace = format!("{}/", namespace.trim_matches('/'));
        Self { namespace: namespace.trim_start_matches('/').to_owned(), ..self }
    }

    /// Makes the first [`Client::login`] return this token of an earlier process, if it is still
    /// valid, so that its leases are kept.
    pub fn resuming(self, token: Token) -> Self {
        Self { resumed: Some(token), ..self }
    }

    /// Makes a [`TokenSource`](crate::TokenSource) log in again when the file with the JWT or
    /// password changes. Returns false if the method has no such file.
    pub fn repeat_on_new_credentials(&mut self) -> bool {
        self.repeats = true;
        matches!(self.method.polled(), Some((Source::File { .. }, _)))
    }

    /// Polls the credential's file, and returns when that calls for another login.
    pub(crate) async fn poll(&mut self) {
        let Some((source, period)) = self.method.polled() else { return pending().await };
        loop {
            runtime::sleep(period).await;
            if source.refresh() && self.repeats {
                return;
            }
        }
    }

    /// The settings that the method does not use.
    pub fn unknown_settings(&self) -> &Map<String, Value> {
        &self.unknown
    }

    /// Logs in and returns the raw response, wrapped if `wrap_ttl` is set.
    pub async fn send(
        &mut self,
        client: &Client,
        wrap_ttl: Option<&str>,
    ) -> Result<LogicalResponse, Error> {
        self.prepare(client).await?.send(wrap_ttl).await
    }

    /// Gathers the credentials for a caller that sends the request itself, for example with MFA.
    pub async fn prepare(&mut self, client: &Client) -> Result<LoginRequest, Error> {
        let client = client.without_token();
        let Credentials { body, username, client: own } = self.method.credentials(&client).await?;
        let path = match (&body, username) {
            (None, _) => "auth/token/lookup-self".to_owned(),
            (_, None) => format!("{}auth/{}/login", self.namespace, self.mount),
            (_, Some(username)) => {
                format!("{}auth/{}/login/{username}", self.namespace, self.mount)
            }
        };
        Ok(LoginRequest { client: own.unwrap_or(client), path, body })
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").field("mount", &self.mount).finish_non_exhaustive()
    }
}

/// A login that is ready to be sent.
#[non_exhaustive]
pub struct LoginRequest {
    /// The client to send it with.
    pub client: Client,
    /// The API path.
    pub path: String,
    /// The data to write. `None` if the client already has a token, which a read validates.
    pub body: Option<Value>,
}

impl LoginRequest {
    pub(crate) async fn send(&self, wrap_ttl: Option<&str>) -> Result<LogicalResponse, Error> {
        let mut logical = self.client.logical();
        if let Some(ttl) = wrap_ttl {
            logical = logical.with_wrap_ttl(ttl)?;
        }
        let operation = if self.body.is_some() { Operation::Write } else { Operation::Read };
        logical.call(operation, &self.path, self.body.as_ref()).await
    }
}

type Configure = fn(&mut Settings) -> Result<Box<dyn Method>, Error>;
type Pending<'a> = Pin<Box<dyn Future<Output = Result<Credentials, Error>> + Send + 'a>>;

trait Method: Send + Sync {
    /// Gathers the credentials for one login. `client` has no token.
    fn credentials<'a>(&'a mut self, client: &'a Client) -> Pending<'a>;

    /// The credential that is also read between logins, and how often.
    fn polled(&mut self) -> Option<(&mut Source, Duration)> {
        None
    }
}

#[derive(Default)]
struct Credentials {
    body: Option<Value>,
    /// The last segment of the login path, for methods that have one.
    username: Option<String>,
    /// Replaces the caller's client.
    client: Option<Client>,
}

impl Credentials {
    /// Null fields are omitted.
    fn body(mut body: Value) -> Self {
        if let Value::Object(fields) = &mut body {
            fields.retain(|_, value| !value.is_null());
        }
        Self { body: Some(body), ..Self::default() }
    }
}

fn invalid(message: String) -> Error {
    Error::Config { message }
}
