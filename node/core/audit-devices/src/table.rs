//! The stored audit devices and audited headers.

use std::collections::BTreeMap;

use conclave_audit::HeaderRules;
use conclave_barrier::Transaction;
use conclave_records::rows;
use prost::Message;

use crate::{Error, WantedDevice};

const DEVICES_MAX: usize = 16;

/// The size limit of each user-supplied field. The longest filter fits.
const FIELD_BYTES_MAX: usize = 8192;

const HEADERS_MAX: usize = 128;

/// The stored audit configuration. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AuditTable {
    /// The devices that were enabled through the API.
    #[prost(message, repeated, tag = "1")]
    pub devices: Vec<DeviceRecord>,
    /// The audited request headers.
    #[prost(message, repeated, tag = "2")]
    pub headers: Vec<HeaderRecord>,
}

/// A device that was enabled by API.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct DeviceRecord {
    /// The device path with a trailing slash, such as `file/`.
    #[prost(string, tag = "1")]
    pub path: String,
    /// `file`, `syslog` or `socket`.
    #[prost(string, tag = "2")]
    pub kind: String,
    /// A human-readable description.
    #[prost(string, tag = "3")]
    pub description: String,
    /// The device's options, such as its destination.
    #[prost(btree_map = "string, string", tag = "4")]
    pub options: BTreeMap<String, String>,
    /// The 16-byte device ID, which is never reused.
    #[prost(bytes = "vec", tag = "5")]
    pub id: Vec<u8>,
    /// The 32-byte salt of the HMAC key. It is regenerated whenever the device is enabled.
    #[prost(bytes = "vec", tag = "6")]
    pub salt: Vec<u8>,
    /// Only reported back to clients: every device is replicated.
    #[prost(bool, tag = "7")]
    pub local: bool,
}

/// An audited request header.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct HeaderRecord {
    /// The header name, in lower case.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Whether values are logged as HMACs.
    #[prost(bool, tag = "2")]
    pub hmac: bool,
}

impl DeviceRecord {
    /// Limits the size of fields, because all devices share one row.
    pub fn check_sizes(&self) -> Result<(), Error> {
        let options: usize =
            self.options.iter().map(|(name, value)| name.len() + value.len()).sum();
        let fields = [("description", self.description.len()), ("options", options)];
        match fields.into_iter().find(|(_, bytes)| *bytes > FIELD_BYTES_MAX) {
            Some((field, bytes)) => Err(Error::invalid(format!(
                "'{field}' of the audit device has {bytes} bytes, the limit is {FIELD_BYTES_MAX}; shorten it"
            ))),
            None => Ok(()),
        }
    }

    /// The configuration with which the node opens the device.
    pub fn wanted(&self) -> Result<WantedDevice, Error> {
        Ok(WantedDevice {
            id: self.id.as_slice().try_into().map_err(|_| corrupt())?,
            path: self.path.clone(),
            kind: self.kind.clone(),
            description: self.description.clone(),
            local: self.local,
            options: self.options.clone(),
        })
    }

    pub(crate) fn salt(&self) -> Result<[u8; 32], Error> {
        self.salt.as_slice().try_into().map_err(|_| corrupt())
    }
}

impl AuditTable {
    /// As in Vault, `User-Agent` is logged by default. Without devices, the gateway need not
    /// collect it.
    pub(crate) fn header_rules(&self, has_devices: bool) -> HeaderRules {
        let mut rules = HeaderRules::default();
        if has_devices {
            rules.allow("user-agent", false);
        }
        for header in &self.headers {
            rules.allow(&header.name, header.hmac);
        }
        rules
    }
}

/// Reads the stored audit devices and audited headers.
pub fn read_table(tx: &mut Transaction) -> Result<AuditTable, Error> {
    Ok(rows::read(tx, &rows::audit())?.unwrap_or_default())
}

/// Replaces the stored audit devices and audited headers.
pub fn write_table(tx: &mut Transaction, table: &AuditTable) -> Result<(), Error> {
    if table.devices.len() > DEVICES_MAX {
        let text = format!("a cluster has at most {DEVICES_MAX} audit devices; disable some");
        return Err(Error::invalid(text));
    }
    if table.headers.len() > HEADERS_MAX {
        let text = format!("at most {HEADERS_MAX} headers can be audited; remove some");
        return Err(Error::invalid(text));
    }
    rows::write(tx, &rows::audit(), table)
}

fn corrupt() -> Error {
    Error::internal("the table of audit devices cannot be read")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_layout() {
        let device = DeviceRecord {
            path: "f/".into(),
            kind: "file".into(),
            description: "d".into(),
            options: BTreeMap::from([("k".into(), "v".into())]),
            id: vec![1],
            salt: vec![2],
            local: true,
        };
        let header = HeaderRecord { name: "h".into(), hmac: true };
        let table = AuditTable { devices: vec![device], headers: vec![header] };
        assert_eq!(
            hex::encode(table.encode_to_vec()),
            "0a1d0a02662f120466696c651a016422060a016b1201762a010132010238011205 0a01681001"
                .replace(' ', "")
        );
    }
}
