//! An etcd cluster to compare with: three members, with TLS for clients and peers. Its load uses
//! the same gRPC library (tonic) and the same number of clients per connection as Conclave's.

mod auth;
mod watch;

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::Context;
use conclave_testkit::Node;
use prost::bytes::Bytes;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint};
use tonic_prost::ProstCodec;

use crate::failover::Killable;
use crate::load::{self, FILL_CLIENTS, Measurement, Mode, Worker};
use crate::runtime::{timeout, wait_until};
use crate::tls_files::TlsFiles;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    /// Durable writes to the leader.
    Put,
    /// Linearizable reads from the leader.
    Get,
}

/// Three members and their files. Dropping it kills them.
pub(crate) struct Etcd {
    /// Only for their ports and processes: etcd takes flags instead of a configuration file.
    members: Vec<Node>,
    files: TlsFiles,
    leader: usize,
    /// Whether requests need a token.
    has_auth: bool,
    _directory: tempfile::TempDir,
}

impl Etcd {
    /// Starts the `etcd` on `PATH`, and waits for a leader.
    pub(crate) async fn start() -> anyhow::Result<Self> {
        let directory = tempfile::tempdir()?;
        let files = TlsFiles::make(directory.path())?;
        let member = |number| {
            let name = format!("m{number}");
            Node::new(Path::new("etcd"), &directory.path().join(&name), &name)
        };
        let members = (0..MEMBERS).map(member).collect::<Result<_, _>>()?;
        let mut etcd = Self { members, files, leader: 0, has_auth: false, _directory: directory };
        (0..MEMBERS).try_for_each(|member| etcd.spawn(member))?;
        etcd.leader = etcd.find_leader().await?;
        Ok(etcd)
    }

    /// Requires a token from now on, as Conclave does. The clients log in as a user with 20
    /// permissions.
    pub(crate) async fn enable_auth(&mut self) -> anyhow::Result<()> {
        auth::enable(&self.channel(self.leader).await?).await?;
        self.has_auth = true;
        Ok(())
    }

    /// Its label in tables.
    pub(crate) fn name(&self) -> &'static str {
        if self.has_auth { "etcd with auth" } else { "etcd" }
    }

    fn spawn(&mut self, member: usize) -> anyhow::Result<()> {
        let node = &self.members[member];
        let (client, peer) = (client_url(node), peer_url(node));
        let cluster = self.members.iter().map(|node| format!("{}={}", node.name, peer_url(node)));
        let mut command = Command::new(&node.program);
        command
            .args(["--name", &node.name, "--data-dir"])
            .arg(node.directory().join("data"))
            .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
            .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
            .args(["--initial-cluster", &Vec::from_iter(cluster).join(",")]);
        for (option, file) in [
            ("--cert-file", &self.files.certificate),
            ("--key-file", &self.files.key),
            ("--peer-cert-file", &self.files.certificate),
            ("--peer-key-file", &self.files.key),
            ("--peer-trusted-ca-file", &self.files.ca),
        ] {
            command.arg(option).arg(file);
        }
        let started = self.members[member].spawn(&mut command);
        started.context("cannot start etcd; install it with `apt install etcd-server`")
    }

    fn pids(&self) -> Vec<u32> {
        self.members.iter().map(|member| member.pid).collect()
    }

    /// The process ID of the first leader.
    pub(crate) fn leader_pid(&self) -> u32 {
        self.members[self.leader].pid
    }

    /// Runs `clients` clients for `duration`, on `keys` existing keys.
    pub(crate) async fn run(
        &self,
        operation: Operation,
        clients: usize,
        duration: Duration,
        keys: usize,
        value_bytes: usize,
    ) -> anyhow::Result<Measurement> {
        let workers = self.workers(operation, clients, keys, value_bytes).await?;
        let name = match operation {
            Operation::Put => "durable put",
            Operation::Get => "linearizable get, leader",
        };
        let label = format!("{}: {name}", self.name());
        load::run(&label, workers, Mode::ClosedLoop, duration, &self.pids()).await
    }

    /// Writes `keys` keys.
    pub(crate) async fn fill(&self, keys: usize, value_bytes: usize) -> anyhow::Result<()> {
        let workers = self.workers(Operation::Put, FILL_CLIENTS, keys, value_bytes).await?;
        load::run_once_each(workers, keys).await
    }

    /// Clients of the leader that cycle through `keys` keys.
    async fn workers(
        &self,
        operation: Operation,
        clients: usize,
        keys: usize,
        value_bytes: usize,
    ) -> anyhow::Result<Vec<KvClient>> {
        let value = Bytes::from("x".repeat(value_bytes));
        let mut channels = Vec::new();
        for _ in 0..clients.div_ceil(CLIENTS_PER_CONNECTION) {
            channels.push(self.channel(self.leader).await?);
        }
        let token = if self.has_auth { Some(auth::log_in(&channels[0]).await?) } else { None };
        let worker = |client: usize| {
            let channel = channels[client % channels.len()].clone();
            KvClient { channel, token: token.clone(), operation, keys, value: value.clone() }
        };
        Ok((0..clients).map(worker).collect())
    }

    async fn channel(&self, member: usize) -> anyhow::Result<Channel> {
        let tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(&self.files.ca_pem));
        let endpoint = Endpoint::from_shared(client_url(&self.members[member]))?
            .tls_config(tls)?
            .tcp_nodelay(true);
        Ok(endpoint.connect().await?)
    }
}

