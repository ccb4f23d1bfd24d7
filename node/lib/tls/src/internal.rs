//! Items for the other crates of this workspace. They are outside the compatibility promise.

pub use crate::auto::Overlap;
pub use crate::listener::ListenerTls;
use crate::{ApiCa, AutoCertificate, TlsError};

/// Sets what the next [`AutoCertificate::refresh`] serves and saves besides the cluster's CA.
pub fn set_overlap(auto: &mut AutoCertificate, overlap: Overlap) {
    auto.overlap = Some(overlap);
}

/// The CA certificates that the node's clients should trust, in PEM, starting with its own.
#[must_use]
pub fn ca_bundle(auto: &AutoCertificate) -> String {
    auto.bundle()
}

/// The domains for which `ca` may issue.
#[must_use]
pub fn domains(ca: &ApiCa) -> &[String] {
    ca.domains()
}

/// A certificate in which `old` certifies the key of `new`, in PEM.
///
/// With it, a client that trusts only `old` accepts what `new` issues. A CA that 0.3.0 created has a
/// path length of 0, so clients ignore its signature and need `new` itself.
///
/// # Errors
/// [`TlsError::Make`] if a key is missing or signing fails.
pub fn cross_sign(old: &ApiCa, new: &ApiCa) -> Result<String, TlsError> {
    old.cross_sign(new)
}
