//! A cluster with one mount of the engine under test.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use conclave_core::testing::{Bench, parsed};
use conclave_core::{Core, CoreParts, EngineRegistry, NoAuditSinks};
use conclave_kernel::mounts::MountRecord;
use conclave_kernel::testing::finish;
use conclave_kernel::transaction::update;
use conclave_mount::testing::Inline;
use conclave_mount::{
    Class, Context, Engine, EngineError, MountOptions, Operation, Request, Route,
};
use serde_json::{Value, json};

use super::hosts::Hosts;

/// An engine, or one of its versions.
#[derive(Clone)]
pub(super) struct Subject {
    pub(super) engine: Arc<dyn Engine>,
    pub(super) options: MountOptions,
}

pub(super) struct Site {
    pub(super) bench: Bench,
    pub(super) subject: Subject,
    pub(super) hosts: Arc<Hosts>,
    /// The mount's path, with its slash.
    pub(super) mount: &'static str,
}

/// A function of an engine's `import` module, which stores an object without calling its server.
pub(super) type Importer = fn(&mut Context<'_>) -> Result<(), EngineError>;

impl Subject {
    /// Every version of every engine of `conclaved`.
    pub(super) fn all() -> Vec<Self> {
        let mut subjects = Vec::new();
        for engine in &*ENGINES {
            let subject = |options| Self { engine: engine.clone(), options };
            let versions = engine.versions().iter();
            subjects.extend(versions.map(|&it| subject([("version".into(), it.into())].into())));
            subjects.extend(engine.versions().is_empty().then(|| subject(MountOptions::new())));
        }
        subjects
    }

    /// Its name in the table of samples, such as `auth/aws` or `kv-v2`.
    pub(super) fn name(&self) -> String {
        let class = if self.engine.class() == Class::Auth { "auth/" } else { "" };
        let version = self.options.get("version").map(|it| format!("-v{it}")).unwrap_or_default();
        format!("{class}{}{version}", self.engine.kind())
    }

    pub(super) fn routes(&self) -> &'static [Route] {
        self.engine.routes(&self.options)
    }
}

impl Site {
    /// Starts a cluster whose trash is on, and mounts the engine.
    pub(super) fn new(subject: Subject) -> Self {
        let site = Self::unmounted(subject);
        site.enable();
        site
    }

    /// [`Self::new`] without the mount.
    pub(super) fn unmounted(subject: Subject) -> Self {
        let mount = match subject.engine.class() {
            _ if subject.engine.facts().is_per_token => "cubbyhole/",
            Class::Secret => "m/",
            Class::Auth => "auth/m/",
        };
        let site = Self { bench: Bench::new(), subject, hosts: Arc::default(), mount }.connected();
        site.system("sys/config/trash", &json!({"retention": "7d"}));
        site
    }

    /// Mounts the engine, unless every cluster has it.
    pub(super) fn enable(&self) {
        let Subject { engine, options } = &self.subject;
        let path = if engine.class() == Class::Auth { "sys/auth/m" } else { "sys/mounts/m" };
        if !engine.facts().is_per_token {
            self.system(path, &json!({"type": engine.kind(), "options": options}));
        }
    }

    /// Promotes a copy of the cluster. Both halves reach the same hosts.
    pub(super) fn fork(&self) -> Self {
        let (subject, hosts) = (self.subject.clone(), self.hosts.clone());
        Self { bench: self.bench.fork(), subject, hosts, mount: self.mount }.connected()
    }

    /// Replaces the bench's node by one that has the engine and the network.
    fn connected(mut self) -> Self {
        let bench = &self.bench;
        let engines = ENGINES.iter().chain([&self.subject.engine]).cloned().collect();
        let parts = CoreParts {
            barrier: bench.barrier.clone(),
            engines: EngineRegistry::new(engines).with_network(self.hosts.clone()),
            operator: bench.node.clone(),
            audit_places: Arc::new(NoAuditSinks),
            ports: bench.ports.clone(),
            workers: bench.workers.clone(),
        };
        self.bench.core = Arc::new(Core::new(parts, bench.settings.clone().into()).unwrap());
        self
    }

    /// The API path of a path within the mount.
    pub(super) fn path(&self, path: &str) -> String {
        [self.mount, path].concat()
    }

    /// Writes to a path outside the mount.
    pub(super) fn system(&self, path: &str, body: &Value) -> Value {
        self.bench.write(path, body).unwrap_or_else(|error| panic!("POST {path}: {error}"))
    }

    pub(super) fn post(&self, path: &str, body: &Value) -> Value {
        self.system(&self.path(path), body)
    }

    pub(super) fn delete(&self, path: &str) {
        let outcome = self.bench.delete(&self.path(path));
        outcome.unwrap_or_else(|error| panic!("DELETE {path}: {error}"));
    }

    /// What a read shows of an object, without the metadata of a KV version; `null` if it is missing.
    pub(super) fn shown(&self, path: &str) -> Value {
        let read = self.bench.call(Operation::Read, &self.path(path), &json!({}));
        let read = read.unwrap_or_default();
        read.get("data").cloned().unwrap_or(read)
    }

    /// Sends a read with one query parameter to a path outside the mount.
    pub(super) fn query(&self, path: &str, name: &str, value: &str) -> Value {
        let request = self.bench.query_request(Operation::Read, path, &[(name, value)]);
        parsed(self.bench.send(&request).unwrap().data)
    }

    /// Calls `run` as the handler of a write, and commits what it does.
    pub(super) fn import(
        &self,
        path: &str,
        body: &Value,
        run: impl Fn(&mut Context<'_>) -> Result<(), EngineError>,
    ) {
        let (kernel, mount) = (self.bench.kernel(), self.record());
        let outcome = finish(update(&self.bench.barrier, |tx, now_ms| {
            let mut request = Request::internal(path, now_ms, mount.view(&kernel.settings).into());
            request.body = body.to_string().into();
            kernel.in_mount(tx, &mount, &request, &run)
        }));
        outcome.unwrap_or_else(|error| panic!("the import of {path}: {error}"));
    }

    /// Makes a job of the mount due.
    pub(super) fn schedule(&self, job: &str) {
        self.import(job, &Value::Null, |cx| cx.schedule(job, Duration::ZERO));
    }

    /// Whether a job is scheduled and has not failed.
    pub(super) fn is_waiting(&self, job: &str) -> bool {
        let (tx, mount) = (&mut self.bench.transaction(), self.record());
        self.bench.kernel().job_error(tx, &mount.id, job).unwrap().is_some_and(|it| it.is_empty())
    }

    /// Lets a node of `old` return, and returns the findings of the repair.
    pub(super) fn repair_from(&self, old: &Self) -> Vec<Value> {
        let report = self.bench.repair_from(&old.bench);
        let findings = report["findings"].as_array().unwrap().clone();
        // Only the jobs and revocations that the repair has scheduled may be unfinished.
        let running = findings.iter().filter(|it| it["status"] == "repairing").count();
        let unfinished = (running > 0).then(|| format!("unfinished repairs: {running}"));
        assert_eq!(report["incomplete"], json!(unfinished.as_slice()), "{findings:?}");
        findings
    }

    pub(super) fn record(&self) -> Arc<MountRecord> {
        let mounts = self.bench.kernel().mounts.at(&mut self.bench.transaction()).unwrap();
        mounts.get(self.mount).unwrap().clone()
    }
}

static ENGINES: LazyLock<Vec<Arc<dyn Engine>>> = LazyLock::new(|| {
    let plugins = conclave_server::plugins();
    [plugins.storage_engines.unwrap()(Arc::new(Inline)), plugins.engines].concat()
});
