//! The fixture of one run of a check. The objects that it creates carry its name, so concurrent
//! checks do not interfere.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use conclave_fakes::{Azure, Fake};
use conclave_testkit::Response;
use memchr::memmem;
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::http::NodeClient;
use crate::response::ResponseExt;
use crate::time;

/// What all test cases share.
#[derive(Default)]
pub(crate) struct Shared {
    pub(crate) root_token: String,
    /// The recovery shares.
    pub(crate) shares: Vec<String>,
    /// The cluster's directory, with the files of all nodes.
    pub(crate) directory: PathBuf,
    /// Secrets in the environment and in key files, which must appear nowhere else.
    pub(crate) secrets: Vec<String>,
    /// A modified backup of the cluster, with matching checksums.
    pub(crate) forged_backup: Vec<u8>,
    /// The server that the nodes use as Azure.
    pub(crate) azure: Option<Fake<Azure>>,
}

/// One check at one node.
pub(crate) struct TestCase {
    /// An alphanumeric prefix for the names of mounts, users and policies.
    pub(crate) name: String,
    /// The node under test.
    pub(crate) node: NodeClient,
    /// All running nodes, starting with the node under test.
    pub(crate) nodes: Vec<NodeClient>,
    pub(crate) shared: Arc<Shared>,
}

impl TestCase {
    /// The only test case of a cluster, with `node` under test.
    pub(crate) fn only(cluster: &Cluster, node: usize) -> anyhow::Result<Self> {
        let shared = Shared { root_token: cluster.root_token().to_owned(), ..Shared::default() };
        let mut nodes = cluster.http_all()?;
        nodes.swap(0, node);
        Ok(Self {
            name: "only".to_owned(),
            node: nodes[0].clone(),
            nodes,
            shared: Arc::new(shared),
        })
    }

    /// A client with the root token.
    pub(crate) fn root(&self) -> NodeClient {
        self.node.with_token(&self.shared.root_token)
    }

    /// A client without a token.
    pub(crate) fn anonymous(&self) -> NodeClient {
        self.node.anonymous()
    }

    /// Selects the nodes round-robin.
    pub(crate) fn round_robin(&self, number: usize) -> &NodeClient {
        &self.nodes[number % self.nodes.len()]
    }

    /// Prefixes a name with this test case's.
    pub(crate) fn named(&self, what: &str) -> String {
        format!("{}{what}", self.name)
    }

    /// A unique string to search for.
    pub(crate) fn canary(&self, what: &str) -> String {
        // The final letter keeps one canary from being a prefix of another.
        format!("kanarienvogel{}{what}z", self.name)
    }

    /// Mounts a KV version 2 engine, and returns its path.
    pub(crate) async fn kv(&self) -> anyhow::Result<String> {
        self.mount_kv("kv").await
    }

    pub(crate) async fn mount_kv(&self, what: &str) -> anyhow::Result<String> {
        let mount = self.named(what);
        let body = json!({"type": "kv", "options": {"version": "2"}});
        self.set_up(&format!("sys/mounts/{mount}"), &body).await?;
        Ok(mount)
    }

    /// Writes a secret as root.
    pub(crate) async fn put(&self, path: &str, data: Value) -> anyhow::Result<()> {
        self.set_up(path, &json!({ "data": data })).await?;
        Ok(())
    }

    /// Sends a set-up request as root. Retries after a 429, because concurrent checks that change
    /// policies and mounts cause transaction conflicts.
    pub(crate) async fn set_up(&self, path: &str, body: &Value) -> anyhow::Result<Response> {
        for _ in 0..CONFLICTS_MAX {
            let response = self.root().post(path, body).await?;
            if response.status != 429 {
                return response.check_ok(path);
            }
            time::sleep(CONFLICT_PAUSE).await;
        }
        anyhow::bail!("{path}: every attempt met a conflict")
    }

    /// Enables a userpass method, and returns its path below `auth/`.
    pub(crate) async fn userpass(&self) -> anyhow::Result<String> {
        let mount = self.named("up");
        self.set_up(&format!("sys/auth/{mount}"), &json!({"type": "userpass"})).await?;
        Ok(mount)
    }

    /// Turns off user lockout at an auth mount.
    pub(crate) async fn disable_lockout(&self, mount: &str) -> anyhow::Result<()> {
        let body = json!({"user_lockout_config": {"lockout_disable": true}});
        self.set_up(&format!("sys/auth/{mount}/tune"), &body).await.map(drop)
    }

