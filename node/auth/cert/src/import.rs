//! Stores revocations that another system read from a CRL.

use conclave_mount::{Context, EngineError};
use conclave_x509::Serial;

use crate::crls;
use crate::revocations::CrlRecord;

/// Stores the CRL at the request's path, `crls/:name`. Its issuer is unknown, so its serial numbers
/// apply to every issuer. If it has a `url`, the first download replaces it.
///
/// # Errors
/// `TooLarge` if the serial numbers do not fit into one record.
pub fn crl(
    cx: &mut Context<'_>,
    serials: &[Serial],
    url: &str,
    next_update: Option<u64>,
) -> Result<(), EngineError> {
    crls::store(cx, &CrlRecord::without_issuer(serials, url, next_update))
}
