//! The aliases that only the old cluster gave to a disabled entity. Here, their logins have another
//! entity, or would get a new one.

use conclave_kernel::identity::{AliasRecord, ENTITIES, ENTITY_ALIASES, EntityRecord};
use conclave_kernel::{Error, Operation, policy_store};
use conclave_lost_writes::AreaContext;
use conclave_mount::repair::{Fate, LostRow, Remedy};
use serde_json::json;

use crate::memberships::object;
use crate::{findings, requests};

/// Blocks the logins that the old cluster attached to the disabled entity `old`, by disabling the
/// entity that each has here. It only reports a login whose alias is older than the fork, or whose
/// entity also has other logins.
pub(crate) async fn block(
    cx: &mut AreaContext<'_>,
    lost: &mut LostRow<'_>,
    old: &EntityRecord,
) -> Result<(), Error> {
    let blocked = lost.decode_base::<EntityRecord>()?.filter(|it| it.disabled).unwrap_or_default();
    for id in old.alias_ids.iter().filter(|id| old.disabled && !blocked.alias_ids.contains(id)) {
        let row = format!("identity/entity-aliases/{id}");
        let is_new = lost.old.fate(&row)? == Fate::Absent;
        let Some(alias) = lost.old.rows().load::<AliasRecord>(&row)? else { continue };
        if is_new && owner(cx, &alias)?.is_none() {
            let body = json!({"name": alias.name, "mount_accessor": alias.accessor});
            requests::send(cx, Operation::Write, "identity/entity-alias", &body).await?;
        }
        let cause = format!(
            "The old cluster disabled {:?}, the entity of a login at {}",
            old.name, alias.accessor
        );
        match owner(cx, &alias)? {
            Some(own) if own.disabled || own.id == old.id => {}
            Some(own) if is_new && own.alias_ids.len() == 1 => {
                ENTITIES.replace(cx.tx, &own, &EntityRecord { disabled: true, ..own.clone() })?;
                policy_store::invalidate_acls(cx.tx)?;
                let consequence =
                    format!("{cause}. Here the login has this entity, which is now disabled.");
                lost.report(findings::restricted(
                    &object("entity", &own.id, &own.name),
                    consequence,
                ));
            }
            Some(own) => {
                let path = format!("identity/entity/id/{}", own.id);
                let consequence = format!("{cause}. Here the login still works, with this entity.");
                lost.report(
                    findings::unapplied(&path, consequence)
                        .remedy(Remedy::write(&path, [("disabled", true)])),
                );
            }
            None if is_new || lost.fate == Fate::Absent => {
                let consequence = format!(
                    "{cause}. To block the login here, restore the entity and then this alias."
                );
                lost.report(findings::not_written(
                    &format!("identity/entity-alias/id/{id}"),
                    consequence,
                ));
            }
            None => {}
        }
    }
    Ok(())
}

fn owner(cx: &mut AreaContext<'_>, alias: &AliasRecord) -> Result<Option<EntityRecord>, Error> {
    let own = ENTITY_ALIASES.named(cx.tx, &alias.accessor, &alias.name)?;
    own.map_or(Ok(None), |own| ENTITIES.load(cx.tx, &own.owner_id))
}
