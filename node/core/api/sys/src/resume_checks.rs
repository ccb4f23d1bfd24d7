//! The checks before an imported cluster is resumed: Vault is down, and has rotated no password
//! since the snapshot.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use conclave_barrier::NamespaceId;
use conclave_kernel::mounts::{MountRecord, MountStorage};
use conclave_kernel::{Error, ErrorCode, Kernel};
use conclave_mount::internal::Claim;
use conclave_mount::{Storage, TlsOptions};
use futures::{FutureExt, StreamExt, stream};
use serde::Serialize;
use serde_json::Value;

use crate::import_record::Origin;

/// The results, by path or address.
#[derive(Default, Serialize)]
pub(crate) struct Checks {
    passed: Vec<String>,
    pub(crate) failed: BTreeMap<String, String>,
    unchecked: BTreeMap<String, String>,
}

/// A row with a password.
struct Login {
    namespace: NamespaceId,
    mount: MountRecord,
    /// The mount's path with its namespace.
    base: String,
    row: String,
}

impl Checks {
    /// A check that does not finish within `limit` fails, so that slow servers hide nothing.
    pub(crate) async fn run(
        kernel: &Kernel,
        origin: &Origin,
        now_ms: u64,
        limit: Duration,
    ) -> Result<Self, Error> {
        let (mut checks, mut tasks) = (Self::default(), Vec::new());
        if origin.addresses.is_empty() {
            checks
                .add("Vault".into(), Err(untestable("its address is unknown; use -vault-address")));
        }
        for address in &origin.addresses {
            let outcome = check_is_down(kernel, address, &origin.cluster_id);
            tasks.push(async move { (format!("Vault at {address}"), outcome.await) }.boxed());
        }
        let deadline = kernel.ports.clock.monotonic() + limit;
        for login in checks.find_logins(kernel)? {
            tasks.push(login.check(kernel, now_ms, deadline).boxed());
        }
        let mut outcomes = stream::iter(tasks).buffer_unordered(CONCURRENCY).boxed();
        while let Some((name, outcome)) = outcomes.next().await {
            checks.add(name, outcome);
        }
        checks.passed.sort();
        Ok(checks)
    }

    /// One line for each check that has not passed.
    pub(crate) fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (label, results) in [("failed", &self.failed), ("not checked", &self.unchecked)] {
            lines.extend(results.iter().map(|(name, cause)| format!("{label}: {name}: {cause}")));
        }
        lines
    }

    fn add(&mut self, name: String, outcome: Result<(), Error>) {
        let Err(error) = outcome else { return self.passed.push(name) };
        let is_untestable = error.code == ErrorCode::UnsupportedOperation;
        let results = if is_untestable { &mut self.unchecked } else { &mut self.failed };
        results.insert(name, error.message.replace(char::is_control, " "));
    }

    fn find_logins(&mut self, kernel: &Kernel) -> Result<Vec<Login>, Error> {
        let mut namespaces = BTreeMap::from([(String::new(), NamespaceId::ROOT)]);
        for namespace in kernel.namespaces.at(&mut kernel.transaction())?.below("") {
            namespaces.insert(namespace.path.clone(), namespace.id()?);
        }
        let mut logins = Vec::new();
        for (path, id) in namespaces {
            match self.find_in_namespace(kernel, &path, id) {
                Ok(found) => logins.extend(found),
                Err(error) => {
                    let is_sealed = error.code == ErrorCode::Sealed;
                    let cause = if is_sealed { untestable(&error.message) } else { error };
                    self.add(format!("namespace /{path}"), Err(cause));
                }
            }
        }
        Ok(logins)
    }

    fn find_in_namespace(
        &mut self,
        kernel: &Kernel,
        path: &str,
        namespace: NamespaceId,
    ) -> Result<Vec<Login>, Error> {
        let (mut tx, mut logins) = (kernel.transaction(), Vec::new());
        kernel.enter(&mut tx, namespace)?;
        for mount in kernel.mounts.at(&mut tx)?.mounts().filter(|mount| !mount.is_built_in()) {
            let base = format!("{path}{}", mount.path);
            let engine = kernel.engines.of(mount)?;
            if let Some(Claim::Manual(advice)) = engine.coverage().map(|it| it.password_check) {
                self.add(base, Err(untestable(advice)));
                continue;
            }
            let mut storage = MountStorage::new(&mut tx, mount);
            for pattern in engine.password_rows() {
                for row in matching_rows(&mut storage, pattern)? {
                    logins.push(Login { namespace, mount: mount.clone(), base: base.clone(), row });
                }
            }
        }
        Ok(logins)
    }
}

