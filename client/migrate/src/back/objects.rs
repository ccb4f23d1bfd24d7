//! Writes and deletes policies, roles, settings, identities and KV version 1 secrets.

use conclave_inventory::{Fingerprint, HIDDEN, Kind};
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::comparison::{Comparison, Object, conflict, drift, pending};
use super::inventory::Side;
use crate::fields::{self, text};
use crate::identity::aliases;
use crate::objects::make_password;
use crate::pass::Outcome;
use crate::{Error, Status};

pub(super) struct Objects<'a> {
    pub(super) all: &'a Comparison<'a>,
    pub(super) vault: &'a Side<'a>,
}

impl Objects<'_> {
    pub(super) async fn delete(&self, object: Object<'_>) -> Result<Outcome, Error> {
        let existing = self.vault.view(object.kind, object.vault_path).await?;
        let (Some(existing), Some(base)) = (existing, object.vault_base) else {
            return Ok(Outcome::Equal);
        };
        // A policy can filter the list that lacked it.
        if self.all.conclave.view(object.kind, object.path).await?.is_some() {
            return Err(moving_target());
        }
        // This pass may have deleted some members of a group.
        let was_unchanged = object.kind == Kind::Group && !object.is_changed_in_vault();
        if let Some(names) = drift(base, &existing).filter(|_| !was_unchanged) {
            return Ok(conflict(&names));
        }
        if self.has_own_dependents(object).await? {
            return Ok(conflict("its aliases or secret IDs"));
        }
        self.vault.pass.delete(&self.vault.full(object.vault_path)).await?;
        Ok(Outcome::Changed("delete".into()))
    }

    /// Whether the deletion would also delete something that only Vault has.
    async fn has_own_dependents(&self, object: Object<'_>) -> Result<bool, Error> {
        let (vault, path) = (&self.vault.pass.target, self.vault.full(object.vault_path));
        let dependents: Vec<_> = if object.kind == Kind::AppRole {
            let accessors = vault.list(&format!("{path}/secret-id/")).await?;
            accessors.iter().map(|it| format!("{}/secret-id/{it}", object.path)).collect()
        } else if let (Kind::Entity | Kind::Group, Some(route)) =
            (object.kind, object.identity_route())
        {
            let owner = vault.object(&path).await?.unwrap_or_default();
            aliases(&owner).map(|it| format!("{route}-alias/id/{}", text(it, "id"))).collect()
        } else {
            Vec::new()
        };
        Ok(dependents.iter().any(|path| !self.all.is_shared(path)))
    }

    pub(super) async fn write(&self, object: Object<'_>) -> Result<Outcome, Error> {
        let (pass, kind) = (self.vault.pass, object.kind);
        let mut wanted =
            self.all.conclave.view(kind, object.path).await?.ok_or_else(moving_target)?;
        let now = Fingerprint::of(&wanted);
        if kind != Kind::Value {
            fields::remap(&mut wanted, &pass.ids.borrow());
        }
        let path = self.locate(object, &wanted).await?;
        let existing = self.vault.view(kind, &path).await?;
        let is_hidden = |view: &Value| view.get(HIDDEN).is_some();
        if kind != Kind::User && existing.iter().chain([&wanted]).any(is_hidden) {
            return Ok(unreadable(object));
        }
        let Some(existing) = existing else { return self.create(object, wanted).await };

        let (ours, theirs) = (Fingerprint::of(&wanted), Fingerprint::of(&existing));
        let mut changed = object.base.unwrap_or(&theirs).differing(&now);
        if object.base.is_none() {
            changed.retain(|name| wanted.get(name).is_some());
            let lacking = changed.extract_if(.., |name| existing.get(*name).is_none());
            let lacking = Vec::from_iter(lacking).join(", ");
            if !lacking.is_empty() {
                let advice =
                    format!("Vault's copy lacks {lacking}, so it may allow more; check it");
                pass.note(&object.full_path(), Status::Manual, &advice);
            }
        }
        // This pass has made Vault's copy what it is: by creating its mount, or deleting a member.
        let is_own = match kind {
            Kind::Settings | Kind::Group => {
                !object.is_changed_in_vault() && path == object.vault_path
            }
            _ => false,
        };
        let base = if is_own { Some(&theirs) } else { object.vault_base };
        let names = match pending(changed, base, &ours, &theirs) {
            Ok(names) if names.is_empty() => return Ok(Outcome::Equal),
            Ok(names) => names,
            Err(conflict) => return Ok(conflict),
        };
        // Some routes reset the fields that a request omits.
        let mut merged = existing.clone();
        for name in &names {
            merged[name] = wanted[name].clone();
        }
        // The old password must not get the new settings. A repetition does not come here, so it keeps
        // a password that was set since.
        if password_advice(object).is_some() {
            merged["password"] = make_password()?.into();
        }
        self.send(object, &path, fields::request(&merged, &existing)).await?;
        Ok(Outcome::Changed(format!("update {}", names.join(", "))))
    }

    async fn create(&self, object: Object<'_>, mut wanted: Value) -> Result<Outcome, Error> {
        // An alias that has moved to another entity was deleted with its old one.
        let has_moved = object.kind == Kind::Alias && !object.is_changed_in_vault();
        if object.base.is_some() && !has_moved {
            return Ok(conflict("it is deleted"));
        }
        if object.kind == Kind::User {
            wanted["password"] = make_password()?.into();
        }
        let route = object.identity_route().unwrap_or(object.path);
        self.send(object, route, fields::request(&wanted, &Value::Null)).await?;
        self.locate(object, &wanted).await?;
        Ok(Outcome::Changed("create".into()))
    }

    async fn send(&self, object: Object<'_>, path: &str, mut body: Value) -> Result<(), Error> {
        let (pass, path) = (self.vault.pass, self.vault.full(path));
        if object.kind == Kind::Value {
            let secret = pass.source.read::<Box<RawValue>>(&path).await?;
            return pass.write(&path, &secret.ok_or_else(moving_target)?).await;
        }
        if let Some(body) = body.as_object_mut() {
            body.remove(HIDDEN);
        }
        pass.write(&path, &body).await
    }

    /// The object's path in Vault, which gives a new identity an ID of its own. Maps that ID.
    async fn locate(&self, object: Object<'_>, wanted: &Value) -> Result<String, Error> {
        let Some(route) = object.identity_route().filter(|_| object.vault.is_none()) else {
            return Ok(object.vault_path.to_owned());
        };
        let (pass, accessor) = (self.vault.pass, &wanted["mount_accessor"]);
        let kind = route.trim_start_matches("identity/").trim_end_matches("-alias");
        let found = if object.kind == Kind::Alias {
            let query = json!({"alias_name": wanted["name"], "alias_mount_accessor": accessor});
            let owner = pass.look_up(self.vault.prefix, kind, &query).await?.unwrap_or_default();
            aliases(&owner).find(|alias| alias["mount_accessor"] == *accessor).cloned()
        } else {
            pass.look_up(self.vault.prefix, kind, &json!({"name": wanted["name"]})).await?
        };
        let path = |found: &Value| format!("{route}/id/{}", text(found, "id"));
        // In a plan, an identity that will be deleted or renamed still has the name.
        let is_planned = !pass.writes() && !pass.verifies();
        let found = found.filter(|it| !(is_planned && self.all.is_shared(&path(it))));
        pass.map_id("id", &json!({"id": object.name()}), found.as_ref());
        Ok(found.as_ref().map_or_else(|| object.path.to_owned(), path))
    }
}

