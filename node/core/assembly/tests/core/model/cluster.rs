//! The system under test: a core, its background work, and the external systems that it changes.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use conclave_core::history::Flush;
use conclave_core::testing::{Bench, parsed_or_null};
use conclave_core::{
    Client, ClientRequest, Core, CoreParts, EngineRegistry, Error, ErrorCode, NoAuditSinks,
    Operation, Wrap, WrapFormat,
};
use conclave_engines::{Cubbyhole, Kv};
use conclave_kernel::testing::finish;
use conclave_mount::Engine;
use conclave_mount::testing::{ExternalSystem, Inline, LeasingEngine};
use conclave_ports::{Ports, Spawn};
use futures::future::{BoxFuture, FutureExt, ready};
use serde_json::{Value, json};

use super::destination::Receivers;
use crate::cheap_hashes;

const NODE: &str = "local";
pub(super) const DAY_MS: u64 = 86_400_000;

/// A request without its token.
#[derive(Clone)]
pub(super) struct Call {
    pub(super) operation: Operation,
    pub(super) path: String,
    pub(super) body: Value,
    pub(super) is_wrapped: bool,
    /// The client's certificate, as DER in Base64.
    pub(super) certificate: Option<String>,
}

pub(super) fn post(path: impl Into<String>, body: Value) -> Call {
    let operation = Operation::Write;
    Call { operation, path: path.into(), body, is_wrapped: false, certificate: None }
}

pub(super) fn get(path: impl Into<String>) -> Call {
    Call { operation: Operation::Read, ..post(path, json!({})) }
}

pub(super) fn delete(path: impl Into<String>) -> Call {
    Call { operation: Operation::Delete, ..get(path) }
}

/// A JSON string, or an empty one for any other value.
pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

pub(super) struct Cluster {
    pub(super) bench: Bench,
    pub(super) database: Arc<Database>,
    pub(super) receivers: Arc<Receivers>,
    /// The engines besides KV and cubbyhole.
    engines: Vec<Arc<dyn Engine>>,
    sync_tasks: Arc<Mutex<Vec<BoxFuture<'static, ()>>>>,
}

pub(super) struct Backup {
    pub(super) state: conclave_core::testing::Backup,
    /// Its last revision.
    pub(super) revision: u64,
}

impl Cluster {
    pub(super) fn new() -> Self {
        let database = Arc::new(Database::default());
        let engines: Vec<Arc<dyn Engine>> = vec![
            Arc::new(conclave_auth::AppRole::new()),
            Arc::new(cheap_hashes::userpass(Arc::new(Inline))),
            Arc::new(conclave_cert::auth()),
            Arc::new(conclave_pki::engine()),
            Arc::new(LeasingEngine { kind: "db", outside: Some(database.clone()) }),
        ];
        let bench = engines.iter().cloned().fold(Bench::new(), Bench::with_engine);
        let (receivers, sync_tasks) = Default::default();
        let mut cluster = Self { bench, database, receivers, engines, sync_tasks };
        cluster.restart();
        cluster.tick();
        cluster
    }

    /// Sends a request from 10.0.0.1. The response has the form of the HTTP API's.
    pub(super) fn send(&self, token: Option<&str>, call: &Call) -> Result<Value, Error> {
        let (path, query) = call.path.split_once('?').unwrap_or((&call.path, ""));
        let mut request = self.bench.request_as(token, call.operation, path, &call.body);
        request
            .query
            .extend(query.split_once('=').map(|(name, value)| (name.into(), value.into())));
        request.client = Some(IpAddr::from([10, 0, 0, 1]));
        request.wrap =
            call.is_wrapped.then_some(Wrap { ttl_ms: 20 * DAY_MS, format: WrapFormat::Token });
        let mut client = Client::default();
        let chain = call.certificate.iter().map(|der| BASE64_STANDARD.decode(der).unwrap());
        client.certificates.extend(chain);
        let served = finish(self.bench.core.serve(&ClientRequest::new(request, client), None));
        let response = served.map_err(|reply| reply.error)?.response;
        Ok(json!({
            "data": parsed_or_null(response.data),
            "auth": parsed_or_null(response.auth),
            "wrap_info": parsed_or_null(response.wrap_info),
            "warnings": response.warnings,
            "lease_id": response.lease_id,
        }))
    }

    /// Reads a path with the root token.
    pub(super) fn inspect(&self, path: &str) -> Option<Value> {
        Some(self.send(Some(&self.bench.root_token), &get(path)).ok()?["data"].take())
    }

    /// Lets so little time pass that the latest history is often only in memory.
    pub(super) fn tick(&self) {
        self.bench.wait_ms(300);
        self.flush(Flush::IfDue);
    }

