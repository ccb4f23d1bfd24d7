//! Reads a mount's list of expiring certificates.

use conclave_kernel::Error;
use conclave_kernel::mounts::MountRecord;
use serde::Deserialize;

use crate::reader::Reader;

/// The pages of `certs/expiring`, with the issuers that have already expired.
pub(super) struct ExpiringPages<'m> {
    mount: &'m MountRecord,
    within_s: String,
    only_active_issuers: bool,
    /// `None` after the last page.
    after: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Expiring {
    pub(super) serial_number: String,
    common_name: String,
    dns_names: Vec<String>,
    pub(super) not_after: String,
    expiration: u64,
    pub(super) is_ca: bool,
    pub(super) issuer_id: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ExpiringPage {
    certificates: Vec<Expiring>,
    next: String,
}

impl<'m> ExpiringPages<'m> {
    pub(super) fn new(mount: &'m MountRecord, within_ms: u64, only_active_issuers: bool) -> Self {
        let within_s = within_ms.div_ceil(1000).to_string();
        Self { mount, within_s, only_active_issuers, after: Some(String::new()) }
    }

    pub(super) async fn next(
        &mut self,
        reader: &mut Reader<'_>,
    ) -> Result<Option<Vec<Expiring>>, Error> {
        let Some(after) = self.after.take() else { return Ok(None) };
        let query = [
            ("within", self.within_s.as_str()),
            ("after", after.as_str()),
            ("limit", "256"),
            ("expired_issuers", "true"),
            ("active_issuers", if self.only_active_issuers { "true" } else { "false" }),
        ];
        let page = reader.get(self.mount, "certs/expiring", &query).await?;
        let page = serde_json::from_value::<Option<ExpiringPage>>(page)
            .map_err(|_| Error::internal("a list of expiring certificates is malformed"))?;
        let ExpiringPage { certificates, next } = page.unwrap_or_default();
        self.after = Some(next).filter(|next| !next.is_empty());
        Ok(Some(certificates))
    }
}

impl Expiring {
    /// Returns the common name, or else the first DNS name.
    pub(super) fn name(&self) -> &str {
        match self.dns_names.first() {
            Some(name) if self.common_name.is_empty() => name,
            _ => &self.common_name,
        }
    }

    /// Returns the expiry in Unix milliseconds.
    pub(super) fn expiry_ms(&self) -> u64 {
        self.expiration.saturating_mul(1000)
    }
}
