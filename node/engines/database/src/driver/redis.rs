//! Redis and Valkey, through their access control lists.

use conclave_mount::{EngineError, TlsOptions};
use futures::future::{FutureExt, RemoteHandle};
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, RedisConnectionInfo, RedisError, Value};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::{
    Action, Change, Driver, Failure, FailureKind, Login, Node, Outcome, Session, decoded, invalid,
};
use crate::details::Details;

pub(crate) struct Redis {
    host: String,
    port: u16,
    tls: Option<(TlsConnector, ServerName<'static>)>,
    /// The command that writes the server's users to its disk; empty for none.
    save: &'static [&'static str],
}

struct RedisSession {
    connection: MultiplexedConnection,
    save: &'static [&'static str],
    _task: RemoteHandle<()>,
}

impl Redis {
    pub(crate) fn new(details: &Details) -> Result<Self, EngineError> {
        let host = details.required("host")?.trim().trim_matches(['[', ']']).to_owned();
        let port = u16::try_from(details.integer("port")?).ok();
        let port = port.ok_or_else(|| EngineError::invalid("'port' must be from 1 to 65535"))?;
        let save: &[&str] = match details.choice("persistence_mode", &["ACLFILE", "REWRITE"])? {
            "ACLFILE" => &["ACL", "SAVE"],
            "REWRITE" => &["CONFIG", "REWRITE"],
            _ => &[],
        };
        let tls = details.flag("tls")?.then(|| tls(details, &host)).transpose()?;
        Ok(Self { host, port: if port == 0 { 6379 } else { port }, tls, save })
    }

    async fn open(&self, login: &Login, node: &Node) -> Result<Box<dyn Session>, Failure> {
        let unreachable = |error: std::io::Error| FailureKind::Unknown.with(error.to_string());
        let addresses = node.resolve(&self.host, self.port).await?;
        let stream = TcpStream::connect(addresses.as_slice()).await.map_err(unreachable)?;
        stream.set_nodelay(true).map_err(unreachable)?;
        let mut session = match &self.tls {
            Some((connector, name)) => {
                let stream = connector.connect(name.clone(), stream).await.map_err(unreachable)?;
                self.start(stream, node).await?
            }
            None => self.start(stream, node).await?,
        };
        if !login.password.is_empty() {
            let username = if login.username.is_empty() { "default" } else { &login.username };
            session.send(&["AUTH", username, &login.password]).await?;
        }
        session.ping().await?;
        Ok(Box::new(session))
    }

    async fn start(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        node: &Node,
    ) -> Result<RedisSession, Failure> {
        let info = RedisConnectionInfo::default().set_skip_set_lib_name();
        let config = AsyncConnectionConfig::new().set_response_timeout(None);
        let started = Box::pin(MultiplexedConnection::new_with_config(&info, stream, config)).await;
        let (connection, task) = started.map_err(|error| failure(&error))?;
        Ok(RedisSession { connection, save: self.save, _task: node.drive(task) })
    }
}

impl Driver for Redis {
    fn login(&self) -> Login {
        Login::from_url(None, None)
    }

    fn check(&self, change: &Change) -> Result<(), Failure> {
        if change.action == Action::Create { rules(change).map(drop) } else { Ok(()) }
    }

    fn connect<'a>(&'a self, login: &'a Login, node: &'a Node) -> Outcome<'a, Box<dyn Session>> {
        self.open(login, node).boxed()
    }
}

impl Session for RedisSession {
    /// An administrator who may run only `ACL` cannot run `PING`.
    fn ping(&mut self) -> Outcome<'_, ()> {
        self.send(&["ACL", "WHOAMI"]).map(|reply| reply.map(drop)).boxed()
    }

    fn exists<'a>(&'a mut self, creation: &'a Change) -> Outcome<'a, bool> {
        async move { Ok(self.send(&["ACL", "GETUSER", &creation.username]).await? != Value::Nil) }
            .boxed()
    }

    fn apply<'a>(&'a mut self, change: &'a Change) -> Outcome<'a, ()> {
        async move {
            let (name, password) = (change.username.as_str(), format!(">{}", change.password()));
            match change.action {
                Action::Create => {
                    let rules = rules(change)?;
                    let mut command = vec!["ACL", "SETUSER", name, "on", &password];
                    command.extend(rules.iter().map(String::as_str));
                    self.send(&command).await?
                }
                Action::Renew => return Ok(()),
                Action::Revoke => self.send(&["ACL", "DELUSER", name]).await?,
                Action::SetPassword | Action::SetOwnPassword => {
                    if !self.exists(change).await? {
                        return Err(FailureKind::Rejected.with("the user does not exist"));
                    }
                    self.send(&["ACL", "SETUSER", name, "resetpass", &password]).await?
                }
            };
            if self.save.is_empty() {
                return Ok(());
            }
            // The change has happened, so a failure here is not a rejection.
            let saved = self.send(self.save).await;
            saved.map(drop).map_err(|failure| FailureKind::Unknown.with(failure.message))
        }
        .boxed()
    }
}

impl RedisSession {
    /// Arguments are length-prefixed, so they need no quoting.
    async fn send(&mut self, arguments: &[&str]) -> Result<Value, Failure> {
        let mut command = redis::Cmd::new();
        command.arg(arguments);
        command.query_async(&mut self.connection).await.map_err(|error| failure(&error))
    }
}

fn tls(details: &Details, host: &str) -> Result<(TlsConnector, ServerName<'static>), EngineError> {
    let options = TlsOptions {
        ca_pem: details.text("ca_cert")?,
        client_certificate_pem: details.text("tls_cert")?,
        client_key_pem: details.text("tls_key")?,
        skip_verify: details.flag("insecure_tls")?,
        ..TlsOptions::default()
    };
    let name = ServerName::try_from(host.to_owned())
        .map_err(|_| EngineError::invalid("'host' is not a host name or an IP address"))?;
    Ok((conclave_network::TlsClientOptions::new(&options).build()?.into(), name))
}

fn rules(creation: &Change) -> Result<Vec<String>, Failure> {
    let Some(statement) = creation.statements.first() else {
        return Ok(vec!["~*".into(), "+@read".into()]);
    };
    serde_json::from_str(&decoded(statement)).map_err(|_| {
        invalid(r#"'creation_statements' must be a JSON array of ACL rules: ["~*", "+@read"]"#)
    })
}

fn failure(error: &RedisError) -> Failure {
    let kind = match error.code() {
        Some("WRONGPASS" | "NOAUTH") => FailureKind::Denied,
        Some("ERR" | "NOPERM") => FailureKind::Rejected,
        _ => FailureKind::Unknown,
    };
    // An unknown command is quoted with its arguments, which may be cut anywhere in a password.
    kind.with(error.to_string().split(", with args beginning").next().unwrap_or_default())
}