impl Login {
    async fn check(
        self,
        kernel: &Kernel,
        now_ms: u64,
        deadline: Duration,
    ) -> (String, Result<(), Error>) {
        let Self { namespace, mount, base, mut row } = self;
        let limit = deadline.saturating_sub(kernel.ports.clock.monotonic()).min(LOGIN_TIME_MAX);
        let mut outcome = Err(Error::invalid("the check timed out"));
        if !limit.is_zero() {
            let check = Box::pin(kernel.check_password(namespace, &mount, &mut row, now_ms));
            outcome = kernel.ports.within(limit, check).await.unwrap_or(outcome);
        }
        (base + &row, outcome)
    }
}

fn matching_rows(storage: &mut dyn Storage, pattern: &str) -> Result<Vec<String>, Error> {
    let Some((directory, _)) = pattern.split_once("/:") else {
        return Ok(Vec::from_iter(storage.contains(pattern)?.then(|| pattern.to_owned())));
    };
    let mut names: Vec<String> = Vec::new();
    loop {
        let page = storage.list(directory, names.last().map(String::as_str), 1000)?;
        if page.names.is_empty() {
            return Ok(names.iter().map(|name| format!("{directory}/{name}")).collect());
        }
        names.extend(page.names);
    }
}

/// Only a refused connection or a sealed Vault passes. Behind a firewall or a failing proxy, Vault may
/// still reach the databases.
///
/// The request has no credentials, and Vault's CA is unknown, so its certificate is not verified.
async fn check_is_down(kernel: &Kernel, address: &str, cluster_id: &str) -> Result<(), Error> {
    let url = format!("{}/v1/sys/health", address.trim_end_matches('/'));
    let request = http::Request::get(url).body(Bytes::new()).ok();
    let request = request.filter(|it| matches!(it.uri().scheme_str(), Some("http" | "https")));
    let request = request.ok_or_else(|| Error::invalid("this is not an http or https URL"))?;
    let tls = TlsOptions { skip_verify: true, ..TlsOptions::default() };
    let response = kernel.ports.within(PROBE_TIME_MAX, kernel.network().http(request, &tls)).await;
    let health: Value = match response.map_err(|_| may_run("the address does not respond"))? {
        Ok(response) => serde_json::from_slice(response.body()).unwrap_or_default(),
        Err(error) if error.message.to_lowercase().contains("connection refused") => return Ok(()),
        Err(error) => return Err(may_run(&error.message)),
    };
    let is_other = !health["conclave_version"].is_null()
        || health["cluster_id"].as_str().is_some_and(|id| ![id, ""].contains(&cluster_id));
    match health["sealed"].as_bool() {
        _ if is_other => Err(untestable("another cluster has this address now")),
        Some(true) => Ok(()),
        Some(false) => Err(Error::invalid(
            "it is unsealed, so both clusters would rotate the same passwords; stop it",
        )),
        None => Err(may_run("the response is not Vault's")),
    }
}

fn may_run(cause: &str) -> Error {
    Error::invalid(format!("{cause}, so Vault may still be running; make sure that it is stopped"))
}

fn untestable(cause: &str) -> Error {
    Error::new(ErrorCode::UnsupportedOperation, cause)
}

const CONCURRENCY: usize = 8;
const LOGIN_TIME_MAX: Duration = Duration::from_secs(15);
const PROBE_TIME_MAX: Duration = Duration::from_secs(5);
