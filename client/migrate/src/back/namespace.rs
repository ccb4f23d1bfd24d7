//! The order in which a namespace's changes reach Vault, and its mounts.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use conclave_inventory::{Fingerprint, Kind};
use serde_json::Value;

use super::comparison::{Comparison, Object, conflict, drift, pending};
use super::grants::Grants;
use super::inventory::{RETRY, Side, describe, is_outage};
use super::objects::{Objects, password_advice};
use super::{keys, policies, secrets};
use crate::pass::{Outcome, Pass};
use crate::{Error, Status, fields, identity, mounts, tuning};

/// Returns the child namespaces that both servers have.
pub(super) async fn copy(all: &Comparison<'_>, vault: &Side<'_>) -> Result<Vec<String>, Error> {
    let pass = vault.pass;
    let usable = RefCell::new(BTreeSet::from([String::new()]));
    let mounts = all.all().filter(|it| it.kind == Kind::Mount && it.base.or(it.now).is_some());
    each(all, vault, mounts, async |mount| copy_mount(vault, mount, &usable).await).await?;
    map_accessors(vault).await?;

    let usable = usable.into_inner();
    let (objects, stranded): (Vec<_>, Vec<_>) =
        all.all().filter(|it| it.kind != Kind::Mount).partition(|it| usable.contains(it.mount));
    let stranded = stranded.into_iter().filter(|it| it.is_changed() && it.now.is_some());
    each(all, vault, stranded, async |it| Ok(it.manual("its mount was not copied"))).await?;

    let (grants, writer) = (Grants::new(&all.conclave, vault).await?, Objects { all, vault });
    let copy = async |object: Object<'_>| match object.kind {
        Kind::Token | Kind::SecretId | Kind::Lease | Kind::Certificate | Kind::Revocation => {
            Box::pin(grants.copy(object)).await
        }
        Kind::Namespace => Ok(judge_namespace(object)),
        Kind::TransitKey if Box::pin(keys::is_changed(vault, object)).await? => {
            Box::pin(keys::copy(vault, object)).await
        }
        _ if !object.is_changed() => Box::pin(note_drift(vault, object)).await,
        Kind::Opaque | Kind::Storage => Ok(super::objects::unreadable(object)),
        _ if object.now.is_none() => Box::pin(writer.delete(object)).await,
        Kind::Secret => Box::pin(secrets::copy_versions(vault, object)).await,
        _ => Box::pin(writer.write(object)).await,
    };
    let copy = async |object: Object<'_>| {
        if let Some(advice) = password_advice(object) {
            pass.note(&object.full_path(), Status::Manual, advice);
        }
        match Box::pin(policies::withhold(all, vault, object)).await? {
            Some(outcome) => Ok(outcome),
            None => copy(object).await,
        }
    };
    let (depths, mut stages) = (group_depths(all).await?, BTreeMap::<_, Vec<_>>::new());
    for object in &objects {
        stages.entry((stage(object), depths.get(object.path))).or_default().push(*object);
    }
    for stage in stages.into_values() {
        each(all, vault, stage.into_iter(), &copy).await?;
    }
    let children = objects.iter().filter(|it| it.kind == Kind::Namespace && is_shared(it));
    Ok(children.map(Object::child_prefix).filter(|it| !pass.excludes(it)).collect())
}

/// Revocations need their roles, deletions free names, and identities refer to earlier ones. Tokens
/// come last, because the one in use may descend from one of them. Those that stay are inspected
/// before a revocation can remove them.
fn stage(object: &Object<'_>) -> u8 {
    match (object.kind, object.base, object.now) {
        (Kind::Lease | Kind::SecretId | Kind::Revocation, ..) | (Kind::Token, _, Some(_)) => 0,
        (Kind::Token, ..) | (_, None, None) => 9,
        (Kind::Alias, _, None) => 1,
        (_, _, None) => 2,
        (Kind::Entity, Some(_), _) => 3,
        (Kind::Entity, ..) => 4,
        (Kind::Group, ..) => 5,
        (Kind::Alias | Kind::Settings, ..) => 6,
        _ if object.path.ends_with("/config") => 6,
        _ if object.path.starts_with("sys/quotas/") => 8,
        _ => 7,
    }
}

/// Numbers the changed groups so that members come first.
async fn group_depths(all: &Comparison<'_>) -> Result<BTreeMap<String, usize>, Error> {
    let (mut pending, mut depths) = (BTreeMap::new(), BTreeMap::new());
    for group in all.changes().filter(|it| it.kind == Kind::Group) {
        let found = all.conclave.pass.source.object(&group.full_path()).await?;
        pending.extend(found.map(|found| (group.path.to_owned(), found)));
    }
    while !pending.is_empty() {
        let depth = depths.len();
        depths.extend(identity::take_innermost(&mut pending).into_keys().map(|path| (path, depth)));
    }
    Ok(depths)
}

async fn each<'a>(
    all: &Comparison<'_>,
    vault: &Side<'_>,
    objects: impl Iterator<Item = Object<'a>>,
    copy: impl AsyncFn(Object<'a>) -> Result<Outcome, Error>,
) -> Result<(), Error> {
    let (pass, mut mounts) = (vault.pass, BTreeMap::<_, BTreeMap<_, _>>::new());
    for object in objects {
        let mount = match object.mount {
            "" if object.kind == Kind::Token => "auth/token/",
            "" if object.path.starts_with("identity/") => "identity/",
            "" => "sys/",
            mount => mount,
        };
        mounts.entry(mount).or_default().insert(object.full_path(), object);
    }
    for (mount, objects) in mounts {
        pass.enter(vault.full(mount));
        pass.each(objects.keys().cloned(), async |path| {
            let problem = match Box::pin(copy(objects[path])).await {
                Ok(Outcome::Equal) if pass.verifies() => {
                    all.confirm(objects[path]);
                    return Ok(Outcome::Equal);
                }
                Ok(Outcome::Changed(change)) if pass.verifies() => format!(
                    "differs after the copy (pending: {change}); run again if Conclave changed, \
                     or else check whether Vault supports the setting"
                ),
                Err(error) if error.to_string().contains("name is already in use") => format!(
                    "{}; in Vault, rename the identity that has the name, then give this one its \
                     new name, and run again",
                    describe(&error)
                ),
                Err(error) if !is_outage(&error) => format!("{}; {RETRY}", describe(&error)),
                other => return other,
            };
            Ok(Outcome::Noted(Status::Failed, problem))
        })
        .await?;
    }
    Ok(())
}

