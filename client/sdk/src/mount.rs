//! Finds the mount that serves a path.

use std::pin::Pin;

use crate::{Client, Error, Operation};

/// A mounted secrets engine or auth method.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Mount {
    /// The mount path with a trailing slash, such as `secret/`.
    pub path: String,
    /// The engine's type, such as `kv` or `database`.
    pub kind: String,
    /// 1 or 2 for a KV engine.
    pub kv_version: Option<u8>,
}

impl Mount {
    /// The API path of a secret. On KV version 2, `secret/app` becomes `secret/data/app`; a path
    /// that already has `data/` there is unchanged.
    pub fn data_path(&self, path: &str) -> String {
        self.api_path("data", path)
    }

    /// Like [`Self::data_path`], with `kind` in place of `data`.
    pub(crate) fn api_path(&self, kind: &str, path: &str) -> String {
        // A namespace may precede the mount path.
        let start = format!("/{path}").find(&format!("/{}", self.path));
        match start.map(|start| path.split_at(start + self.path.len())) {
            Some((mount, name)) if self.kv_version == Some(2) => {
                format!("{mount}{kind}/{}", name.strip_prefix("data/").unwrap_or(name))
            }
            _ => path.to_owned(),
        }
    }
}

impl Client {
    /// Looks up the mount of `path`. Any capability under the mount allows this.
    pub async fn mount_of(&self, path: &str) -> Result<Mount, Error> {
        let path = format!("sys/internal/ui/mounts/{path}");
        let found = self.logical().call(Operation::Read, &path, None).await?.value()?;
        let [path, kind] = ["path", "type"].map(|name| found[name].as_str().unwrap_or_default());
        let version = if found["options"]["version"] == "2" { 2 } else { 1 };
        // The KV plugin can be registered under any name.
        let is_plugin = found["running_sha256"].as_str().is_some_and(|sum| !sum.is_empty());
        let is_kv = matches!(kind, "kv" | "generic") || (is_plugin && version == 2);
        let kv_version = is_kv.then_some(version);
        Ok(Mount { path: path.to_owned(), kind: kind.to_owned(), kv_version })
    }
}

/// Whether `path` is under a prefix that no secrets engine can be mounted at.
pub(crate) fn is_built_in(path: &str) -> bool {
    matches!(path.split('/').next(), Some("sys" | "auth" | "identity" | "cubbyhole"))
}

/// Whether a read of `path` is known to issue no credential. Boxed, because it is itself a read.
pub(crate) fn issues_nothing<'a>(
    client: &'a Client,
    path: &'a str,
) -> Pin<Box<dyn Future<Output = bool> + Send + 'a>> {
    Box::pin(async move {
        client.mount_of(path).await.is_ok_and(|mount| {
            mount.kv_version.is_some()
                || is_built_in(&mount.path)
                || matches!(mount.kind.as_str(), "transit" | "pki" | "ssh" | "totp")
        })
    })
}
