//! Stores users whose passwords another system hashed.

use conclave_mount::{Context, EngineError};

use super::record::UserRecord;
use super::users::UserBody;
use super::{hash, name};

/// Stores a user with a bcrypt hash. The request's body is that of `users/:user`, without a password.
///
/// Returns a warning if the hash costs more than the API allows.
///
/// # Errors
/// `InvalidRequest` if the name, the settings or the hash are invalid.
pub fn user(cx: &mut Context<'_>, name: &str, hash: &str) -> Result<Option<String>, EngineError> {
    let password_hash = hash::check(hash, &hash::TAKEOVER_COSTS)?;
    let mut record = UserRecord { password_hash, ..UserRecord::default() };
    cx.request.parse::<UserBody>()?.apply(&mut record)?;
    crate::old_names::record(cx, &mut record.old_names)?;
    record.store(cx.storage(), &name::check(name)?)?;
    let cost = hash::cost_of(hash);
    Ok((cost > *hash::COSTS.end()).then(|| {
        format!(
            "its password hash has the bcrypt cost {cost}, which slows down every login on the \
             mount; set its password again"
        )
    }))
}