fn moving_target() -> Error {
    Error::Unreadable("Conclave's list is filtered, or clients are still changing this".into())
}

/// `None` for a user who has the imported password, and for any other object.
pub(super) fn password_advice(user: Object<'_>) -> Option<&'static str> {
    let now = user.now.filter(|_| user.kind == Kind::User)?;
    let Some(base) = user.base else { return Some(NO_PASSWORD) };
    match (base.differing(now).as_slice(), user.imported) {
        ([HIDDEN], _) => Some(OLD_PASSWORD),
        (_, None) => Some(NO_PASSWORD),
        (_, Some(imported)) => (imported.get(HIDDEN) != now.get(HIDDEN)).then_some(RESET_PASSWORD),
    }
}

/// Reports a change to an object that cannot be read or written completely.
pub(super) fn unreadable(object: Object<'_>) -> Outcome {
    let relative = object.path.strip_prefix(object.mount).unwrap_or_default();
    let is_updated = object.base.is_some();
    let has_new = |field: &str| {
        let [base, now] = [object.base, object.now].map(|side| side.and_then(|it| it.get(field)));
        now.is_some() && now != base
    };
    object.manual(match relative.split('/').next().unwrap_or_default() {
        _ if object.now.is_none() => "it keeps working there until you delete it by hand",
        _ if relative.starts_with("identity/mfa/") => {
            "logins there lack this second factor until you repeat the change and enroll the users"
        }
        "issuer" | "config" if has_new("public_key") => NEW_SSH_CA,
        "key" if !is_updated => NEW_CA_KEY,
        "issuer" if !is_updated => NEW_ISSUER,
        "issuer" if has_new("revoked") => REVOKED_ISSUER,
        "keys" if !is_updated => {
            "TOTP keys cannot be exported; import the original URL there, or enroll again"
        }
        "static-role" | "static-roles" | "library" | "account" | "roleset" | "static-account"
            if is_updated =>
        {
            "Vault's password or key no longer works if Conclave has rotated it; repeat changed \
             settings by hand, and rotate it there, as with `vault write -f MOUNT/rotate-role/NAME`"
        }
        "config" if is_updated && !["config/issuers", "config/acme"].contains(&relative) => {
            "the old settings apply there; repeat the change by hand, and reset credentials that \
             Conclave has rotated"
        }
        _ if relative.starts_with("identity/oidc/client/") => {
            "OIDC clients are not copied; repeat the change by hand, and note that a new client \
             gets another ID and secret there"
        }
        _ => {
            "objects of this kind are not copied, so the old state applies there until you repeat \
             the change"
        }
    })
}

const NEW_SSH_CA: &str = "Vault lacks this CA key, which cannot be exported; import your own copy \
    there, or have hosts trust Vault's CA key again";
const NEW_CA_KEY: &str = "Vault lacks this CA key, which cannot be exported, so it can neither issue \
    nor revoke with it; run `vault write MOUNT/keys/import` with your own copy, or have verifiers \
    trust Vault's CA again and replace the certificates that the key has signed";
const NEW_ISSUER: &str = "Vault lacks this issuer; add it with `vault write MOUNT/issuers/import/cert \
    pem_bundle=@FILE`; it signs there only if Vault has its key";
const REVOKED_ISSUER: &str = "this issuer is revoked in Conclave, but issues there until you run \
    `vault write -f PATH/revoke`";

// Every run repeats these, so they must hold whether or not it writes the user.
const OLD_PASSWORD: &str = "this user's password has changed and cannot be exported; Vault keeps the \
    password that it has, so set the new one there unless you already have";
const RESET_PASSWORD: &str = "this user's password has changed since the import and cannot be \
    exported; a run that updates the user in Vault gives it a random password, so set one after the \
    last such run";
const NO_PASSWORD: &str = "passwords cannot be exported; a run that creates or updates this user in \
    Vault gives it a random password, so set one after the last such run";
