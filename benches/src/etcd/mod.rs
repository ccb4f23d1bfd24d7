//! Debian's etcd beside us in the same run: three members, TLS on clients and peers, the same
//! client library (tonic), the same number of clients a connection.

mod auth;
mod watch;

use std::process::Stdio;
use std::time::Duration;

use anyhow::Context;
use prost::bytes::Bytes;
use tokio::process::{Child, Command};
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint};
use tonic_prost::ProstCodec;

use crate::failover::Mortal;
use crate::load::{self, FILLERS, Figures, Pace, Work};
use crate::runtime::{until, within};
use crate::tls_files::{TlsFiles, free_ports};

/// What the clients do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    /// Durable writes to the leader.
    Put,
    /// Linearizable reads from the leader.
    Get,
}

/// Three members and their files.
pub(crate) struct Etcd {
    members: Vec<Child>,
    /// For clients, and for peers.
    urls: [Vec<String>; 2],
    files: TlsFiles,
    leader: usize,
    /// Whether it serves only who has logged in.
    has_auth: bool,
    directory: tempfile::TempDir,
}

impl Etcd {
    /// Starts them on free ports; an error that says what to install where `etcd` is not there.
    pub(crate) async fn start() -> anyhow::Result<Self> {
        let directory = tempfile::tempdir()?;
        let files = TlsFiles::make(directory.path())?;
        let ports = free_ports(2 * MEMBERS)?;
        let urls = [&ports[..MEMBERS], &ports[MEMBERS..]]
            .map(|ports| ports.iter().map(|port| format!("https://127.0.0.1:{port}")).collect());
        let mut etcd =
            Self { members: Vec::new(), urls, files, leader: 0, has_auth: false, directory };
        for number in 0..MEMBERS {
            etcd.members.push(etcd.spawn(number)?);
        }
        etcd.leader = etcd.leader().await?;
        Ok(etcd)
    }

    /// From now on its clients bring a token, as ours do, of a user with 20 permissions.
    pub(crate) async fn enable_auth(&mut self) -> anyhow::Result<()> {
        auth::require(&self.channel(self.leader).await?).await?;
        self.has_auth = true;
        Ok(())
    }

    /// What tables call it.
    pub(crate) fn name(&self) -> &'static str {
        if self.has_auth { "etcd with auth" } else { "etcd" }
    }

    fn spawn(&self, number: usize) -> anyhow::Result<Child> {
        let place = self.directory.path().join(format!("m{number}"));
        let [client, peer] = self.urls.each_ref().map(|urls| &urls[number]);
        let cluster = self.urls[1].iter().enumerate().map(|(n, url)| format!("m{n}={url}"));
        let cluster: Vec<_> = cluster.collect();
        let mut command = Command::new("etcd");
        command
            .args(["--name", &format!("m{number}"), "--data-dir"])
            .arg(&place)
            .args(["--listen-client-urls", client, "--advertise-client-urls", client])
            .args(["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer])
            .args(["--initial-cluster", &cluster.join(",")]);
        for (option, file) in [
            ("--cert-file", &self.files.certificate),
            ("--key-file", &self.files.key),
            ("--peer-cert-file", &self.files.certificate),
            ("--peer-key-file", &self.files.key),
            ("--peer-trusted-ca-file", &self.files.ca),
        ] {
            command.arg(option).arg(file);
        }
        command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(std::fs::File::create(place.with_extension("log"))?)
            .kill_on_drop(true)
            .spawn()
            .context("cannot start etcd; install it with `apt install etcd-server`")
    }

    /// Processes of the members.
    pub(crate) fn pids(&self) -> Vec<u32> {
        self.members.iter().filter_map(Child::id).collect()
    }

    /// The process of the first leader.
    pub(crate) fn leader_pid(&self) -> anyhow::Result<u32> {
        self.members[self.leader].id().context("it has exited")
    }

    /// Runs `clients` clients for `span`, on so many keys that are there.
    pub(crate) async fn run(
        &self,
        operation: Operation,
        clients: usize,
        span: Duration,
        keys: usize,
        value_bytes: usize,
    ) -> anyhow::Result<Figures> {
        let works = self.works(operation, clients, keys, value_bytes).await?;
        let name = match operation {
            Operation::Put => "durable put",
            Operation::Get => "linearizable get, leader",
        };
        load::run(&format!("{}: {name}", self.name()), works, Pace::Closed, span, &self.pids())
            .await
    }

    /// Writes so many keys.
    pub(crate) async fn fill(&self, keys: usize, value_bytes: usize) -> anyhow::Result<()> {
        let works = self.works(Operation::Put, FILLERS, keys, value_bytes).await?;
        load::each(works, keys).await
    }

    /// Clients of the leader, which go through `keys` keys.
    async fn works(
        &self,
        operation: Operation,
        clients: usize,
        keys: usize,
        value_bytes: usize,
    ) -> anyhow::Result<Vec<One>> {
        let value = Bytes::from("x".repeat(value_bytes));
        let mut channels = Vec::new();
        for _ in 0..clients.div_ceil(CLIENTS_PER_CONNECTION) {
            channels.push(self.channel(self.leader).await?);
        }
        let token = if self.has_auth { Some(auth::log_in(&channels[0]).await?) } else { None };
        let one = |client: usize| {
            let channel = channels[client % channels.len()].clone();
            One { channel, token: token.clone(), operation, keys, value: value.clone() }
        };
        Ok((0..clients).map(one).collect())
    }

    /// Ends the members.
    pub(crate) async fn stop(mut self) -> anyhow::Result<()> {
        for member in &mut self.members {
            member.kill().await?;
        }
        Ok(())
    }

    async fn channel(&self, member: usize) -> anyhow::Result<Channel> {
        let tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(&self.files.ca_text));
        let endpoint =
            Endpoint::from_shared(self.urls[0][member].clone())?.tls_config(tls)?.tcp_nodelay(true);
        Ok(endpoint.connect().await?)
    }
}