impl Killable for Etcd {
    async fn find_leader(&self) -> anyhow::Result<usize> {
        let mut leader = 0;
        wait_until(START_MAX, "an etcd leader", async || {
            for member in 0..MEMBERS {
                let Ok(channel) = self.channel(member).await else { continue };
                let status: Result<Status, _> = call(&channel, None, STATUS, Empty {}).await;
                let Ok(status) = status else { continue };
                let own_id = status.header.map(|header| header.member_id);
                if status.leader != 0 && own_id == Some(status.leader) {
                    leader = member;
                    return Ok(true);
                }
            }
            Ok(false)
        })
        .await?;
        Ok(leader)
    }

    async fn write(&self, member: usize) -> anyhow::Result<()> {
        let channel = self.channel(member).await?;
        let put = Put { key: "after".into(), value: "b".into() };
        call(&channel, None, PUT, put).await.map(|Empty {}| ())
    }

    fn kill(&mut self, member: usize) -> anyhow::Result<()> {
        Ok(self.members[member].kill()?)
    }

    async fn restart(&mut self, member: usize) -> anyhow::Result<()> {
        self.spawn(member)?;
        let serves = async || Ok(timeout(RESPONSE_MAX, self.write(member)).await.is_ok());
        wait_until(START_MAX, "an etcd member's restart", serves).await
    }
}

struct KvClient {
    channel: Channel,
    token: Option<AsciiMetadataValue>,
    operation: Operation,
    keys: usize,
    value: Bytes,
}

impl Worker for KvClient {
    async fn execute(&mut self, index: usize) -> anyhow::Result<()> {
        let key = Bytes::from(format!("bench/{}", index % self.keys));
        let (channel, token) = (&self.channel, self.token.as_ref());
        match self.operation {
            Operation::Put => {
                let Empty {} =
                    call(channel, token, PUT, Put { key, value: self.value.clone() }).await?;
            }
            Operation::Get => {
                let found: RangeResponse = call(channel, token, RANGE, Range { key }).await?;
                anyhow::ensure!(found.count == 1, "a key is missing");
            }
        }
        Ok(())
    }
}

fn client_url(member: &Node) -> String {
    format!("https://{}", member.api.authority())
}

fn peer_url(member: &Node) -> String {
    format!("https://{}", member.cluster_address)
}

/// Makes a unary gRPC call.
async fn call<Request, Response>(
    channel: &Channel,
    token: Option<&AsciiMetadataValue>,
    path: &'static str,
    message: Request,
) -> anyhow::Result<Response>
where
    Request: prost::Message + 'static,
    Response: prost::Message + Default + 'static,
{
    let mut grpc = Grpc::new(channel.clone());
    grpc.ready().await?;
    let codec = ProstCodec::<Request, Response>::default();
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

/// A linearizable read of one key.
#[derive(Clone, PartialEq, prost::Message)]
struct Range {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
struct RangeResponse {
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
const RESPONSE_MAX: Duration = Duration::from_secs(1);
