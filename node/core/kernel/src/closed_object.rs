//! Imported objects with a restriction that Conclave cannot enforce.
//!
//! A *closed* object is stored where its engine does not look, so nothing can use it. The next write
//! to its path is applied on top of the stored settings, and opens it if the handler accepts them.
//! Only an import closes objects.
//!
//! ```text
//! closed-objects/<path…>    below the object's mount, or below the core for a system route
//! closed-settings/<path…>   likewise, for an object without which its mount serves nothing
//! ```

use bytes::Bytes;
use conclave_barrier::{MountId, Path, Transaction};
use conclave_mount::RouteTable;
use prost::Message;
use serde_json::{Map, Value};

use crate::mounts::{MountRecord, MountStorage};
use crate::routing::Target;
use crate::{Error, Kernel, Operation, errors, rows, transaction};

/// A closed object. It has no `Debug`, because it can contain passwords. Tags are never reused.
#[derive(Clone, Message)]
#[prost(skip_debug)]
#[non_exhaustive]
pub struct ClosedObject {
    /// The JSON body of the write that was refused.
    #[prost(string, tag = "1")]
    pub body: String,
    /// The fields of `body` that were refused.
    #[prost(string, repeated, tag = "2")]
    pub refused: Vec<String>,
    /// Restrictions that Conclave does not have. A write must give each of them an empty value.
    #[prost(string, repeated, tag = "3")]
    pub unsupported: Vec<String>,
    /// The engine's row with what `body` lacks, such as a password hash; empty if there is none.
    #[prost(string, tag = "4")]
    pub row: String,
    /// That row's value, without the refused fields.
    #[prost(bytes = "bytes", tag = "5")]
    value: Bytes,
    /// Whether the mount refuses other requests, because the object's absence would widen access.
    #[prost(bool, tag = "6")]
    pub closes_mount: bool,
}

impl ClosedObject {
    /// Whether an object of the system API can be closed.
    pub fn supports_system_path(path: &str) -> bool {
        SYSTEM_PATHS.iter().any(|prefix| path.starts_with(prefix))
    }

    /// Closes the object at `path`, which is relative to its mount, and takes its engine's row.
    pub fn store(
        mut self,
        kernel: &Kernel,
        tx: &mut Transaction,
        mount: Option<&MountRecord>,
        path: &str,
    ) -> Result<(), Error> {
        kernel.require_feature_level(FEATURE_LEVEL, "closed objects")?;
        let mount = mount.map_or(MountId::CORE, MountRecord::id);
        if let Some(row) = self.engine_row(mount) {
            let stored = tx.get(&row).map_err(errors::from_barrier)?;
            self.value = stored.ok_or_else(Error::not_found)?.value;
            tx.delete(&row).map_err(errors::from_barrier)?;
        }
        let directory = if self.closes_mount { SETTINGS } else { OBJECTS };
        rows::write(tx, &row(mount, &format!("{directory}/{path}")), &self)
    }

    /// The write that opens the object, as an instruction.
    pub fn advice(&self) -> String {
        let refused = self.refused.iter().map(|name| format!("a valid {name}"));
        let unsupported = self.unsupported.iter().map(|name| format!("{name}=\"\""));
        format!("write it with {}", Vec::from_iter(refused.chain(unsupported)).join(" and "))
    }

    /// The closed object that a request addresses, with the row that it is stored in.
    pub(crate) fn find(
        target: &Target,
        tx: &mut Transaction,
    ) -> Result<Option<(Path, Self)>, Error> {
        let (mount, path) = match target {
            Target::System { path, .. } if may_exist(target) => (MountId::CORE, path.clone()),
            Target::Mount { engine, mount, route: Some(route), path, .. } if may_exist(target) => {
                let routes = engine.routes(&mount.options);
                let serves = |operation| routes.find_pattern(operation, route.pattern).is_some();
                if route.public || !serves(Operation::Read) || !serves(Operation::Write) {
                    return Ok(None);
                }
                let stored = engine.stored_path(path, &mut MountStorage::new(tx, mount))?;
                (mount.id(), stored.unwrap_or_else(|| path.clone()))
            }
            _ => return Ok(None),
        };
        if path.is_empty() || path.ends_with('/') {
            return Ok(None);
        }
        for directory in [OBJECTS, SETTINGS] {
            let row = row(mount, &format!("{directory}/{path}"));
            if let Some(object) = rows::read(tx, &row)? {
                return Ok(Some((row, object)));
            }
        }
        Ok(None)
    }