    /// Returns a client whose token is valid, but allows nothing that a check uses.
    pub(crate) async fn unprivileged(&self) -> anyhow::Result<NodeClient> {
        self.with_policy("none", r#"path "x" { capabilities = ["read"] }"#).await
    }

    /// Creates a userpass user.
    pub(crate) async fn user(&self, mount: &str, name: &str, body: Value) -> anyhow::Result<()> {
        self.set_up(&format!("auth/{mount}/users/{name}"), &body).await?;
        Ok(())
    }

    /// Creates a policy, and returns its name.
    pub(crate) async fn policy(&self, what: &str, text: &str) -> anyhow::Result<String> {
        let name = self.named(what);
        let path = format!("sys/policies/acl/{name}");
        self.set_up(&path, &json!({ "policy": text })).await?;
        Ok(name)
    }

    /// Returns a client whose token has only this policy.
    pub(crate) async fn with_policy(&self, what: &str, text: &str) -> anyhow::Result<NodeClient> {
        let policy = self.policy(what, text).await?;
        self.token(json!({"policies": [policy], "no_default_policy": true})).await
    }

    /// Creates a token as root, and returns its client.
    pub(crate) async fn token(&self, body: Value) -> anyhow::Result<NodeClient> {
        let created = self.set_up("auth/token/create", &body).await?;
        Ok(self.node.with_token(&created.string("/auth/client_token")?))
    }

    /// Sends a userpass login to `node`.
    pub(crate) async fn log_in(
        &self,
        node: &NodeClient,
        mount: &str,
        user: &str,
        body: &Value,
    ) -> anyhow::Result<Response> {
        node.anonymous().post(&format!("auth/{mount}/login/{user}"), body).await
    }

    /// Checks that every node allows, or denies, `caller` to read `path`.
    pub(crate) async fn check_read(
        &self,
        caller: &NodeClient,
        path: &str,
        is_allowed: bool,
        what: &str,
    ) -> anyhow::Result<()> {
        let status = if is_allowed { 200 } else { 403 };
        for node in &self.nodes {
            let response = caller.at(node).get(path).await?;
            response.check(&[status], &format!("{what}: {path} at node {}", node.info.id))?;
        }
        Ok(())
    }

    /// Checks that every node rejects a token.
    pub(crate) async fn check_rejected(&self, token: &str, what: &str) -> anyhow::Result<()> {
        self.check_read(&self.node.with_token(token), "auth/token/lookup-self", false, what).await
    }

    /// The hashed audit log of each node.
    pub(crate) fn audit_logs(&self) -> anyhow::Result<Vec<String>> {
        self.logs(HASHED_LOG)
    }

    /// The raw audit log of each node.
    pub(crate) fn raw_audit_logs(&self) -> anyhow::Result<Vec<String>> {
        self.logs(RAW_LOG)
    }

    fn logs(&self, name: &str) -> anyhow::Result<Vec<String>> {
        let read = |node: &NodeClient| {
            let file = node.info.directory.join(name);
            let bytes = std::fs::read(&file).with_context(|| format!("{}", file.display()))?;
            anyhow::Ok(String::from_utf8_lossy(&bytes).into_owned())
        };
        self.nodes.iter().map(read).collect()
    }

    /// The path and content of every `.log` file, except raw audit logs and data directories.
    pub(crate) fn process_logs(&self) -> anyhow::Result<Vec<(PathBuf, String)>> {
        let mut logs = Vec::new();
        let mut directories = vec![self.shared.directory.clone()];
        while let Some(directory) = directories.pop() {
            for entry in std::fs::read_dir(directory)? {
                let path = entry?.path();
                let is_skipped = path.is_symlink() || path.ends_with("data");
                if path.is_dir() && !is_skipped {
                    directories.push(path);
                } else if path.extension().is_some_and(|end| end == "log")
                    && path.file_name().is_some_and(|name| name != RAW_LOG)
                {
                    let bytes = std::fs::read(&path)?;
                    logs.push((path, String::from_utf8_lossy(&bytes).into_owned()));
                }
            }
        }
        ensure!(logs.len() >= self.nodes.len(), "the node logs are missing");
        Ok(logs)
    }

    /// Checks that no log, except the raw audit log, contains any of the canaries. The logs are
    /// large, so pass all canaries at once.
    pub(crate) fn check_not_logged<'a>(
        &self,
        canaries: impl IntoIterator<Item = &'a String>,
    ) -> anyhow::Result<()> {
        let logs = self.process_logs()?;
        for canary in canaries {
            for (path, text) in &logs {
                let Some(offset) = memmem::find(text.as_bytes(), canary.as_bytes()) else {
                    continue;
                };
                let before: String = text[..offset].chars().rev().take(CONTEXT_CHARS).collect();
                let before: String = before.chars().rev().collect();
                anyhow::bail!("{canary} appears in {}, after {before:?}", path.display());
            }
        }
        Ok(())
    }

    /// Waits until a hashed audit log contains `text`. Only then does the absence of a canary prove
    /// anything.
    pub(crate) async fn wait_audited(&self, text: &str) -> anyhow::Result<()> {
        let has_text = |log: &String| memmem::find(log.as_bytes(), text.as_bytes()).is_some();
        let found = async || self.audit_logs().is_ok_and(|logs| logs.iter().any(has_text));
        time::wait_until(LOGGED_MAX, &format!("an audit record with {text}"), found).await
    }
}

/// Characters of context to show before a leaked canary.
const CONTEXT_CHARS: usize = 120;
/// The default audit device's file, in each node's directory.
pub(crate) const HASHED_LOG: &str = "audit-hashed.log";
/// The file of a device with `danger_log_raw`.
pub(crate) const RAW_LOG: &str = "audit-raw.log";
/// The directory in which the API may enable file devices.
pub(crate) const API_LOGS: &str = "api-logs";
const CONFLICTS_MAX: u32 = 20;
const CONFLICT_PAUSE: Duration = Duration::from_millis(100);
const LOGGED_MAX: Duration = Duration::from_secs(10);
