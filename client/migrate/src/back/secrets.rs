//! Copies the versions of KV secrets back.

use conclave_inventory::Fingerprint;

use super::comparison::{Object, conflict, drift, pending};
use super::copies::deletion;
use super::inventory::Side;
use crate::kv::Version::{Deleted, Destroyed, Live};
use crate::kv::{History, Secret, is_same, placeholder, removal};
use crate::pass::Outcome;
use crate::{Error, Status, fields};

/// Appends the new versions under their numbers, and repeats deletions and changed settings.
pub(super) async fn copy_versions(vault: &Side<'_>, object: Object<'_>) -> Result<Outcome, Error> {
    let (pass, path, mount) = (vault.pass, object.full_path(), vault.full(object.mount));
    let secret = Secret { pass, mount: &mount, name: &path[mount.len() + "metadata/".len()..] };
    let unset = Fingerprint::default();
    let [mut base, mut vault_base, now] =
        [object.base, object.vault_base, object.now].map(|it| it.unwrap_or(&unset));
    let (source, mut target) = (secret.read(pass.source).await?, secret.read(&pass.target).await?);
    let view = vault.view(object.kind, object.path).await?.unwrap_or_default();
    let mut theirs = Fingerprint::of(&view);

    let [ours_is_old, theirs_is_old] = [(base, now), (vault_base, &theirs)].map(|(base, side)| {
        object.base.is_some() && side.get("created_time") == base.get("created_time")
    });
    // A version's data cannot be written later, so undeleting a placeholder needs a new secret.
    let is_undeleted = |number| {
        matches!(source.versions.get(&number), Some(Live(_)))
            && base.get(&deletion(number)) != now.get(&deletion(number))
    };
    let rewrites = ours_is_old && object.placeholders().any(is_undeleted);
    let ours_is_old = ours_is_old && !rewrites;
    if ours_is_old && !theirs_is_old {
        return Ok(conflict("it was deleted"));
    }
    // Or else Conclave's secret was deleted, and another was written at its path.
    let replaces = theirs_is_old && !ours_is_old;
    if replaces {
        if let Some(names) = drift(vault_base, &view) {
            return Ok(conflict(&names));
        }
        if let Some(refusal) = refuse_loss(&source, &target).filter(|_| rewrites) {
            return Ok(refusal);
        }
        (target, theirs) = (History::default(), Fingerprint::default());
    }
    if !ours_is_old {
        (base, vault_base) = (&unset, &unset);
    }
    let mut changed = base.differing(now);
    changed.retain(|name| *name != "created_time" && source.metadata.get(name).is_some());
    let plan =
        (pending(changed, Some(vault_base), now, &theirs), plan(base, now, &source, &target));
    let (settings, steps) = match plan {
        (Ok(settings), Ok(steps)) => (settings, steps),
        (Err(conflict), _) | (_, Err(conflict)) => return Ok(conflict),
    };
    if is_rescheduled(&source, [base, now, vault_base, &theirs]) {
        pass.note(&path, Status::Manual, RESCHEDULED);
    }
    let is_complete = !target.metadata.is_null() && target.current >= source.current;
    if is_complete && settings.is_empty() && steps.is_empty() {
        return Ok(Outcome::Equal);
    }

    if replaces {
        pass.delete(&path).await?;
    }
    let written = write(&secret, &path, [&source, &target], &settings, steps).await;
    if replaces && pass.writes() && written.is_err() {
        pass.note(&path, Status::Failed, HALF_REPLACED);
    }
    written?;
    Ok(Outcome::Changed(if replaces { "replace".into() } else { object.describe() }))
}

