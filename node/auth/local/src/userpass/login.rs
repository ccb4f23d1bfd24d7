//! `login/:user`: password login.

use std::collections::BTreeMap;

use conclave_mount::fields::present;
use conclave_mount::{Context, EngineError, ErrorCode, Login};
use schemars::JsonSchema;
use serde::Deserialize;
use zeroize::Zeroizing;

use super::name::canonical;
use super::record::UserRecord;
use super::{hash, record};

/// Verifies the password. An unknown user, a wrong password and a lockout return the same error.
pub(super) async fn log_in<const COST: u32>(
    mut cx: Context<'_>,
    body: LoginBody,
) -> Result<Login, EngineError> {
    let password = hash::given(body.password.map(Zeroizing::new))?;
    let user = match canonical(cx.param("user")) {
        Some(name) => UserRecord::load(cx.storage(), &name)?.map(|record| (name, record)),
        None => None,
    };
    let stored = user.as_ref().map(|(_, record)| record.password_hash.clone());
    let cost = record::cost(cx.storage(), COST)?;
    let proven = hash::verify(&cx.request.computed, cx.workers(), password, stored, cost).await?;
    let Some((name, record)) = user.filter(|_| proven) else {
        return Err(EngineError::new(ErrorCode::PermissionDenied, "permission denied"));
    };
    let metadata = BTreeMap::from([(USERNAME.to_owned(), name.clone())]);
    cx.set_alias_custom_metadata(record.alias_metadata);
    record.token.login(&name, metadata, cx.request.caller.address)
}

/// The token metadata key of the user's name.
pub(super) const USERNAME: &str = "username";

#[derive(Deserialize, JsonSchema)]
#[schemars(extend("required" = ["password"]))]
pub(super) struct LoginBody {
    /// The user's password.
    #[serde(default, deserialize_with = "present")]
    password: Option<String>,
}
