//! New key material during the trial period after an import from Vault.

use conclave_barrier::Transaction;
use conclave_records::internal::safeguards;

use crate::Error;
use crate::pause::Pause;

/// Returns the warning for a request that stores a new key during the trial period. Vault lacks
/// that key, so what depends on it stops working if the operator goes back.
///
/// # Errors
/// `InvalidRequest` during that period if `safeguards` is on.
pub fn admit_new_key(tx: &mut Transaction) -> Result<Option<&'static str>, Error> {
    if !Pause::at(tx)?.is_trial() {
        return Ok(None);
    }
    if safeguards::is_on(tx)? { Err(Error::invalid(REFUSAL)) } else { Ok(Some(WARNING)) }
}

const WARNING: &str = "this key is new since the import, so Vault lacks it; if you go back from the \
    trial period, Vault cannot decrypt, sign or verify with it, unless `conclave migrate back` can \
    copy it";
const REFUSAL: &str = "this request would store a key that Vault lacks, which `safeguards` refuses \
    during the trial period, so that you can go back to Vault; end the trial with `conclave \
    operator resume -end-trial`";
