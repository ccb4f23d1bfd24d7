//! The `pki` secrets engine.

mod catalog;
mod inventory;
mod roles;
mod settings;

mod acme;

#[cfg(test)]
mod tests;

use bytes::Bytes;
use conclave_x509::Serial;

use crate::grants::Lease;
use crate::{Fields, Kind, Mount, Result};

pub(super) const KIND: Kind = Kind::new(import).with_lease(lease);

fn import(mount: &Mount) -> Result {
    settings::import(mount)?;
    catalog::import(mount)?;
    roles::import(mount)?;
    let owners = acme::import(mount)?;
    inventory::import(mount, &owners)
}

fn lease(_: &Mount, lease: &Lease<'_>) -> Result<Bytes> {
    let serial = Serial::from_hex(&lease.internal.text("serial_number")?);
    Ok(serial.ok_or_else(|| lease.internal.malformed("serial_number"))?.as_bytes().to_vec().into())
}

/// The revocation time of a certificate or an issuer. Old records have only whole seconds.
fn revoked_ms(record: &Fields) -> Result<u64> {
    let whole_ms = record.get::<u64>("revocation_time")?.saturating_mul(1000);
    let exact_ms = record.time_ms("revocation_time_utc")?;
    Ok(if exact_ms > 0 { exact_ms } else { whole_ms.max(1) })
}
