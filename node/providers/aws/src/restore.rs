//! Restores lost settings, and keeps the current key. See [`conclave_provider::restore`].

use conclave_mount::repair::LostRow;
use conclave_mount::{Context, EngineError};
use conclave_provider::restore::{self, OTHER_ACCOUNT};
use conclave_provider::{existing, require, rotation};

use crate::keys::{RootConfig, RootKey};
use crate::secrets::static_roles::{self, StaticRole};

pub(crate) fn root<C: RootConfig>(
    cx: &mut Context<'_>,
    lost: &mut LostRow<'_>,
) -> Result<(), EngineError> {
    restore::root::<RootKey<C>, C>(cx, lost, |config| &config.access().schedule)
}

pub(crate) fn static_role(cx: &mut Context<'_>, lost: &mut LostRow<'_>) -> Result<(), EngineError> {
    let (row, old) = restore::take::<StaticRole>(lost)?;
    let own: StaticRole = existing(cx, row)?;
    let user = |it: &StaticRole| {
        (it.username.clone(), it.assume_role_arn.split(':').nth(4).map(str::to_owned))
    };
    require!(user(&old) == user(&own), "{OTHER_ACCOUNT}");
    let StaticRole { id, access_key, secret_key, rotated_ms, previous_key, .. } = own;
    let role = StaticRole { id, access_key, secret_key, rotated_ms, previous_key, ..old };
    let job = static_roles::job(cx.param("name"));
    rotation::plan(cx, &job, &role.schedule())?;
    cx.store(row, &role)
}
