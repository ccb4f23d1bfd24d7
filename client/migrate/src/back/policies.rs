//! Finds the restrictions of a policy that Vault would accept and not enforce.
//!
//! Vault refuses the other keys that it lacks, such as `conditions`.

use conclave_hcl::Value as Hcl;
use conclave_inventory::Kind;
use serde_json::Value;

use super::comparison::{Comparison, Object};
use super::inventory::Side;
use crate::fields::{self, text};
use crate::pass::Outcome;
use crate::{Error, Status};

/// The outcome for a policy that must not be copied. An unchanged one is reported too, because it
/// may have been granted to others since the import.
pub(super) async fn withhold(
    all: &Comparison<'_>,
    vault: &Side<'_>,
    object: Object<'_>,
) -> Result<Option<Outcome>, Error> {
    if object.kind != Kind::Policy {
        return Ok(None);
    }
    let Some(mut ours) = all.conclave.view(object.kind, object.path).await? else {
        return Ok(None);
    };
    let Some(restriction) = restriction(&ours) else { return Ok(None) };
    fields::remap(&mut ours, &vault.pass.ids.borrow());
    if object.is_changed() && vault.view(object.kind, object.path).await? != Some(ours) {
        let message = format!(
            "not copied, because Vault may ignore its {restriction}; its holders get Vault's \
             version, if any, which may allow more; write a policy for Vault, then use -exclude"
        );
        return Ok(Some(Outcome::Noted(Status::Conflict, message)));
    }
    let message = format!(
        "Vault may ignore this policy's {restriction}, and so allow more; check who holds it"
    );
    vault.pass.note(&object.full_path(), Status::Manual, &message);
    Ok(None)
}

fn restriction(policy: &Value) -> Option<&'static str> {
    let rules = conclave_hcl::parse(text(policy, "policy")).map(Hcl::Object);
    if rules.is_ok_and(|rules| has_key(&rules, "control_group")) {
        return Some("control_group");
    }
    policy.get("expiration").map(|_| "expiration")
}

fn has_key(value: &Hcl, name: &str) -> bool {
    match value {
        Hcl::List(list) => list.iter().any(|it| has_key(&it.value, name)),
        Hcl::Object(body) => body
            .items
            .iter()
            .any(|it| it.keys.iter().any(|key| key.text == name) || has_key(&it.value, name)),
        _ => false,
    }
}
