//! The OCSP target. OpenSSL made its seeds, which are about the self-signed `issuer.der`.

use std::sync::LazyLock;

use conclave_x509::Certificate;
use conclave_x509::ocsp::{Status, parse_request, verify};

/// The input is a request or a response. The issuer only ever signed "revoked", so no response with
/// another status may verify.
pub fn ocsp(input: &[u8]) -> Option<()> {
    if let Ok(request) = parse_request(input) {
        let mut ids = request.ids.iter();
        return ids.any(|id| id.has_issuer(&ISSUER) && id.serial() == ISSUER.serial).then_some(());
    }
    let response = verify(input, &ISSUER, &ISSUER, &[], ISSUER.not_before + 3600).ok()?;
    assert!(matches!(response.status, Status::Revoked(_)));
    Some(())
}

static ISSUER: LazyLock<Certificate> = LazyLock::new(|| {
    Certificate::from_der(include_bytes!("issuer.der")).expect("the fixture is a certificate")
});
