//! Records the deletions that may have lifted a restriction, and refuses closed logins.

use std::collections::BTreeMap;

use conclave_barrier::{NamespaceId, Path, Transaction};
use conclave_policy::overlap::Outline;
use prost::Message;

use crate::call::Call;
use crate::mounts::MountRecord;
use crate::trash::Entry;
use crate::{Error, ErrorCode, Kernel, Operation, errors, rows};

/// A deleted object that may have restricted logins or their tokens, such as a policy or a CRL.
///
/// It is written with the deletion, whether or not the trash keeps the object, and it outlives a
/// purge. The object's restore removes it, so those that remain name what is missing. Tags are never
/// reused.
#[derive(Clone, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct Guard {
    /// The deletion.
    #[prost(message, required, tag = "1")]
    pub entry: Entry,
    /// The accessors of the auth mounts that it concerns. Empty stands for all.
    #[prost(string, repeated, tag = "2")]
    pub accessors: Vec<String>,
    /// If it applied in child namespaces too: the full path that it covered. Empty stands for all.
    #[prost(string, optional, tag = "3")]
    pub covered: Option<String>,
    /// Whether a write removed policies or members, and left the object in place.
    #[prost(bool, tag = "4")]
    pub is_edit: bool,
    /// The paths of the objects without which it cannot be restored.
    #[prost(string, repeated, tag = "5")]
    pub needs: Vec<String>,
    /// A group's path by ID, which is how its members refer to it.
    #[prost(string, tag = "6")]
    pub id_path: String,
    /// What no longer applies. Without it, the object may have restricted any request.
    #[prost(message, optional, tag = "7")]
    pub lifted: Option<Lifted>,
}

/// What a deletion or write took away, and from whom. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct Lifted {
    /// The rules of a deleted policy.
    #[prost(message, repeated, tag = "1")]
    pub rules: Vec<Outline>,
    /// The names of the policies that the holders lost.
    #[prost(string, repeated, tag = "2")]
    pub policies: Vec<String>,
    /// The IDs of the entity and groups that they lost, which MFA and templates may refer to.
    #[prost(string, repeated, tag = "3")]
    pub ids: Vec<String>,
    /// Whether their entity was disabled.
    #[prost(bool, tag = "4")]
    pub was_disabled: bool,
    /// Empty stands for anyone.
    #[prost(message, repeated, tag = "5")]
    pub holders: Vec<Holder>,
    /// When the policy's rules last replaced others; 0 for never.
    #[prost(uint64, tag = "6")]
    pub edited_ms: u64,
}

/// An entity to which a restriction applied. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct Holder {
    /// Its ID.
    #[prost(string, tag = "1")]
    pub id: String,
    /// The names of its aliases, by the accessor of their mount.
    #[prost(btree_map = "string, string", tag = "2")]
    pub logins: BTreeMap<String, String>,
}

impl Guard {
    /// A guard of the logins at these auth mounts.
    pub fn of_mounts(accessors: Vec<String>) -> Self {
        Self { accessors, ..Self::default() }
    }

    /// A guard that applies in child namespaces too.
    pub fn covering(path: &str) -> Self {
        Self { covered: Some(path.into()), ..Self::default() }
    }

    /// Sets [`Self::needs`].
    #[must_use]
    pub fn needing(self, paths: impl IntoIterator<Item = String>) -> Self {
        Self { needs: paths.into_iter().filter(|path| !path.is_empty()).collect(), ..self }
    }

    /// Sets [`Self::lifted`], unless it is too large to store with the deletion.
    #[must_use]
    pub fn lifting(self, lifted: Option<Lifted>) -> Self {
        // One log entry deletes many entities, but only one policy.
        let bytes_max = |it: &Lifted| if it.rules.is_empty() { 8 << 10 } else { 64 << 10 };
        Self { lifted: lifted.filter(|it| it.encoded_len() <= bytes_max(it)), ..self }
    }

    /// Writes the guard of a deletion, if the cluster's feature level allows it.
    pub fn store(self, tx: &mut Transaction, entry: &Entry) -> Result<(), Error> {
        if entry.deleter_id.is_empty() {
            return Ok(());
        }
        rows::write(tx, &Self::row(&entry.id), &Self { entry: entry.clone(), ..self })
    }

    /// The row of the guard of the entry with this ID.
    pub fn row(id: &str) -> Path {
        rows::trash(&format!("guards/{id:.5}/{id:.7}/{id}"))
    }

    /// Whether an object of an auth mount is known to only grant logins. All others are guards.
    pub fn is_role(path: &str) -> bool {
        matches!(path.split_once('/'), Some(("role" | "roles" | "certs", _)))
    }
}

/// Writes the guard of a DELETE in an auth mount. `kept` is its entry, if it has one.
pub(crate) fn note_in_mount(
    kernel: &Kernel,
    call: &Call<'_>,
    tx: &mut Transaction,
    mount: &MountRecord,
    kept: Option<Entry>,
) -> Result<(), Error> {
    let path = call.location.path.as_str().strip_prefix(&mount.path).unwrap_or_default();
    let is_deletion = call.request.operation == Operation::Delete && call.permit.caller.is_some();
    if !is_deletion || !mount.is_auth() || Guard::is_role(path) {
        return Ok(());
    }
    let mut entry = kept.map_or_else(|| super::make_entry(kernel, call, tx, "object", path), Ok)?;
    entry.mount.clone_from(&mount.id);
    Guard::of_mounts(vec![mount.accessor.clone()]).store(tx, &entry)
}

/// Refuses a login to a mount or namespace that was restored without some of its guards.
pub(crate) fn check_logins(tx: &mut Transaction, mount: &MountRecord) -> Result<(), Error> {
    let namespace = Some(tx.namespace()).filter(|id| *id != NamespaceId::ROOT);
    let namespace = namespace.map(|id| ("namespace", rows::closed_namespace(&id.0)));
    for (what, row) in namespace.into_iter().chain([("auth method", rows::closed_mount(&mount.id))])
    {
        if tx.revision_of(&row).map_err(errors::from_barrier)? > 0 {
            let message = format!(
                "permission denied: logins are closed since this {what} was restored; an operator \
                 can open them with `conclave trash allow-logins`"
            );
            return Err(Error::new(ErrorCode::PermissionDenied, message));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_layout() {
        let guard = Guard { accessors: vec!["a".into()], is_edit: true, ..Guard::covering("") };
        let guard = Guard { id_path: "c".into(), ..guard.needing(["b".into()]) };
        assert_eq!(hex::encode(guard.encode_to_vec()), "0a0232001201611a0020012a0162320163");
        let mut rule = Outline::default();
        (rule.pattern, rule.grants, rule.restricts) = ("a".into(), vec!["b".into()], true);
        let lifted = Lifted {
            rules: vec![rule],
            policies: vec!["c".into()],
            ids: vec!["d".into()],
            was_disabled: true,
            edited_ms: 6,
            holders: vec![Holder { id: "e".into(), logins: [("f".into(), "g".into())].into() }],
        };
        assert_eq!(
            hex::encode(Guard::default().lifting(Some(lifted)).encode_to_vec()),
            "0a0232003a210a080a016112016218011201631a016420012a0b0a016512060a01661201673006"
        );
        let rows =
            [Guard::row("123456789"), rows::closed_mount(&[1]), rows::closed_namespace(&[2])];
        assert_eq!(
            rows.map(|row| row.segments.join("/")),
            ["trash/guards/12345/1234567/123456789", "closed-mounts/01", "closed-logins/02"]
        );
    }
}
