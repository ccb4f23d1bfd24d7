//! `sys/mfa/validate`: the second half of a login.

use std::collections::BTreeMap;

use conclave_mount::fields::{Object, TextList};
use conclave_mount::{BodyFields, word};
use futures::FutureExt;
use futures::future::BoxFuture;
use serde::Deserialize;

use super::demand::Demand;
use super::pass_codes::PassCodes;
use super::pending::Pending;
use crate::routes::Anybody;
use crate::{Error, Response, auth_token, errors, identity, token};

/// Gives the token of a login whose second factor is right. Who has lost its user, a policy, its entity, its alias
/// or its mount since, or is subject to another rule now, is not let in by what was so before.
pub(super) fn validate(ask: Anybody<'_>) -> BoxFuture<'_, Result<Response, Error>> {
    async move {
        let Anybody { core, call, request, tx, .. } = ask;
        let Object(Body { mfa_request_id, mfa_payload }) = request.parse()?;
        let codes = PassCodes::of_body(mfa_payload);
        let pending = Pending::open(core, tx, &mfa_request_id, call.now_ms)?;
        let pending = pending.ok_or_else(|| {
            Error::invalid("the mfa_request_id is invalid or expired; log in again")
        })?;
        let table = core.mounts.at(tx)?;
        let (_, mount_type) =
            table.by_accessor(pending.accessor()).ok_or_else(errors::permission_denied)?;
        let holder = match pending.entity_id() {
            "" => None,
            id => Some(identity::untold_holder(tx, id)?.ok_or_else(errors::permission_denied)?),
        };
        let demand = Demand::of(core, tx, (pending.accessor(), mount_type), holder.as_ref())?;
        if let Some(demand) = demand {
            demand.satisfy(core, tx, &codes, call.now_ms).await?;
        }
        let new = pending.redeem(core, tx, holder.as_ref())?;
        let made = token::make(&core.barrier, &core.ports, tx, new, call.now_ms)?;
        auth_token::granted(&made.text, &made.record, holder.as_ref(), made.warnings, call.now_ms)
    }
    .boxed()
}

pub(super) const VALIDATE: BodyFields = BodyFields::of::<Body>(&[
    word("mfa_request_id", "The request ID that the login returned.").required(),
    word("mfa_payload", "The code for each method, keyed by the method's ID or name.").required(),
]);

#[derive(Deserialize)]
struct Body {
    #[serde(default)]
    mfa_request_id: String,
    #[serde(default)]
    mfa_payload: BTreeMap<String, TextList>,
}