    /// The stored settings, with those of a request in place of them.
    pub(crate) fn merge(&self, sent: &[u8]) -> Result<Bytes, Error> {
        let closed = || Error::invalid(format!("the import closed this object; {}", self.advice()));
        let mut body: Map<String, Value> = serde_json::from_str(&self.body)
            .map_err(|_| Error::internal("cannot decode a closed object"))?;
        let mut sent: Map<String, Value> = serde_json::from_slice(sent).map_err(|_| closed())?;
        for name in &self.unsupported {
            sent.remove(name).filter(|value| value.is_null() || value == "").ok_or_else(closed)?;
        }
        // A token setting has a second name without the prefix.
        for name in sent.keys().filter(|name| !name.ends_with("type")) {
            let other = name.strip_prefix("token_");
            body.remove(&other.map_or_else(|| format!("token_{name}"), str::to_owned));
        }
        body.extend(sent);
        Ok(Value::Object(body).to_string().into())
    }

    /// Puts the engine's row back and returns its path, unless a newer object has taken its place.
    pub(crate) fn restore_row(
        &self,
        mount: MountId,
        tx: &mut Transaction,
    ) -> Result<Option<Path>, Error> {
        let Some(row) = self.engine_row(mount) else { return Ok(None) };
        if tx.get(&row).map_err(errors::from_barrier)?.is_some() {
            return Ok(None);
        }
        tx.put(&row, self.value.clone()).map_err(errors::from_barrier)?;
        Ok(Some(row))
    }

    fn engine_row(&self, mount: MountId) -> Option<Path> {
        (!self.row.is_empty()).then(|| row(mount, &self.row))
    }
}

/// Whether closed objects can affect a request. Stores of secrets and plugins have none.
pub(crate) fn may_exist(target: &Target) -> bool {
    match target {
        Target::System { route, .. } => ClosedObject::supports_system_path(route.pattern),
        Target::Mount { engine, mount, .. } => {
            (mount.is_auth() || !engine.is_storage_only()) && !target.is_plugin()
        }
    }
}

/// Refuses a request to a mount whose configuration is closed. Only mounts that depend on an external
/// system have such a configuration, so the others skip the lookup.
pub(crate) fn check_mount(
    kernel: &Kernel,
    target: &Target,
    tx: &mut Transaction,
) -> Result<(), Error> {
    let Target::Mount { engine, mount, .. } = target else { return Ok(()) };
    if engine.is_storage_only() || (!mount.is_auth() && engine.revokes_locally()) {
        return Ok(());
    }
    // No request closes an object, so this need not be a condition of the commit.
    let mut aside = transaction::aside(&kernel.barrier, tx);
    let page = aside.list(&row(mount.id(), SETTINGS), None, 1).map_err(errors::from_barrier)?;
    page.names.first().map_or(Ok(()), |name| {
        Err(Error::invalid(format!(
            "the import closed this mount because of its settings at {name}; repair them as the \
             import's report describes"
        )))
    })
}

fn row(mount: MountId, path: &str) -> Path {
    Path { segments: path.split('/').map(str::to_owned).collect(), ..rows::of_mount(mount) }
}

const FEATURE_LEVEL: u32 = 6;

const OBJECTS: &str = "closed-objects";
const SETTINGS: &str = "closed-settings";

const SYSTEM_PATHS: [&str; 7] = [
    "auth/token/roles/",
    "identity/oidc/assignment/",
    "identity/oidc/role/",
    "identity/oidc/scope/",
    "sys/policies/password/",
    "sys/quotas/lease-count/",
    "sys/quotas/rate-limit/",
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_layout() {
        let object = ClosedObject {
            body: "{}".into(),
            refused: vec!["a".into()],
            unsupported: vec!["b".into()],
            row: "c".into(),
            value: "d".into(),
            closes_mount: true,
        };
        assert_eq!(hex::encode(object.encode_to_vec()), "0a027b7d1201611a01622201632a01643001");
        assert_eq!([OBJECTS, SETTINGS], ["closed-objects", "closed-settings"]);
    }
}
