//! The plugin without a node: its storage is a map, and nothing authorizes or audits a request.
//! No host can get a higher rate from it.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use conclave_mount::catalog::{PluginType, Program};
use conclave_plugin::{Callbacks, Instance, Namespace, PluginHost, Settings, Status};
use futures::future::{BoxFuture, FutureExt as _};
use prost::Message;

use super::{SECRETS, secret};
use crate::load::{self, Measurement, Mode, Worker};
use crate::runtime::wait_until;

/// A running plugin with [`SECRETS`] secrets.
pub(super) struct Alone {
    instance: Arc<Instance>,
    _host: PluginHost,
}

impl Alone {
    /// Starts the program `kv` in `directory`.
    pub(super) async fn start(directory: &Path, sha256: &str) -> anyhow::Result<Self> {
        let host = PluginHost::new(Settings::new(directory), conclave_system::ports());
        let mut program = Program::default();
        (program.command, program.sha256) = ("kv".into(), hex::decode(sha256)?);
        let namespace = Namespace::new([0; 16], "");
        let instance = host.open(PluginType::Secret, "kv", &program, &namespace).await?;
        let broker_id = instance.serve(Arc::new(Storage::default())).await?;
        let config = [("version".into(), "2".into())].into();
        let setup = Setup { broker_id, config, uuid: "bench".into() };
        let refusal: String = instance.call("/pb.Backend/Setup", &setup).await?;
        ensure!(refusal.is_empty(), "{refusal}");
        instance.call::<_, ()>("/pb.Backend/Initialize", &()).await?;
        let alone = Self { instance: instance.into(), _host: host };
        let is_ready = async || Ok(alone.client("update").execute(0).await.is_ok());
        wait_until(UPGRADE_TIME_MAX, "the plugin to upgrade its storage", is_ready).await?;
        load::run_once_each(vec![alone.client("update")], SECRETS).await?;
        Ok(alone)
    }

    pub(super) async fn measure_reads(
        &self,
        clients: usize,
        duration: Duration,
    ) -> anyhow::Result<Measurement> {
        let workers = vec![self.client("read"); clients];
        load::run("the plugin alone: GET", workers, Mode::ClosedLoop, duration, &[]).await
    }

    fn client(&self, operation: &'static str) -> Client {
        Client { instance: self.instance.clone(), operation }
    }
}

#[derive(Clone)]
struct Client {
    instance: Arc<Instance>,
    operation: &'static str,
}

impl Worker for Client {
    async fn execute(&mut self, number: usize) -> anyhow::Result<()> {
        let data = if self.operation == "read" { "{}".into() } else { secret(number) };
        let (operation, path) = (self.operation.into(), format!("data/{}", number % SECRETS));
        let call = Call { request: Request { operation, path, data } };
        let reply: Reply = self.instance.call("/pb.Backend/HandleRequest", &call).await?;
        let data = reply.response.context("the plugin returned nothing")?.data;
        ensure!(data.contains("created_time"), "the plugin returned {data}");
        Ok(())
    }
}

/// The encoded entries, by key.
#[derive(Default)]
struct Storage(Mutex<BTreeMap<String, Bytes>>);

impl Callbacks for Storage {
    fn call<'a>(&'a self, method: &'a str, request: Bytes) -> BoxFuture<'a, Result<Bytes, Status>> {
        let response = self.serve(method, request);
        std::future::ready(response.map_err(|error| Status::unknown(error.to_string()))).boxed()
    }
}

impl Storage {
    /// The response to `Get` has the same encoding as the argument of `Put`. An empty message is a
    /// success, or the default of whatever else the plugin asks for.
    fn serve(&self, method: &str, request: Bytes) -> Result<Bytes, prost::DecodeError> {
        let mut entries = self.0.lock().expect("no holder panics");
        match method {
            "/pb.Storage/Get" => {
                return Ok(entries.get(&String::decode(request)?).cloned().unwrap_or_default());
            }
            "/pb.Storage/Put" => entries.insert(Put::decode(request.clone())?.entry.key, request),
            "/pb.Storage/Delete" => entries.remove(&String::decode(request)?),
            _ => None,
        };
        Ok(Bytes::new())
    }
}

#[derive(Message)]
struct Setup {
    #[prost(uint32, tag = "1")]
    broker_id: u32,
    #[prost(btree_map = "string, string", tag = "2")]
    config: BTreeMap<String, String>,
    #[prost(string, tag = "3")]
    uuid: String,
}

#[derive(Message)]
struct Call {
    #[prost(message, required, tag = "2")]
    request: Request,
}

#[derive(Message)]
struct Request {
    #[prost(string, tag = "3")]
    operation: String,
    #[prost(string, tag = "4")]
    path: String,
    #[prost(string, tag = "5")]
    data: String,
}

#[derive(Message)]
struct Reply {
    #[prost(message, optional, tag = "1")]
    response: Option<Response>,
}

#[derive(Message)]
struct Response {
    #[prost(string, tag = "3")]
    data: String,
}

#[derive(Message)]
struct Put {
    #[prost(message, required, tag = "1")]
    entry: Entry,
}

#[derive(Message)]
struct Entry {
    #[prost(string, tag = "1")]
    key: String,
}

const UPGRADE_TIME_MAX: Duration = Duration::from_secs(30);
