//! The identifier that a plugin gets instead of the caller's token. Plugins store and compare it.

use conclave_kernel::plugins::PluginRequest;
use conclave_kernel::{Error, tokens};
use conclave_mount::Storage;
use ring::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY};

use crate::scope::Scope;

/// The row with the UUID that an imported mount had in Vault.
pub(crate) const SALT_ROW: &str = "salt";

/// Empty without a caller. An imported mount keeps Vault's `hex(SHA-1(mount UUID ‖ token))`.
pub(crate) fn of(scope: &Scope, request: &PluginRequest<'_>) -> Result<String, Error> {
    let own = &request.routed.caller.token_id;
    let Some(token) = request.sent.token.as_ref().filter(|_| !own.is_empty()) else {
        return Ok(own.clone());
    };
    let tx = &mut scope.begin()?;
    let Some(salt) = scope.rows(tx).get(SALT_ROW)? else { return Ok(own.clone()) };
    let inner = tokens::import::inner_token(tx, token.expose())?;
    let mut hash = Context::new(&SHA1_FOR_LEGACY_USE_ONLY);
    hash.update(&salt.value);
    hash.update(inner.as_ref().map_or(token.expose(), |inner| inner.as_str()).as_bytes());
    Ok(hex::encode(hash.finish()))
}