    pub(super) fn flush(&self, flush: Flush) {
        let history = self.bench.core.history();
        finish(history.flush(flush, |batch| history.append(NODE, batch))).unwrap();
    }

    /// Runs the leader's background work: revocations, erasure and compaction.
    pub(super) fn maintain(&self) {
        self.flush(Flush::Now);
        self.bench.tend();
        self.bench.maintain(2);
        finish(self.bench.core.history().maintain(&[NODE.to_owned()])).unwrap();
    }

    /// Discards everything that the node has in memory.
    pub(super) fn restart(&mut self) {
        let (bench, sync) = (&self.bench, self.sync_tasks.clone());
        let mut engines = self.engines.clone();
        engines.extend([Arc::new(Kv::new()) as Arc<dyn Engine>, Arc::new(Cubbyhole::new())]);
        let spawn = Arc::new(Tasks { sync, others: bench.ports.spawn.clone() });
        let parts = CoreParts {
            barrier: bench.barrier.clone(),
            engines: EngineRegistry::new(engines).with_network(self.receivers.clone()),
            operator: bench.node.clone(),
            audit_places: Arc::new(NoAuditSinks),
            ports: Ports { spawn, ..bench.ports.clone() },
            workers: bench.workers.clone(),
        };
        self.bench.core = Arc::new(Core::new(parts, bench.settings.clone().into()).unwrap());
        self.bench.core.history().start();
        self.flush(Flush::Now);
    }

    /// Runs the leader's secrets sync for three seconds.
    pub(super) fn sync(&self) {
        for _ in 0..3 {
            self.bench.wait_ms(1000);
            finish(self.bench.core.tend_sync()).unwrap();
            let tasks = std::mem::take(&mut *self.sync_tasks.lock().unwrap());
            tasks.into_iter().for_each(finish);
        }
    }

    /// How far the wall clock is behind the cluster time.
    pub(super) fn clock_lag_ms(&self) -> u64 {
        self.bench.now_ms() - self.bench.ports.clock.wall_ms()
    }

    pub(super) fn set_clock_lag_ms(&self, lag_ms: u64) {
        self.bench.world.wall_behind_ms.store(lag_ms, Ordering::Relaxed);
    }

    pub(super) fn back_up(&self) -> Backup {
        Backup { state: self.bench.back_up(), revision: self.bench.ledger.revision() }
    }

    /// Returns an independent cluster with the current state and the same external systems.
    pub(super) fn freeze(&self) -> Self {
        self.with_bench(self.bench.freeze())
    }

    /// Promotes this frozen replica by force, at the time that `old` has reached.
    pub(super) fn promote(self, old: &Self) -> Self {
        let mut promoted = old.with_bench(self.bench.fork());
        promoted.bench.advance_clock_ms(old.bench.now_ms() - self.bench.now_ms());
        promoted.restart();
        promoted
    }

    fn with_bench(&self, bench: Bench) -> Self {
        let (database, receivers) = (self.database.clone(), self.receivers.clone());
        let (engines, sync_tasks) = (self.engines.clone(), Arc::default());
        let cluster = Self { bench, database, receivers, engines, sync_tasks };
        cluster.set_clock_lag_ms(self.clock_lag_ms());
        cluster
    }
}

/// Keeps the tasks of secrets sync apart, because the bench polls a task only once.
struct Tasks {
    sync: Arc<Mutex<Vec<BoxFuture<'static, ()>>>>,
    others: Arc<dyn Spawn>,
}

impl Spawn for Tasks {
    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>) {
        match name {
            "sync" => self.sync.lock().unwrap().push(task),
            _ => self.others.spawn(name, task),
        }
    }
}

/// An external system with one account for each lease.
#[derive(Default)]
pub(super) struct Database {
    accounts: Mutex<BTreeSet<String>>,
    is_down: AtomicBool,
}

impl Database {
    pub(super) fn has(&self, account: &str) -> bool {
        self.accounts.lock().unwrap().contains(account)
    }

    pub(super) fn set_down(&self, is_down: bool) {
        self.is_down.store(is_down, Ordering::Relaxed);
    }

    fn change(&self, change: impl FnOnce(&mut BTreeSet<String>) -> bool) -> Result<(), Error> {
        if self.is_down.load(Ordering::Relaxed) {
            return Err(Error::new(ErrorCode::Unavailable, "the database is down"));
        }
        change(&mut self.accounts.lock().unwrap());
        Ok(())
    }
}

impl ExternalSystem for Database {
    fn take(self: Arc<Self>, key: String) -> BoxFuture<'static, Result<(), Error>> {
        async move { self.change(|accounts| accounts.insert(key)) }.boxed()
    }

    fn give_back<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        ready(self.change(|accounts| accounts.remove(key))).boxed()
    }
}
