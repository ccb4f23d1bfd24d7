//! Keeps the CAs of a profile current while the cluster replaces its CA in stages.

use std::path::Path;

use aws_lc_rs::digest::{SHA256, digest};
use conclave_sdk::{Client, Config, TlsStatus};
use conclave_workstation::Profiles;
use conclave_x509::pem;

use super::Context;
use super::members::PROBE_TIMEOUT;

impl Context {
    /// Asks the server for its CAs, at most once an hour, and stores them in the profile. A failure
    /// is left for the command itself to report.
    pub(super) async fn follow_ca_replacement(&self, addresses: &[String]) {
        self.check_ca(addresses, CHECK_INTERVAL_S).await;
    }

    /// The same at once, for a command that has changed the CAs.
    pub(crate) async fn check_ca_now(&self) {
        self.check_ca(&self.serving_addresses().await, 0).await;
    }

    async fn check_ca(&self, addresses: &[String], interval_s: u64) -> Option<()> {
        let (profile, name) = (self.profile()?, self.profile_name()?);
        let (used, directory) = (profile.tls.get("CACERT")?, self.config_directory().ok()?);
        let mut config = Config { addresses: addresses.to_vec(), ..self.config(None).ok()? };
        // Only a response that the profile's own CAs have verified may change them.
        let is_verified = self.ca_file()? == Path::new(used)
            && !config.danger_accept_invalid_certs
            && addresses.iter().all(|address| address.starts_with("https://"));
        // An earlier request of this command may have checked already.
        let latest = Profiles::load(&directory).ok()?.profiles.remove(name)?;
        let (file, now_s) = (latest.tls.get("CACERT")?, now_s());
        if !is_verified || latest.ca_checked.abs_diff(now_s) < interval_s {
            return None;
        }
        let trusted = std::fs::read_to_string(file).ok()?;
        let update = |change: &dyn Fn(&mut conclave_workstation::Profile)| {
            let updated = Profiles::update(&directory, |all| {
                let stored = all.profiles.get_mut(name);
                stored.filter(|it| it.tls.get("CACERT") == Some(file)).map(change)
            });
            updated.ok().flatten()
        };
        update(&|stored| stored.ca_checked = now_s)?;
        (config.retry.attempts_max, config.timeouts.request) = (1, PROBE_TIMEOUT);
        let client = Client::connect_with(config, self.options().ok()?).await.ok()?;
        let followed = followed(&trusted, &client.tls_status().await.ok()?)?;
        let path = Profiles::store_ca(&directory, followed.as_bytes()).ok()?;
        update(&|stored| {
            stored.tls.insert("CACERT".into(), path.display().to_string());
        })
    }
}

/// The `trusted` certificates with the cluster's present CAs, and without its retired ones. `None` if
/// nothing changes, or if none of them is the cluster's, as behind a proxy with its own certificate.
fn followed(trusted: &str, status: &TlsStatus) -> Option<String> {
    let before = certificates(trusted);
    let published = certificates(status.ca_bundle.as_ref().or(status.ca_certificate.as_ref())?);
    if !published.iter().any(|der| before.contains(der)) {
        return None;
    }
    let mut after = before.clone();
    after.extend(published.into_iter().filter(|der| !before.contains(der)));
    after
        .retain(|der| !status.retired_ca_fingerprints.contains(&hex::encode(digest(&SHA256, der))));
    let encode = |der: &Vec<u8>| format!("{}\n", pem::encode("CERTIFICATE", der).trim_end());
    (after != before && !after.is_empty()).then(|| after.iter().map(encode).collect())
}

fn certificates(text: &str) -> Vec<Vec<u8>> {
    let text = pem::text(text.as_bytes());
    let sections = pem::sections(&text).filter(|section| section.label == "CERTIFICATE");
    sections.filter_map(|section| Some(section.der()?.to_vec())).collect()
}

fn now_s() -> u64 {
    jiff::Timestamp::now().as_second().unsigned_abs()
}

const CHECK_INTERVAL_S: u64 = 3600;
