//! Imports hand-written records into a core in memory.

use std::sync::Arc;

use conclave_core::testing::Bench;
use conclave_mount::{Engine, EngineError, Operation};
use conclave_report::Report;
use conclave_seal::Share;
use serde_json::{Value, json};

use crate::snapshot::testing::{self as snapshot, DATA_KEY, SEAL_KEY, State};
use crate::target::block_on;
use crate::{Cluster, Records};

/// The storage prefix of the root namespace's `identity/` mount.
pub(crate) const IDENTITY: &str = "logical/identity-uuid/";
/// The storage prefix of its `cubbyhole/` mount.
pub(crate) const CUBBYHOLE: &str = "logical/cubbyhole-uuid/";

/// The storage of a Vault.
pub(crate) struct Vault {
    pub(crate) state: State,
    /// Shares that are entered after Vault's own.
    pub(crate) more_shares: String,
    /// The settings and `api_addr` in its configuration file.
    pub(crate) file: Option<(conclave_kernel::Settings, String)>,
    /// Whether the import reads a copy of its files.
    pub(crate) may_be_partial: bool,
    mounts: usize,
}

impl Default for Vault {
    fn default() -> Self {
        let state = snapshot::barrier("", &SEAL_KEY, &DATA_KEY);
        let mut vault = Self {
            state,
            more_shares: String::new(),
            file: None,
            may_be_partial: false,
            mounts: 0,
        };
        vault.put("core/versions/2.0.1", json!({}));
        vault.mount_with("identity/", "identity", json!({"uuid": "identity-uuid"}));
        vault.mount_with("cubbyhole/", "cubbyhole", json!({"uuid": "cubbyhole-uuid"}));
        vault.mount_with("auth/token/", "token", json!({"accessor": "auth_token_8dc8ef56"}));
        vault
    }
}

impl Vault {
    /// Adds a mount, and returns its storage prefix.
    pub(crate) fn mount(&mut self, path: &str, kind: &str) -> String {
        self.mount_with(path, kind, json!({}))
    }

    /// Like [`mount`](Self::mount), with more fields in the mount's entry.
    pub(crate) fn mount_with(&mut self, path: &str, kind: &str, more: Value) -> String {
        self.mounts += 1;
        let (number, auth_path) = (self.mounts, path.strip_prefix("auth/"));
        let (table, directory) = auth_path.map_or(("mounts", "logical"), |_| ("auth", "auth"));
        let mut entry = json!({
            "path": auth_path.unwrap_or(path),
            "type": kind,
            "uuid": format!("{number:08x}-1111-2222-3333-444444444444"),
            "backend_aware_uuid": format!("{number:08x}-5555-6666-7777-888888888888"),
            "accessor": format!("{}{kind}_{number:08x}", auth_path.map_or("", |_| "auth_")),
        });
        entry.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        let prefix = format!("{directory}/{}/", entry["uuid"].as_str().unwrap());
        self.put(&format!("core/{table}/{number}"), entry);
        prefix
    }

    pub(crate) fn put(&mut self, key: &str, value: Value) {
        self.put_raw(key, value.to_string());
    }

    pub(crate) fn put_raw(&mut self, key: &str, value: impl AsRef<[u8]>) {
        self.state.insert(key.into(), snapshot::value(&DATA_KEY, key, value.as_ref()));
    }

    pub(crate) fn import(&self) -> Imported {
        self.try_import().unwrap()
    }

    pub(crate) fn try_import(&self) -> Result<Imported, crate::ImportError> {
        let shares = format!("{} {}", hex::encode(SEAL_KEY), self.more_shares);
        let mut records = snapshot::unseal(&self.state, Vec::new(), &shares).unwrap();
        records.may_be_partial = self.may_be_partial;
        Imported::new(records, self)
    }
}

/// A cluster after an import.
pub(crate) struct Imported {
    pub(crate) bench: Bench,
    pub(crate) report: Report,
    pub(crate) namespace_shares: Vec<(String, Vec<Share>)>,
}

impl Imported {
    fn new(records: Records, vault: &Vault) -> Result<Self, crate::ImportError> {
        let bench = Bench::new();
        let bench = engines(&bench).into_iter().fold(bench, Bench::with_engine);
        let delete = bench.request(Operation::Delete, "sys/mounts/secret", b"");
        block_on(bench.core.execute(&delete)).unwrap();
        let mut cluster = Cluster::new(bench.core.clone(), &bench.root_token);
        (cluster.vault.settings, cluster.vault.api_addr) = vault.file.clone().unzip();
        let crate::Imported { report, namespace_shares } = crate::import(records, cluster)?;
        Ok(Self { bench, report, namespace_shares })
    }

    /// The `data` of a read as root.
    #[track_caller]
    pub(crate) fn read(&self, path: &str) -> Value {
        match self.send(&self.bench.root_token, Operation::Read, path, Value::Null) {
            Ok(mut response) => response["data"].take(),
            Err(error) => panic!("{path}: {error:?}; findings: {:#?}", self.findings()),
        }
    }

    pub(crate) fn write(&self, path: &str, body: Value) -> Result<Value, EngineError> {
        self.send(&self.bench.root_token, Operation::Write, path, body)
    }

    /// Returns the response's `data` and `auth`. An empty token is not sent.
    pub(crate) fn send(
        &self,
        token: &str,
        operation: Operation,
        path: &str,
        body: Value,
    ) -> Result<Value, EngineError> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let mut request = self.bench.request(operation, path, body.as_bytes());
        request.token = (!token.is_empty()).then(|| conclave_core::Token::new(token.into()));
        let response = block_on(self.bench.core.execute(&request))?;
        let parse = |json: Option<bytes::Bytes>| serde_json::from_slice::<Value>(&json?).ok();
        Ok(json!({"data": parse(response.data), "auth": parse(response.auth)}))
    }

    /// Each finding as `PATH: MESSAGE`, except those about batch tokens and the configuration.
    pub(crate) fn findings(&self) -> Vec<String> {
        let all = self.report.findings.iter().map(|it| format!("{}: {}", it.path, it.message));
        all.filter(|finding| {
            !finding.contains(": batch tokens") && !finding.starts_with("configuration")
        })
        .collect()
    }
}

fn engines(bench: &Bench) -> Vec<Arc<dyn Engine>> {
    let routers = [
        #[cfg(feature = "aws")]
        conclave_aws::auth(),
        #[cfg(feature = "aws")]
        conclave_aws::engine(),
        #[cfg(feature = "azure")]
        conclave_azure::auth(),
        #[cfg(feature = "azure")]
        conclave_azure::engine(),
        conclave_cert::auth(),
        #[cfg(feature = "database")]
        conclave_database::engine(),
        #[cfg(feature = "gcp")]
        conclave_gcp::auth(),
        #[cfg(feature = "gcp")]
        conclave_gcp::engine(),
        conclave_github::auth(),
        conclave_jwt::jwt(),
        conclave_jwt::oidc(),
        conclave_kubernetes::auth(),
        conclave_kubernetes::engine(),
        conclave_ldap::auth(),
        conclave_ldap::engine(),
        conclave_ldap::openldap(),
        conclave_pki::engine(),
        conclave_ssh::engine(),
        conclave_totp::engine(),
        conclave_transit::engine(),
    ];
    let local: [Arc<dyn Engine>; 2] = [
        Arc::new(conclave_auth::AppRole::new()),
        Arc::new(conclave_auth::Userpass::new(bench.workers.clone())),
    ];
    let routers = routers.map(|router| Arc::new(router.with_complete_fields()) as Arc<dyn Engine>);
    routers.into_iter().chain(local).collect()
}
