//! Copies PKI roles, and reports the certificates and revocations that the target lacks.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::fields::{self, text};
use crate::objects::walk;
use crate::pass::{Outcome, Pass};
use crate::reader::Reader;
use crate::{Error, Status};

pub(crate) async fn copy(pass: &Pass<'_>, mount: &str) -> Result<(), Error> {
    let path = format!("{mount}issuers");
    let read = async |server| pass.tolerate(&path, read_issuers(server, mount).await);
    let issuers = Issuers {
        source: read(pass.source).await?.unwrap_or_default(),
        target: read(&pass.target).await?.unwrap_or_default(),
    };
    if issuers.source.values().any(|issuer| issuers.copy_of(issuer).is_none()) {
        pass.note(&path, Status::Manual, NO_CA);
    }
    note_managed_keys(pass, mount, &issuers).await;
    let roles = walk(pass, &format!("{mount}roles/")).await?;
    pass.each(roles, async |path| copy_role(pass, path, &issuers).await).await?;
    for (list, advice) in [("certs", ISSUED), ("certs/revoked", REVOKED)] {
        let compare = async |path: &str| {
            let known = BTreeSet::from_iter(pass.target.list(path).await?);
            let serials = pass.source.list(path).await?;
            let is_ca = |serial: &String| {
                list == "certs" && issuers.source.values().any(|it| it["serial_number"] == *serial)
            };
            let missing = serials.iter().filter(|it| !known.contains(*it) && !is_ca(it)).count();
            Ok(match missing {
                0 => Outcome::Skipped,
                _ => Outcome::Noted(Status::Manual, format!("{missing} {advice}")),
            })
        };
        pass.each([format!("{mount}{list}")], compare).await?;
    }
    Ok(())
}

/// Names the managed keys of the issuers that cannot sign on the target. The mount's issuers are
/// reported anyway, so a key that the token cannot read is skipped.
async fn note_managed_keys(pass: &Pass<'_>, mount: &str, issuers: &Issuers) {
    let signs = |id: &String| !text(&issuers.target[id], "key_id").is_empty();
    let missing = issuers.source.values().filter(|it| !issuers.copy_of(it).is_some_and(signs));
    let ids = missing.map(|issuer| text(issuer, "key_id")).filter(|id| !id.is_empty());
    for id in BTreeSet::from_iter(ids) {
        let path = format!("{mount}key/{id}");
        if let Ok(Some(key)) = pass.source.object(&path).await
            && let Some(name) = key["managed_key_name"].as_str()
        {
            let advice = format!(
                "this managed key stays on its device; register it with `conclave write \
                 sys/managed-keys/TYPE/{name} ...`, run `conclave write {mount}keys/generate/kms \
                 managed_key_name={name}`, and write its certificates to {mount}issuers/import/cert"
            );
            pass.note(&path, Status::Manual, &advice);
        }
    }
}

/// The issuers of a mount on both servers, by ID.
struct Issuers {
    source: BTreeMap<String, Value>,
    target: BTreeMap<String, Value>,
}

impl Issuers {
    /// The ID of the target's issuer with the same certificate.
    fn copy_of(&self, issuer: &Value) -> Option<&String> {
        let pem = |issuer| text(issuer, "certificate").split_whitespace().collect::<String>();
        self.target.iter().find(|(_, copy)| pem(copy) == pem(issuer)).map(|(id, _)| id)
    }

    fn target_has_name(&self, name: &str) -> bool {
        self.target.values().any(|issuer| issuer["issuer_name"] == name)
    }
}

async fn read_issuers(server: &Reader, mount: &str) -> Result<BTreeMap<String, Value>, Error> {
    let mut issuers = BTreeMap::new();
    let details = server.list_details(&format!("{mount}issuers")).await?;
    for (id, listed) in fields::entries(&details) {
        let mut issuer = server.object(&format!("{mount}issuer/{id}")).await?.unwrap_or_default();
        issuer["serial_number"] = listed["serial_number"].clone();
        issuers.insert(id.clone(), issuer);
    }
    Ok(issuers)
}

/// The target generates its own issuer IDs. Until it has the CA, a role refers to it by a name.
async fn copy_role(pass: &Pass<'_>, path: &str, issuers: &Issuers) -> Result<Outcome, Error> {
    let Some(source) = pass.source.object(path).await? else { return Ok(Outcome::Skipped) };
    let mut existing = pass.target.object(path).await?;
    let mut wanted = fields::writable(&source);
    fields::remap(&mut wanted, &pass.ids.borrow());
    let reference = text(&source, "issuer_ref");
    let is_meant = |(id, issuer): &(&String, &Value)| {
        *id == reference || (!reference.is_empty() && issuer["issuer_name"] == reference)
    };
    let Some((id, issuer)) = issuers.source.iter().find(is_meant) else {
        return pass.reconcile(path, &wanted, existing.as_ref()).await;
    };
    let name = match text(issuer, "issuer_name") {
        "" => format!("issuer-{id}"),
        name => name.to_owned(),
    };
    wanted["issuer_ref"] = match issuers.copy_of(issuer) {
        _ if issuers.target_has_name(&name) => name.as_str().into(),
        Some(id) => id.as_str().into(),
        None => {
            let advice = format!(
                "this role issues nothing until its issuer exists; import that CA and run again, \
                 or name its replacement {name:?}"
            );
            pass.note(path, Status::Manual, &advice);
            name.as_str().into()
        }
    };
    // Replacing the name that an earlier run wrote needs no `overwrite`.
    if let Some(role) = existing.as_mut().filter(|role| role["issuer_ref"] == name) {
        role["issuer_ref"] = wanted["issuer_ref"].clone();
        let is_only_change = fields::change(&wanted, role).is_none();
        role["issuer_ref"] = name.into();
        return pass.update(path, &wanted, role, is_only_change || pass.options.overwrite).await;
    }
    pass.reconcile(path, &wanted, existing.as_ref()).await
}

const NO_CA: &str = "CA private keys cannot be exported; import yours, or have the source sign a \
    new intermediate CA and keep serving the source's CRL";
const ISSUED: &str = "issued certificates are not copied, so the target cannot list them or revoke \
    them by serial number; revoke one with its certificate instead";
const REVOKED: &str = "revocations are not copied, so the target's CRL lacks them; once it has the \
    CA, read each cert/SERIAL of this list on the source, and send its certificate to revoke";
