//! Certificate revocation, as seen in a certificate's status and in the CRL.

use serde_json::{Value, json};

use super::credentials::Issuer;
use crate::http::NodeClient;
use crate::matrix::client::{Connection, Failure, configure};
use crate::response::ResponseExt;

pub(super) struct Certificates;

impl Issuer for Certificates {
    /// The serial number.
    type Credential = String;

    async fn set_up(&self, root: &NodeClient) -> anyhow::Result<()> {
        configure(root, "sys/mounts/pki", json!({"type": "pki"})).await?;
        // Validity follows the wall clock, so it extends beyond a clock jump in both directions.
        let ca = json!({"common_name": "Test CA", "key_type": "ec", "ttl": "720h", "not_before_duration": "24h"});
        configure(root, "pki/root/generate/internal", ca).await?;
        let role = json!({"allow_any_name": true, "key_type": "ec", "ttl": "24h"});
        configure(root, "pki/roles/any", role).await
    }

    async fn issue(&self, http: &mut Connection, key: usize) -> Result<String, Failure> {
        let body = json!({"common_name": format!("host-{key}.test")});
        Ok(http.post("pki/issue/any", &body).await?.string("/data/serial_number")?)
    }

    async fn is_valid(
        &self,
        http: &mut Connection,
        serial: &String,
        by_crl: bool,
    ) -> Result<bool, Failure> {
        if by_crl {
            let crl = http.get("pki/crl/pem").await?.check_ok("the CRL")?;
            return Ok(!is_listed(&crl.text(), serial)?);
        }
        Ok(http.get(&format!("pki/cert/{serial}")).await?.field("/data/revocation_time")? == 0)
    }

    async fn invalidate(&self, http: &mut Connection, serial: &String) -> Result<Value, Failure> {
        http.post("pki/revoke", &json!({"serial_number": serial})).await?.check_ok("revocation")?;
        Ok(Value::Null)
    }
}

fn is_listed(crl: &str, serial: &str) -> anyhow::Result<bool> {
    let serial = hex::decode(serial.replace(':', ""))?;
    let (_, pem) = x509_parser::pem::parse_x509_pem(crl.as_bytes())?;
    let (_, crl) = x509_parser::parse_x509_crl(&pem.contents)?;
    // DER may add a leading zero.
    Ok(crl.iter_revoked_certificates().any(|entry| entry.raw_serial().ends_with(&serial)))
}