impl Mortal for Etcd {
    async fn leader(&self) -> anyhow::Result<usize> {
        let mut leader = 0;
        until(START_MAX, "an etcd leader", async || {
            for member in 0..MEMBERS {
                let Ok(channel) = self.channel(member).await else { continue };
                let status: Result<Status, _> = call(&channel, None, STATUS, Empty {}).await;
                let Ok(status) = status else { continue };
                let me = status.header.map(|header| header.member_id);
                if status.leader != 0 && me == Some(status.leader) {
                    leader = member;
                    return Ok(true);
                }
            }
            Ok(false)
        })
        .await?;
        Ok(leader)
    }

    async fn write(&self, place: usize) -> anyhow::Result<()> {
        let channel = self.channel(place).await?;
        let put = Put { key: "after".into(), value: "b".into() };
        call(&channel, None, PUT, put).await.map(|Empty {}| ())
    }

    async fn kill(&mut self, place: usize) -> anyhow::Result<()> {
        Ok(self.members[place].kill().await?)
    }

    async fn restart(&mut self, place: usize) -> anyhow::Result<()> {
        self.members[place] = self.spawn(place)?;
        let serves = async || Ok(within(ANSWER_MAX, self.write(place)).await.is_ok());
        until(START_MAX, "an etcd member's restart", serves).await
    }
}

struct One {
    channel: Channel,
    token: Option<AsciiMetadataValue>,
    operation: Operation,
    keys: usize,
    value: Bytes,
}

impl Work for One {
    async fn once(&mut self, turn: usize) -> anyhow::Result<()> {
        let key = Bytes::from(format!("bench/{}", turn % self.keys));
        let (channel, token) = (&self.channel, self.token.as_ref());
        match self.operation {
            Operation::Put => {
                let Empty {} =
                    call(channel, token, PUT, Put { key, value: self.value.clone() }).await?;
            }
            Operation::Get => {
                let found: Found = call(channel, token, RANGE, Range { key }).await?;
                anyhow::ensure!(found.count == 1, "a key is missing");
            }
        }
        Ok(())
    }
}

/// One unary call.
async fn call<Q, A>(
    channel: &Channel,
    token: Option<&AsciiMetadataValue>,
    path: &'static str,
    message: Q,
) -> anyhow::Result<A>
where
    Q: prost::Message + 'static,
    A: prost::Message + Default + 'static,
{
    let mut grpc = Grpc::new(channel.clone());
    grpc.ready().await?;
    let codec = ProstCodec::<Q, A>::default();
    let path = PathAndQuery::from_static(path);
    let mut request = tonic::Request::new(message);
    if let Some(token) = token {
        request.metadata_mut().insert("token", token.clone());
    }
    Ok(grpc.unary(request, path, codec).await?.into_inner())
}

/// The part of etcd's v3 API that is needed here (etcd 3.4, `rpc.proto`).
const PUT: &str = "/etcdserverpb.KV/Put";
const RANGE: &str = "/etcdserverpb.KV/Range";
const STATUS: &str = "/etcdserverpb.Maintenance/Status";

#[derive(Clone, PartialEq, prost::Message)]
struct Put {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    value: Bytes,
}

/// One key, linearizable.
#[derive(Clone, PartialEq, prost::Message)]
struct Range {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Found {
    #[prost(int64, tag = "4")]
    count: i64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Empty {}

#[derive(Clone, PartialEq, prost::Message)]
struct Header {
    #[prost(uint64, tag = "2")]
    member_id: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Status {
    #[prost(message, optional, tag = "1")]
    header: Option<Header>,
    #[prost(uint64, tag = "4")]
    leader: u64,
}

const MEMBERS: usize = 3;
const CLIENTS_PER_CONNECTION: usize = 8;
const START_MAX: Duration = Duration::from_secs(30);
const ANSWER_MAX: Duration = Duration::from_secs(1);
