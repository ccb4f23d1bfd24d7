//! Finds the CRLs that expire because their managed key does not sign.

use conclave_barrier::NamespaceId;
use conclave_kernel::internal::bound_keys;
use conclave_kernel::{Error, Kernel};
use conclave_mount::format_time;
use conclave_routes::problems::{Finding, Kind, Remedy};
use serde::Deserialize;

use super::DAY_MS;
use super::problems::{Found, reader_in};

/// The response of `crl/status`.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Status {
    crls: Vec<StoredCrl>,
    error: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct StoredCrl {
    issuer_id: String,
    issuer_name: String,
    managed_key_name: String,
    next_update: u64,
    is_key_available: bool,
}

/// Finds the CAs of a namespace whose CRL could not be replaced, or expires within a day while its
/// key is unavailable. It runs **without authorization**.
pub async fn expiring_crls(
    kernel: &Kernel,
    namespace: NamespaceId,
    now_ms: u64,
) -> Result<Found, Error> {
    let (reader, mut found) = (&mut reader_in(kernel, namespace, now_ms)?, Found::new());
    let (table, wall_ms) = (kernel.mounts.at(&mut reader.tx)?, kernel.wall_time(now_ms).of(now_ms));
    let mounts = table.mounts().filter(|mount| kernel.engines.facts(mount).lists_certificates);
    for mount in Vec::from_iter(mounts) {
        if bound_keys(kernel, &mut reader.tx, mount)?.is_empty() {
            continue;
        }
        let status = reader.get(mount, "crl/status", &[]).await?;
        let Status { mut crls, error } = serde_json::from_value(status)
            .map_err(|_| Error::internal("the status of a mount's CRLs is malformed"))?;
        // Of an issuer's complete and delta CRL, the first to expire counts.
        crls.sort_by(|a, b| (&a.issuer_id, a.next_update).cmp(&(&b.issuer_id, b.next_update)));
        crls.dedup_by(|next, first| next.issuer_id == first.issuer_id);
        // A key that responds can still refuse to sign, and its failure holds up the others.
        let is_any_unavailable = crls.iter().any(|crl| !crl.is_key_available);
        crls.retain(|crl| match crl.is_key_available {
            true => !error.is_empty() && !is_any_unavailable,
            false => !error.is_empty() || crl.expiry_ms() < wall_ms + DAY_MS,
        });
        for crl in crls {
            let subject = format!("{}issuer/{}", mount.path, crl.issuer_id);
            let remedy = Remedy::RenewCrl { mount: mount.path.clone() };
            let detail = crl.describe(wall_ms, &error);
            found.push((namespace, Finding::new(Kind::CrlExpiring, subject, detail, remedy)));
        }
    }
    Ok(found)
}

impl StoredCrl {
    fn expiry_ms(&self) -> u64 {
        self.next_update.saturating_mul(1000)
    }

    fn describe(&self, wall_ms: u64, error: &str) -> String {
        let name = if self.issuer_name.is_empty() { &self.issuer_id } else { &self.issuer_name };
        let state = match self.expiry_ms() {
            0 => "could not be stored".to_owned(),
            ms if ms < wall_ms => format!("expired at {}", format_time(ms)),
            ms => format!("expires at {}", format_time(ms)),
        };
        let (key, separator) = (&self.managed_key_name, if error.is_empty() { "" } else { ": " });
        format!(
            "the CRL of the issuer {name:?} {state}, and its managed key {key:?} cannot sign a new \
             one{separator}{error}"
        )
    }
}
