//! Verifies a server's chain with the validator of `conclave-x509`, and reports in rustls's terms.

use std::time::Duration;

use conclave_x509::path::{Budget, Fault, Link, Options, Refusal, Validator};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, Error};

use crate::certificate::{parse, refusal};
use crate::trust::Trust;

/// Accepts a certificate that is itself trusted, or that a trusted CA vouches for.
pub(crate) fn verify<'a>(
    leaf: Link<'a>,
    intermediates: &'a [CertificateDer<'_>],
    trust: &Trust,
    now: UnixTime,
) -> Result<Validator<'a>, Error> {
    let translate = |cause| translate(&cause, now);
    let sent = intermediates.iter().map(|der| parse(der)).collect::<Result<_, _>>()?;
    let validator =
        Validator::new(leaf, sent, Options::SERVER, now.as_secs()).map_err(translate)?;
    let roots = trust.roots().iter().map(|root| (&root.subject, &*root.der));
    if !roots.clone().any(|(_, der)| der == validator.leaf().der()) {
        validator.find(roots, &mut Budget::default(), |_, _, _| Some(())).map_err(translate)?;
    }
    Ok(validator)
}

fn translate(cause: &Refusal, time: UnixTime) -> Error {
    let at = |seconds| UnixTime::since_unix_epoch(Duration::from_secs(seconds));
    Error::from(match cause.fault {
        Fault::Malformed | Fault::MalformedExtension(_) => CertificateError::BadEncoding,
        Fault::UnknownExtension(_) => CertificateError::UnhandledCriticalExtension,
        Fault::NotYetValid(first) => {
            CertificateError::NotValidYetContext { time, not_before: at(first) }
        }
        Fault::Expired(last) => CertificateError::ExpiredContext { time, not_after: at(last) },
        Fault::Purpose(_) => CertificateError::InvalidPurpose,
        Fault::UnknownIssuer(_) | Fault::BadSignature => CertificateError::UnknownIssuer,
        _ => return refusal(cause.to_string()),
    })
}