/// Adds the mount to `usable` if its contents can be copied.
async fn copy_mount(
    vault: &Side<'_>,
    mount: Object<'_>,
    usable: &RefCell<BTreeSet<String>>,
) -> Result<Outcome, Error> {
    let (pass, route) = (vault.pass, mount.full_path());
    let Some(now) = mount.now else {
        let advice = "the mount may hold data that was not imported, so it works there again, with \
            its logins and roles as at the import; disable or move it by hand";
        return Ok(mount.vault.map_or(Outcome::Equal, |_| mount.manual(advice)));
    };
    if mount.is_replaced("accessor")
        || mount.vault.is_some_and(|it| it.get("type") != now.get("type"))
    {
        let advice = "one server has removed, replaced or upgraded this mount, so its contents are \
            not copied; copy them by hand, then use -exclude";
        return Ok(Outcome::Noted(Status::Conflict, advice.into()));
    }
    if mount.vault.is_some() {
        usable.borrow_mut().insert(mount.mount.to_owned());
    }
    if !mount.is_changed() {
        return Ok(Outcome::Skipped);
    }
    let source = pass.source.object(&route).await?.unwrap_or_default();
    let mut tuning = tuning::of(&source);
    let Some(existing) = mount.vault else {
        let outcome = mounts::create(pass, &route, &source, &tuning).await?;
        if pass.writes() && mounts::kv_version(&source) == Some(2) {
            wait_for_kv(pass, &vault.full(mount.mount)).await;
        }
        usable.borrow_mut().insert(mount.mount.to_owned());
        return Ok(outcome);
    };
    let unset = Fingerprint::default();
    let mut changed = mount.base.unwrap_or(&unset).differing(now);
    changed.retain(|name| *name != "accessor");
    let names = match pending(changed, mount.vault_base, now, existing) {
        Ok(names) if names.is_empty() => return Ok(Outcome::Equal),
        Ok(names) => names,
        Err(conflict) => return Ok(conflict),
    };
    tuning["description"] = source["description"].clone();
    let existing = tuning::of(&pass.target.object(&route).await?.unwrap_or_default());
    let body = fields::request(&fields::pick(&tuning, &names), &existing);
    pass.write(&format!("{route}/tune"), &body).await?;
    Ok(Outcome::Changed(format!("update {}", names.join(", "))))
}

/// Vault refuses the requests to a new KV mount until it has set up its storage.
async fn wait_for_kv(pass: &Pass<'_>, mount: &str) {
    for _ in 0..KV_POLLS_MAX {
        if pass.target.object(&format!("{mount}config")).await.is_ok() {
            break;
        }
    }
}

async fn map_accessors(vault: &Side<'_>) -> Result<(), Error> {
    let (pass, table) = (vault.pass, vault.full("sys/auth"));
    let ours: Value = pass.source.object(&table).await?.unwrap_or_default();
    let theirs = pass.target.object(&table).await?.unwrap_or_default();
    for (name, mount) in fields::entries(&ours) {
        pass.map_id("accessor", mount, theirs.get(name));
    }
    Ok(())
}

fn is_shared(namespace: &Object<'_>) -> bool {
    namespace.now.and(namespace.vault).is_some() && !namespace.is_replaced("id")
}

fn judge_namespace(namespace: Object<'_>) -> Outcome {
    let metadata = |side: Option<&Fingerprint>| side.map(|it| it.get("custom_metadata"));
    if namespace.now.is_some() && namespace.is_replaced("id") {
        conflict("one server has removed or replaced the namespace")
    } else if !namespace.is_changed() || metadata(namespace.now) == metadata(namespace.vault) {
        Outcome::Skipped
    } else if namespace.base.is_none() {
        namespace.manual(
            "its secrets, keys, CAs and leases are only in Conclave, and a dry run without -source \
             lists them; create it by hand, then run again to copy its contents",
        )
    } else {
        namespace.manual("it stays there as at the import until you repeat the change by hand")
    }
}

/// Names an object that differs only because of Vault or the import.
async fn note_drift(vault: &Side<'_>, object: Object<'_>) -> Result<Outcome, Error> {
    let is_copy = || vault.pass.ids.borrow().values().any(|id| id == object.name());
    let what = match (object.vault_base, object.vault) {
        _ if matches!(object.kind, Kind::Opaque | Kind::Storage) => None,
        _ if !object.is_changed_in_vault() => None,
        (None, _) => (!is_copy()).then(|| "only Vault has it".to_owned()),
        (_, None) => Some("Vault lacks it".to_owned()),
        (Some(base), _) => {
            vault.view(object.kind, object.vault_path).await?.and_then(|it| drift(base, &it))
        }
    };
    Ok(what.map_or(Outcome::Skipped, |what| {
        Outcome::Noted(
            Status::Extra,
            format!(
                "differs ({what}), and Vault's state was kept; Conclave's is as at the import or \
                 the last verified copy"
            ),
        )
    }))
}

const KV_POLLS_MAX: usize = 1000;
