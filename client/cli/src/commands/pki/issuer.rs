//! Finds and reads issuers.

use std::collections::BTreeMap;

use conclave_sdk::ErrorCode;
use conclave_x509::Certificate;
use serde_json::Value;

use crate::{Api, Failure, output};

pub(super) struct Issuer {
    pub(super) certificate: Certificate,
    /// The response, with fields such as `ca_chain` and `key_id`.
    pub(super) data: Value,
}

impl Issuer {
    pub(super) async fn read(api: &Api, path: &str) -> Result<Self, Failure> {
        let response = api.read(path, &BTreeMap::new()).await?;
        let data = response.ok_or_else(|| Failure::no_value(path))?.data;
        Ok(Self { certificate: certificate(&data, path)?, data })
    }

    /// Like [`Self::read`], but a token that may not read the issuer gets its public fields.
    pub(super) async fn read_visible(api: &Api, path: &str) -> Result<Self, Failure> {
        match Self::read(api, path).await {
            Err(denial) if denial.code() == Some(ErrorCode::PermissionDenied) => {
                Self::read(api, &format!("{path}/json")).await.map_err(|_| denial)
            }
            result => result,
        }
    }
}

/// Parses the field `certificate` of the response from `path`.
pub(super) fn certificate(data: &Value, path: &str) -> Result<Certificate, Failure> {
    Certificate::from_pem(data["certificate"].as_str().unwrap_or_default())
        .map_err(|error| Failure::local(format!("cannot read the certificate of {path}: {error}")))
}

/// The PKI mounts that the token can see.
pub(super) async fn visible_mounts(api: &Api) -> Result<Vec<String>, Failure> {
    let visible = api.read("sys/internal/ui/mounts", &BTreeMap::new()).await?.unwrap_or_default();
    let all = visible.data["secret"].as_object().into_iter().flatten();
    Ok(all.filter(|(_, mount)| mount["type"] == "pki").map(|(path, _)| path.clone()).collect())
}

/// The items of a JSON array; none for other values.
pub(super) fn strings(list: &Value) -> Vec<String> {
    list.as_array().into_iter().flatten().map(output::plain).collect()
}

/// In Unix seconds, like the times of a certificate.
pub(super) fn now() -> u64 {
    jiff::Timestamp::now().as_second().unsigned_abs()
}