/// Refuses to write a secret anew while Vault has a version that Conclave can neither read nor has
/// destroyed. That includes placeholders, because a deleted one looks like any deleted version.
fn refuse_loss(source: &History, target: &History) -> Option<Outcome> {
    let lost = target.versions.iter().filter(|(number, theirs)| {
        !matches!(theirs, Destroyed) && matches!(source.versions.get(number), None | Some(Deleted))
    });
    let lost = Vec::from_iter(lost.map(|(number, _)| number.to_string())).join(", ");
    let message = format!(
        "not copied: an undeleted version needs the whole secret written anew, which would destroy \
         versions that Vault may still recover ({lost}); undelete or destroy them in Conclave and \
         run again, or copy the data by hand and use -exclude"
    );
    (!lost.is_empty()).then_some(Outcome::Noted(Status::Conflict, message))
}

async fn write(
    secret: &Secret<'_>,
    path: &str,
    [source, target]: [&History; 2],
    settings: &[&str],
    steps: Vec<(&str, u64)>,
) -> Result<(), Error> {
    let pass = secret.pass;
    if !settings.is_empty() || source.current == 0 {
        let names = if settings.is_empty() { &["max_versions"] } else { settings };
        let wanted = fields::pick(&source.metadata, names);
        pass.write(path, &fields::request(&wanted, &target.metadata)).await?;
    }
    for (route, number) in steps {
        secret.remove(route, number).await?;
    }
    for number in target.current + 1..=source.current {
        let version = source.versions.get(&number);
        if matches!(version, Some(Deleted)) {
            pass.note(path, Status::Manual, SOFT_DELETED);
        }
        secret.append(number, version).await?;
    }
    Ok(())
}

/// Whether Vault lacks the deletion time of a version that Conclave has written or undeleted.
fn is_rescheduled(source: &History, sides: [&Fingerprint; 4]) -> bool {
    source.versions.iter().filter(|(_, it)| matches!(it, Live(_))).any(|(number, _)| {
        let [base, now, vault_base, theirs] = sides.map(|it| it.get(&deletion(*number)));
        let is_new = sides[0].get(&format!("version {number}")).is_none();
        // An undeletion that is still to be copied clears Vault's time.
        now != theirs && (is_new || now != base && (now.is_some() || theirs != vault_base))
    })
}

/// The routes to call for the versions that Vault already has.
fn plan(
    base: &Fingerprint,
    now: &Fingerprint,
    source: &History,
    target: &History,
) -> Result<Vec<(&'static str, u64)>, Outcome> {
    let shared = base.names().filter_map(|name| name.strip_prefix("version ")?.parse().ok());
    let (shared, mut steps): (u64, _) = (shared.max().unwrap_or(0), Vec::new());
    if source.current > shared
        && target.current > source.current
        && !target.versions.contains_key(&source.current)
    {
        return Err(conflict("its versions"));
    }
    for (&number, theirs) in target.versions.range(..=source.current) {
        let (ours, state) = (source.versions.get(&number), deletion(number));
        let is_shared = number <= shared;
        let route = match (ours, theirs) {
            _ if is_shared && (ours.is_none() || base.get(&state) == now.get(&state)) => continue,
            (Some(Live(ours)), Live(theirs)) if is_same(ours.get(), theirs.get()) => continue,
            (Some(Deleted), Deleted) | (None | Some(Deleted | Destroyed), Destroyed) => continue,
            (Some(Live(_)), Deleted) if is_shared => "undelete",
            (Some(Deleted | Destroyed), _) if is_shared => removal(ours),
            // An interrupted run has left it.
            (None | Some(Deleted | Destroyed), Live(theirs))
                if is_same(theirs.get(), &placeholder().to_string()) =>
            {
                removal(ours)
            }
            _ => return Err(conflict(&format!("version {number}"))),
        };
        steps.push((route, number));
    }
    Ok(steps)
}

const RESCHEDULED: &str = "a version's deletion time cannot be copied: Vault applies the current \
    delete_version_after, if any, from the time of the copy; compare deletion_time on both servers";
const HALF_REPLACED: &str = "Vault's old secret was deleted, but the new one is not completely \
    written; run again before you stop Conclave";
const SOFT_DELETED: &str = "the data of a new version that is soft-deleted cannot be read, so Vault \
    gets a deleted placeholder; to keep the data, undelete all of the secret's versions in Conclave \
    and run again";
