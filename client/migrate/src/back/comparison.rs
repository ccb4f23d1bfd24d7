//! The three inventories of a namespace, and the rule for conflicts.

use std::collections::BTreeMap;

use conclave_inventory::{Fingerprint, HIDDEN, Kind};
use serde_json::Value;

use super::inventory::{Inventory, Side};
use crate::pass::Outcome;
use crate::{Error, Status};

pub(super) struct Comparison<'a> {
    pub(super) conclave: Side<'a>,
    pub(super) baseline: Inventory,
    now: Inventory,
    pub(super) vault: Inventory,
}

/// One object. A fingerprint is `None` where it does not exist.
#[derive(Clone, Copy)]
pub(super) struct Object<'a> {
    prefix: &'a str,
    pub(super) path: &'a str,
    pub(super) mount: &'a str,
    pub(super) kind: Kind,
    pub(super) base: Option<&'a Fingerprint>,
    pub(super) now: Option<&'a Fingerprint>,
    /// As it was before this pass wrote anything.
    pub(super) vault: Option<&'a Fingerprint>,
}

impl<'a> Comparison<'a> {
    pub(super) async fn new(conclave: Side<'a>, vault: Option<&Side<'_>>) -> Result<Self, Error> {
        let baseline = conclave.baseline().await?;
        if baseline.is_empty() {
            if conclave.prefix.is_empty() {
                return Err(Error::NoBaseline);
            }
            let advice = "this namespace has no baseline, so all of its objects count as new";
            conclave.pass.note(conclave.prefix, Status::Manual, advice);
        }
        let now = conclave.inventory().await?;
        let vault = match vault {
            Some(vault) => vault.inventory().await?,
            None => Inventory::new(),
        };
        Ok(Self { conclave, baseline, now, vault })
    }

    /// The objects that could be read in all three inventories, and are not excluded.
    pub(super) fn all(&self) -> impl Iterator<Item = Object<'_>> {
        let entries: BTreeMap<_, _> =
            self.vault.iter().chain(&self.baseline).chain(&self.now).collect();
        let objects = entries.into_iter().map(|(path, entry)| {
            let [base, now, vault] = self.inventories().map(|it| it.get(path).map(|it| &it.fields));
            let prefix = self.conclave.prefix;
            Object { prefix, path, mount: &entry.mount, kind: entry.kind, base, now, vault }
        });
        objects.filter(|object| self.is_known(object) && !self.is_excluded(object))
    }

    /// Those that Conclave has changed.
    pub(super) fn changes(&self) -> impl Iterator<Item = Object<'_>> {
        self.all().filter(Object::is_changed)
    }

    fn inventories(&self) -> [&Inventory; 3] {
        [&self.baseline, &self.now, &self.vault]
    }

    fn is_known(&self, &Object { path, mount, .. }: &Object<'_>) -> bool {
        let table = if mount.starts_with("auth/") { "sys/auth" } else { "sys/mounts" };
        let directories = path.match_indices('/').map(|(index, _)| &path[..=index]);
        let sources = directories.chain([path]).chain((!mount.is_empty()).then_some(table));
        let entries = sources.flat_map(|source| self.inventories().map(|it| it.get(source)));
        entries.flatten().all(|entry| entry.kind != Kind::Unreadable)
    }

    /// An exclusion of a secret may also be written as for `kv get`, or as in a policy.
    fn is_excluded(&self, &Object { path, mount, kind, .. }: &Object<'_>) -> bool {
        let mut paths = vec![path.to_owned(), mount.to_owned()];
        if kind == Kind::Secret {
            let name = &path[mount.len() + "metadata/".len()..];
            paths.extend([format!("{mount}{name}"), format!("{mount}data/{name}")]);
        }
        paths.iter().any(|path| self.conclave.pass.excludes(&self.conclave.full(path)))
    }
}

impl<'a> Object<'a> {
    pub(super) fn full_path(&self) -> String {
        format!("{}{}", self.prefix, self.path)
    }

    /// The last segment of its path.
    pub(super) fn name(&self) -> &'a str {
        self.path.rsplit('/').next().unwrap_or_default()
    }

    pub(super) fn child_prefix(&self) -> String {
        format!("{}{}/", self.prefix, self.name())
    }

    pub(super) fn is_changed(&self) -> bool {
        self.base != self.now
    }

    /// Whether Conclave or Vault has another object at this path than at the import.
    pub(super) fn is_replaced(&self, id: &str) -> bool {
        let is_other = |base: &Fingerprint| {
            [self.now, self.vault].iter().any(|it| it.is_none_or(|it| it.get(id) != base.get(id)))
        };
        self.base.is_some_and(is_other)
    }

    /// What has happened in Conclave.
    pub(super) fn describe(&self) -> String {
        match (self.kind, self.base, self.now) {
            (_, Some(base), Some(now)) => format!("update {}", base.differing(now).join(", ")),
            (Kind::Token | Kind::SecretId | Kind::Lease, _, None) | (Kind::Revocation, None, _) => {
                "revoke".into()
            }
            (_, _, None) => "delete".into(),
            (_, None, _) => "create".into(),
        }
    }

    /// Reports a change that cannot go back.
    pub(super) fn manual(&self, advice: &str) -> Outcome {
        Outcome::Noted(Status::Manual, format!("cannot {} in Vault: {advice}", self.describe()))
    }
}

/// Of the fields that Conclave has `changed`, those that Vault lacks. It is a conflict if Vault has
/// changed one of them too, or has its own object where the baseline has none.
pub(super) fn pending<'a>(
    mut changed: Vec<&'a str>,
    base: Option<&Fingerprint>,
    wanted: &Fingerprint,
    vault: &Fingerprint,
) -> Result<Vec<&'a str>, Outcome> {
    changed.retain(|name| *name != HIDDEN && wanted.get(name) != vault.get(name));
    let mut both = changed.clone();
    both.retain(|name| base.is_none_or(|base| base.get(name) != vault.get(name)));
    if both.is_empty() { Ok(changed) } else { Err(conflict(&both.join(", "))) }
}

/// The fields of Vault's view that are not as in `other`. Older Vaults lack some fields.
pub(super) fn drift(other: &Fingerprint, view: &Value) -> Option<String> {
    let vault = Fingerprint::of(view);
    let mut names = vault.differing(other);
    names.retain(|name| ![HIDDEN, "restore_info"].contains(name) && view.get(name).is_some());
    (!names.is_empty()).then(|| names.join(", "))
}

pub(super) fn conflict(what: &str) -> Outcome {
    let message = format!(
        "Conclave has changed this, but Vault's copy differs from the import too ({what}), by a \
         change in Vault or an earlier run, and was kept; merge them by hand, then use -exclude"
    );
    Outcome::Noted(Status::Conflict, message)
}
