//! Stored certificates and revocations. A record's name is the serial number, with hyphens or colons.

use conclave_pki::import::Inventory;
use conclave_x509::{Certificate, Serial};

use super::acme::Owners;
use super::revoked_ms;
use crate::{Error, Fields, Mount, Result};

pub(super) fn import(mount: &Mount, owners: &Owners) -> Result {
    let (source, mut inventory) = (&mount.source, mount.store(Inventory::new)?);
    let store = |inventory: &Inventory, certificate: Certificate| {
        let account = owners.get(&certificate.serial).map_or("", String::as_str);
        let certificate = inventory.certificate(certificate, account);
        mount.store(move |cx| certificate.store(cx))
    };
    source.each("revoked/", |name, record| {
        match revocation(mount, &mut inventory, name, record)? {
            Some(tidied) if !source.contains(&format!("certs/{name}")) => store(&inventory, tidied),
            _ => Ok(()),
        }
    })?;
    inventory.revoke_issuers();
    source.each_raw("certs/", |_, der| match Certificate::from_der(der) {
        Ok(certificate) => store(&inventory, certificate),
        Err(_) if der.is_empty() => Err(Error::Discarded("empty certificate records")),
        Err(error) => Err(Error::failed(format!("the certificate cannot be parsed: {error}"))),
    })?;
    for row in inventory.into_rows() {
        if let Err(error) = mount.store(move |cx| row.store(cx)) {
            source.object("certs/revoked", || Err::<(), _>(error))?;
        }
    }
    Ok(())
}

/// Adds a revocation, even if its certificate cannot be parsed. Returns the certificate.
fn revocation(
    mount: &Mount,
    inventory: &mut Inventory,
    name: &str,
    record: &Fields,
) -> Result<Option<Certificate>> {
    let (time_ms, issuer_id) = (revoked_ms(record)?, record.text("issuer_id")?);
    let der = record.bytes("certificate_bytes").unwrap_or_default();
    let Ok(certificate) = Certificate::from_der(&der) else {
        let serial = Serial::from_hex(name).ok_or_else(|| record.malformed("certificate_bytes"))?;
        inventory.revoke_serial(&serial, &issuer_id, time_ms);
        mount.source.note("the certificate cannot be parsed, so tidy never removes its CRL entry");
        return Ok(None);
    };
    let is_valid = certificate.not_after > mount.namespace.now_ms() / 1000;
    if is_valid && !certificate.is_ca() && !inventory.has_issuer_of(&certificate) {
        mount.source.note(
            "the certificate's issuer is not in the mount, so the default issuer's CRL lists it; \
             if you import that issuer, revoke the certificate again by its PEM",
        );
    }
    inventory.revoke(&certificate, time_ms);
    Ok(Some(certificate))
}
