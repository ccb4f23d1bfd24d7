//! `users/:user/policies`: changes a user's token policies.

use conclave_mount::fields::{StringList, present};
use conclave_mount::internal::Meaning;
use conclave_mount::{Context, EngineError, Hint};
use schemars::JsonSchema;
use serde::Deserialize;

use super::name;
use super::record::UserRecord;

/// Replaces the policies of the user's future tokens.
pub(super) async fn write(mut cx: Context<'_>, body: PoliciesBody) -> Result<(), EngineError> {
    let name = name::check(cx.param("user"))?;
    let mut record = UserRecord::load_existing(cx.storage(), &name)?;
    let StringList(policies) = body
        .token_policies
        .or(body.policies)
        .ok_or_else(|| EngineError::invalid("'token_policies' is required"))?;
    record.token.set_policies_as_written(policies)?;
    crate::old_names::record(&mut cx, &mut record.old_names)?;
    record.store(cx.storage(), &name)
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct PoliciesBody {
    /// Policies attached to the user's tokens.
    #[serde(default, deserialize_with = "present")]
    #[schemars(transform = Hint::policies())]
    token_policies: Option<StringList>,
    /// Deprecated alias of `token_policies`.
    #[serde(default, deserialize_with = "present")]
    #[schemars(transform = Hint::Deprecated, transform = Meaning::Policies)]
    policies: Option<StringList>,
}
