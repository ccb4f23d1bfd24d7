//! `auth/token/tidy`: requests a sweep of expired and revoked tokens.

use conclave_kernel::endpoint::Context;
use conclave_kernel::tokens::tidy;
use conclave_kernel::{Error, Response};

/// The leader sweeps incrementally in the background.
pub(crate) fn tidy(cx: &mut Context<'_>) -> Result<Response, Error> {
    tidy::request(cx.tx)?;
    let warnings = vec![
        "Tidy operation successfully started. Any information from the operation will be printed \
         to Vault's server logs."
            .to_owned(),
    ];
    Ok(Response { warnings, goes_on: true, ..Response::empty() })
}
