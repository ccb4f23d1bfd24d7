//! Copies transit keys back, or names what Vault lacks of them.

use conclave_inventory::Fingerprint;
use serde_json::{Value, json};

use super::comparison::{Object, conflict};
use super::inventory::Side;
use crate::fields::text;
use crate::pass::Outcome;
use crate::reader::{Query, absent_if_invalid};
use crate::{Error, Status, transit};

/// Whether Conclave has changed the key. The view of an HMAC key has no versions, so only a
/// comparison of the material shows that it was deleted and created again.
pub(super) async fn is_changed(vault: &Side<'_>, object: Object<'_>) -> Result<bool, Error> {
    if object.is_changed() || object.now.is_none_or(|now| now.get("keys").is_some()) {
        return Ok(object.is_changed());
    }
    let (pass, path) = (vault.pass, object.full_path());
    match (pass.source.object(&path).await?, pass.target.object(&path).await?) {
        (Some(key), Some(existing)) => {
            Ok(shares_material(vault, object, &key, &existing).await? == Some(false))
        }
        _ => Ok(false),
    }
}

/// Restores an exportable key over Vault's, if that is an earlier state of it.
pub(super) async fn copy(vault: &Side<'_>, object: Object<'_>) -> Result<Outcome, Error> {
    let (pass, path) = (vault.pass, object.full_path());
    let existing = pass.target.object(&path).await?;
    let (Some(key), Some(now)) = (pass.source.object(&path).await?, object.now) else {
        let advice = "keys are never deleted; delete it by hand if no data depends on it";
        return Ok(existing.map_or(Outcome::Equal, |_| object.manual(advice)));
    };
    match &existing {
        None if object.base.is_some() => return Ok(conflict("it is deleted")),
        None if transit::is_managed(&key) => {
            return Ok(Outcome::Noted(Status::Manual, NEW_MANAGED_KEY.into()));
        }
        None if transit::obstacle(&key).is_some() => {
            return Ok(Outcome::Noted(Status::Manual, NEW_KEY.into()));
        }
        Some(existing) if transit::obstacle(&key).is_some() || existing["exportable"] != true => {
            return name_difference(vault, object, &key, existing).await;
        }
        _ => {}
    }
    // A restore replaces all settings. It checks the key material itself.
    let is_own = |name: &&str| {
        let theirs = object.vault.and_then(|it| it.get(name));
        theirs != now.get(name) && object.vault_base.is_none_or(|base| base.get(name) != theirs)
    };
    let own = Vec::from_iter(transit::SETTINGS.iter().copied().filter(is_own));
    if existing.is_some() && !own.is_empty() {
        return Ok(conflict(&own.join(", ")));
    }
    transit::restore(pass, &vault.full(object.mount), &key, existing.as_ref()).await
}

/// Reports what Vault lacks of a key that cannot be exported: material first, then settings.
async fn name_difference(
    vault: &Side<'_>,
    object: Object<'_>,
    key: &Value,
    existing: &Value,
) -> Result<Outcome, Error> {
    let is_ahead = latest(key) > latest(existing);
    let advice = match (shares_material(vault, object, key, existing).await?, is_ahead) {
        (Some(false), _) | (None, false) => OTHER_KEY.into(),
        (_, true) => NEW_VERSIONS.into(),
        (Some(true), false) => {
            let unset = Fingerprint::default();
            let [base, now, theirs] =
                [object.base, object.now, object.vault].map(|it| it.unwrap_or(&unset));
            let mut names = base.differing(now);
            names.retain(|name| *name != "restore_info" && now.get(name) != theirs.get(name));
            if names.is_empty() {
                return Ok(Outcome::Equal);
            }
            format!("cannot update {} in Vault: {SETTINGS}", names.join(", "))
        }
    };
    Ok(Outcome::Noted(Status::Manual, advice))
}

/// Compares the newest version that both servers have by an HMAC, for which every version has a
/// secret. `None` if a server has retired that version.
async fn shares_material(
    vault: &Side<'_>,
    object: Object<'_>,
    key: &Value,
    existing: &Value,
) -> Result<Option<bool>, Error> {
    let (pass, mount) = (vault.pass, vault.full(object.mount));
    let query = Query::Hmac(text(key, "name"));
    let body = json!({"input": SAMPLE, "key_version": latest(key).min(latest(existing))});
    let ours = absent_if_invalid(pass.source.query(&mount, query, &body).await)?;
    let theirs = absent_if_invalid(pass.target.query(&mount, query, &body).await)?;
    Ok(ours.zip(theirs).map(|(ours, theirs)| ours["hmac"] == theirs["hmac"]))
}

fn latest(key: &Value) -> u64 {
    key["latest_version"].as_u64().unwrap_or(0)
}

/// "conclave migrate back" in base64.
const SAMPLE: &str = "Y29uY2xhdmUgbWlncmF0ZSBiYWNr";

const NEW_KEY: &str = "Vault lacks this key, so it cannot decrypt or verify the key's data, and \
    `encrypt` there would create another key; to copy it, run `conclave write PATH/config \
    exportable=true allow_plaintext_backup=true`, which is permanent, and run again; or else \
    decrypt the data with Conclave and encrypt it with Vault";
const NEW_MANAGED_KEY: &str = "Vault lacks this key, and its managed key stays on its device; to \
    sign there, register that in Vault Enterprise; decrypt its data with Conclave";
const NEW_VERSIONS: &str = "Vault lacks this key's new versions, so it cannot decrypt or verify \
    their data; to copy them, write `exportable=true allow_plaintext_backup=true` to PATH/config \
    on both servers, which is permanent, and run again; or else decrypt the data with Conclave \
    and encrypt it with Vault";
const OTHER_KEY: &str = "Vault has another key of this name, so it cannot decrypt or verify the \
    data of Conclave's, and still accepts that of its own; decrypt the data with Conclave and \
    encrypt it with Vault";
const SETTINGS: &str = "the key is not exportable on both servers, so repeat the change there, as \
    with `vault write PATH/config`; until then, versions that Conclave has retired work there";
