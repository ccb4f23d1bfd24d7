//! Imported objects with a restriction that Conclave cannot enforce.
//!
//! A *closed* object is stored where its engine does not look, so nothing can use it. The next write
//! to its path is applied on top of the stored settings, and opens it if the handler accepts them.
//! Until then it can be read, and its credentials can be destroyed. Only an import closes objects.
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
use crate::{Error, Kernel, Operation, Response, errors, rows, transaction};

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
        if self.refused.is_empty() && self.unsupported.is_empty() {
            return "write it again".into();
        }
        let refused = self.refused.iter().map(|name| format!("a valid {name}"));
        let unsupported = self.unsupported.iter().map(|name| format!("{name}=\"\""));
        format!("write it with {}", Vec::from_iter(refused.chain(unsupported)).join(" and "))
    }

    /// The API paths of the closed objects in the transaction's namespace, up to `limit`.
    pub fn list(kernel: &Kernel, tx: &mut Transaction, limit: usize) -> Result<Vec<String>, Error> {
        let (table, mut paths) = (kernel.mounts.at(tx)?, Vec::new());
        let mounts = table.mounts().filter(|it| !it.is_built_in() && it.plugin().is_none());
        for (mount, base) in
            mounts.map(|it| (it.id(), it.path.as_str())).chain([(MountId::CORE, "")])
        {
            let tx = &mut transaction::aside(&kernel.barrier, tx);
            let mut pending = vec![(OBJECTS, String::new()), (SETTINGS, String::new())];
            while let Some((root, path)) = pending.pop().filter(|_| paths.len() < limit) {
                if path.is_empty() || path.ends_with('/') {
                    let directory = row(mount, format!("{root}/{path}").trim_end_matches('/'));
                    let page = tx.list(&directory, None, limit).map_err(errors::from_barrier)?;
                    pending.extend(page.names.iter().map(|name| (root, format!("{path}{name}"))));
                } else {
                    paths.push(format!("{base}{path}"));
                }
            }
        }
        paths.sort();
        Ok(paths)
    }

    /// Fails if a token role is closed.
    pub fn check_token_role(tx: &mut Transaction, name: &str) -> Result<(), Error> {
        let row = row(MountId::CORE, &format!("{OBJECTS}/auth/token/roles/{name}"));
        rows::read::<Self>(tx, &row)?.map_or(Ok(()), |role| {
            Err(Error::invalid(format!("the import closed the role {name}; {}", role.advice())))
        })
    }

    pub(crate) fn refusal(&self) -> Error {
        Error::invalid(format!("the import closed this object; {}; {HOW_TO_LIST}", self.advice()))
    }

    /// The response to a read. `shown` is the engine's response for its row, if it has one. The refused
    /// fields are omitted: clients cannot parse their values, and could write an empty one back.
    pub(crate) fn view(&self, target: &Target, shown: Option<Response>) -> Result<Response, Error> {
        let mut stored = decode(self.body.as_bytes())?;
        if let Target::Mount { engine, mount, route: Some(route), path, .. } = target {
            let effects = engine.effects(&mount.options, Operation::Write, route.pattern);
            // A configuration can also have a password inside another field, such as a URL.
            stored.retain(|name, _| {
                effects.is_some_and(|it| !it.secret.contains(&name.as_str()))
                    && (!path.starts_with("config") || name.starts_with("token_"))
            });
        }
        let shown = shown.and_then(|response| response.data);
        let mut view = shown.map_or(Ok(stored), |data| decode(&data))?;
        for name in &self.refused {
            view.remove(name);
            view.remove(name.trim_start_matches("token_"));
        }
        view.insert("closed_by_import".into(), true.into());
        Ok(Response { warnings: vec![self.refusal().message], ..Response::json(&view)? })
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
                let is_object = || serves(Operation::Read) && serves(Operation::Write);
                let owner = owner_segments(target);
                if route.public || !(owner.is_some() || is_object()) {
                    return Ok(None);
                }
                let stored = engine.stored_path(path, &mut MountStorage::new(tx, mount))?;
                let segments = stored.as_ref().unwrap_or(path).split('/');
                (mount.id(), Vec::from_iter(segments.take(owner.unwrap_or(usize::MAX))).join("/"))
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
        let closed = || self.refusal();
        let mut body = decode(self.body.as_bytes())?;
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

/// For a route below a user or role, such as `role/:role/secret-id`, the number of segments that name it.
pub(crate) fn owner_segments(target: &Target) -> Option<usize> {
    let Target::Mount { mount, route: Some(route), .. } = target else { return None };
    let mut segments = route.pattern.split('/');
    let name = segments.position(|segment| segment.starts_with(':'))?;
    (mount.is_auth() && segments.next().is_some()).then_some(name + 1)
}

/// Whether a mount has a closed user or role.
pub(crate) fn exists_in(tx: &mut Transaction, mount: &MountRecord) -> Result<bool, Error> {
    let page = tx.list(&row(mount.id(), OBJECTS), None, 1).map_err(errors::from_barrier)?;
    Ok(!page.names.is_empty())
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
            "the import closed this mount because of its settings at {name}; read them to see \
             what to correct; {HOW_TO_LIST}"
        )))
    })
}

fn decode(json: &[u8]) -> Result<Map<String, Value>, Error> {
    serde_json::from_slice(json).map_err(|_| Error::internal("cannot decode a closed object"))
}

fn row(mount: MountId, path: &str) -> Path {
    Path { segments: path.split('/').map(str::to_owned).collect(), ..rows::of_mount(mount) }
}

const FEATURE_LEVEL: u32 = 6;
const HOW_TO_LIST: &str = "lists omit closed objects, but `conclave read sys/import` names them";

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
