//! A Redis of the test's own, and an engine that lends users of it.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, bail};
use conclave_mount::{
    Engine, EngineError, ErrorCode, Lease, MountOptions, NewLease, Operation, Request, Response,
    Route, Storage,
};
use conclave_server::system;
use futures::future::{BoxFuture, FutureExt};
use rustix::process::{Signal, getpid, kill_process};
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;

/// The server; dropped, it is killed.
pub(crate) struct Redis {
    process: Child,
    pub(crate) socket: PathBuf,
}

impl Redis {
    /// Starts one that keeps nothing and can be reached on this machine alone.
    pub(crate) async fn start(directory: &Path) -> anyhow::Result<Self> {
        let socket = directory.join("redis.sock");
        let process = Command::new("redis-server")
            .args(["--port", "0", "--save", "", "--unixsocket"])
            .arg(&socket)
            .current_dir(directory)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .spawn()
            .context("redis-server cannot be started")?;
        let redis = Self { process, socket };
        for _ in 0..POLLS_MAX {
            if ask(&redis.socket, "PING").await.is_ok() {
                return Ok(redis);
            }
            system::ports().clock.sleep(POLL).await;
        }
        bail!("Redis does not answer")
    }

    /// The users that it has beside its own.
    pub(crate) async fn users(&self) -> anyhow::Result<BTreeSet<String>> {
        let users = ask(&self.socket, "ACL USERS").await?;
        Ok(users.into_iter().filter(|user| user != "default").collect())
    }

    pub(crate) async fn lets_in(&self, user: &str, password: &str) -> bool {
        ask(&self.socket, &format!("AUTH {user} {password}")).await.is_ok()
    }
}

impl Drop for Redis {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// One command on a connection of its own, and the texts of its answer.
async fn ask(socket: &Path, command: &str) -> anyhow::Result<Vec<String>> {
    let mut stream = BufReader::new(UnixStream::connect(socket).await?);
    stream.write_all(format!("{command}\r\n").as_bytes()).await?;
    let head = read_line(&mut stream).await?;
    let rest = head.get(1..).unwrap_or_default();
    match head.as_bytes().first() {
        Some(b'+' | b':') => Ok(vec![rest.to_owned()]),
        Some(b'*') => {
            let mut texts = Vec::new();
            for _ in 0..rest.parse()? {
                read_line(&mut stream).await.context("the length")?;
                texts.push(read_line(&mut stream).await?);
            }
            Ok(texts)
        }
        _ => bail!("Redis says {head:?}"),
    }
}

async fn read_line(stream: &mut BufReader<UnixStream>) -> anyhow::Result<String> {
    let mut line = String::new();
    stream.read_line(&mut line).await?;
    Ok(line.trim_end().to_owned())
}

/// `users/<seconds>` lends a user for so long.
pub(crate) struct RedisUsers {
    pub(crate) socket: PathBuf,
    /// The step at which this process is killed.
    pub(crate) killed_at: String,
}

impl RedisUsers {
    /// As `kill -9` would, if it is this step.
    fn pass(killed_at: &str, step: &str) {
        if killed_at == step {
            let _ = kill_process(getpid(), Signal::KILL);
        }
    }

    /// Makes a user, and may be killed before, behind, or a moment later.
    async fn make(socket: PathBuf, killed_at: String, command: String) -> Result<(), EngineError> {
        Self::pass(&killed_at, "before the user is made");
        ask(&socket, &command).await.map_err(unavailable)?;
        Self::pass(&killed_at, "when the user is made");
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
            &[Route::new("users/:seconds", &[Operation::Read], "Lends a user.")];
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
        Self::pass(&self.killed_at, "before anything is intended");
        let seconds = request.path.strip_prefix("users/").and_then(|text| text.parse().ok());
        let (name, password) = request.unique.split_at(8);
        let (name, password) = (hex::encode(name), hex::encode(password));
        let command = format!("ACL SETUSER {name} on >{password} ~* +@read");
        let effect = Self::make(self.socket.clone(), self.killed_at.clone(), command);
        let ttl_ms = seconds.unwrap_or(60) * 1000;
        let private = name.clone().into();
        let lease = NewLease { ttl_ms, renewable: true, private, ..NewLease::default() };
        let answer = Response::json(&json!({"username": name, "password": password}));
        let lent = answer.map(|answer| answer.lend(lease.after(Duration::from_secs(1), effect)));
        async move { lent }.boxed()
    }

    fn revoke<'a>(
        &'a self,
        lease: &'a Lease,
        _: &'a mut dyn Storage,
    ) -> BoxFuture<'a, Result<(), EngineError>> {
        async move {
            Self::pass(&self.killed_at, "before the user is removed");
            let name = std::str::from_utf8(&lease.private).unwrap_or_default();
            ask(&self.socket, &format!("ACL DELUSER {name}")).await.map_err(unavailable)?;
            Self::pass(&self.killed_at, "when the user is removed");
            Ok(())
        }
        .boxed()
    }
}

const POLL: Duration = Duration::from_millis(20);
const POLLS_MAX: u32 = 500;
