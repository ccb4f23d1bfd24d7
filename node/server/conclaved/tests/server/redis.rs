//! A Redis server, and a secrets engine that issues its users.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, bail};
use conclave_mount::{
    Engine, EngineError, ErrorCode, Lease, MountOptions, NewLease, Operation, Request, Response,
    Route, Storage,
};
use futures::future::{BoxFuture, FutureExt};
use rustix::process::{Signal, getpid, kill_process};
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;

use crate::grpc::{POLLS_MAX, pause};

/// A running server. Dropping it kills it.
pub(crate) struct Redis {
    process: Child,
    pub(crate) socket: PathBuf,
}

impl Redis {
    /// Starts a server without persistence, on a Unix socket.
    pub(crate) async fn start(directory: &Path) -> anyhow::Result<Self> {
        let socket = directory.join("redis.sock");
        let process = Command::new(conclave_testkit::program("redis-server"))
            .args(["--port", "0", "--save", "", "--unixsocket"])
            .arg(&socket)
            .current_dir(directory)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .spawn()
            .context("redis-server cannot be started")?;
        let redis = Self { process, socket };
        for _ in 0..POLLS_MAX {
            if send(&redis.socket, "PING").await.is_ok() {
                return Ok(redis);
            }
            pause().await;
        }
        bail!("Redis does not respond")
    }

    /// All users except `default`.
    pub(crate) async fn users(&self) -> anyhow::Result<BTreeSet<String>> {
        let users = send(&self.socket, "ACL USERS").await?;
        Ok(users.into_iter().filter(|user| user != "default").collect())
    }

    pub(crate) async fn accepts(&self, user: &str, password: &str) -> bool {
        send(&self.socket, &format!("AUTH {user} {password}")).await.is_ok()
    }
}

impl Drop for Redis {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Sends one command on a new connection, and returns the strings of the reply.
async fn send(socket: &Path, command: &str) -> anyhow::Result<Vec<String>> {
    let mut stream = BufReader::new(UnixStream::connect(socket).await?);
    stream.write_all(format!("{command}\r\n").as_bytes()).await?;
    let head = read_line(&mut stream).await?;
    let rest = head.get(1..).unwrap_or_default();
    match head.as_bytes().first() {
        Some(b'+' | b':') => Ok(vec![rest.to_owned()]),
        Some(b'*') => {
            let mut strings = Vec::new();
            for _ in 0..rest.parse()? {
                read_line(&mut stream).await.context("the length")?;
                strings.push(read_line(&mut stream).await?);
            }
            Ok(strings)
        }
        _ => bail!("Redis replied {head:?}"),
    }
}

async fn read_line(stream: &mut BufReader<UnixStream>) -> anyhow::Result<String> {
    let mut line = String::new();
    stream.read_line(&mut line).await?;
    Ok(line.trim_end().to_owned())
}

/// `users/<seconds>` issues a user with that TTL.
pub(crate) struct RedisUsers {
    pub(crate) socket: PathBuf,
    /// The step at which this process is killed.
    pub(crate) killed_at: String,
}

impl RedisUsers {
    /// Kills this process if `step` is the chosen one.
    fn kill_if(killed_at: &str, step: &str) {
        if killed_at == step {
            let _ = kill_process(getpid(), Signal::KILL);
        }
    }

    /// Creates a user. The process may be killed before, after, or a moment later.
    async fn create_user(
        socket: PathBuf,
        killed_at: String,
        command: String,
    ) -> Result<(), EngineError> {
        Self::kill_if(&killed_at, "before the user is created");
        send(&socket, &command).await.map_err(unavailable)?;
        Self::kill_if(&killed_at, "after the user is created");
        if let Some(ms) = killed_at.strip_suffix(" ms later").and_then(|ms| ms.parse().ok()) {
            let killer = move || {
                std::thread::park_timeout(Duration::from_millis(ms));
                kill_process(getpid(), Signal::KILL)
            };
            let _ = std::thread::Builder::new().name("killer".to_owned()).spawn(killer);
        }
        Ok(())
    }
}

fn unavailable(error: anyhow::Error) -> EngineError {
    EngineError::new(ErrorCode::Unavailable, error.to_string())
}

impl Engine for RedisUsers {
    fn kind(&self) -> &'static str {
        "redis-users"
    }

    fn routes(&self, _: &MountOptions) -> &'static [Route] {
        const ROUTES: &[Route] =
            &[Route::new("users/:seconds", &[Operation::Read], "Issue a user.")];
        ROUTES
    }

    fn lends_outside(&self) -> bool {
        true
    }

    fn handle<'a>(
        &'a self,
        request: &'a Request,
        _: &'a mut dyn Storage,
    ) -> BoxFuture<'a, Result<Response, EngineError>> {
        Self::kill_if(&self.killed_at, "before the lease is recorded");
        let seconds = request.path.strip_prefix("users/").and_then(|text| text.parse().ok());
        let (name, password) = request.unique.split_at(8);
        let (name, password) = (hex::encode(name), hex::encode(password));
        let command = format!("ACL SETUSER {name} on >{password} ~* +@read");
        let effect = Self::create_user(self.socket.clone(), self.killed_at.clone(), command);
        let ttl_ms = seconds.unwrap_or(60) * 1000;
        let private = name.clone().into();
        let lease = NewLease { ttl_ms, renewable: true, private, ..NewLease::default() };
        let response = Response::json(&json!({"username": name, "password": password}));
        let leased = response
            .map(|response| response.with_lease(lease.after(Duration::from_secs(1), effect)));
        async move { leased }.boxed()
    }

    fn revoke<'a>(
        &'a self,
        lease: &'a Lease,
        _: &'a mut dyn Storage,
    ) -> BoxFuture<'a, Result<(), EngineError>> {
        async move {
            Self::kill_if(&self.killed_at, "before the user is removed");
            let name = std::str::from_utf8(&lease.private).unwrap_or_default();
            send(&self.socket, &format!("ACL DELUSER {name}")).await.map_err(unavailable)?;
            Self::kill_if(&self.killed_at, "after the user is removed");
            Ok(())
        }
        .boxed()
    }
}
