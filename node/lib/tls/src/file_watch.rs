//! Reloads a listener's certificate when its files change.

use std::path::Path;
use std::sync::Arc;

use crate::public::read;
use crate::{CertificateInfo, PublicTls};

/// Polls the files' contents, so it also notices a replaced link or a preserved modification time.
pub struct FileWatch {
    tls: Arc<PublicTls>,
    /// The chain or the error that the previous poll found.
    previous: Option<Result<Vec<CertificateInfo>, String>>,
    /// The names that clients may be using. A new certificate must have one of them.
    hosts: Vec<String>,
}

impl FileWatch {
    /// Watches the files of `tls`, if it has any.
    #[must_use]
    pub fn new(tls: Arc<PublicTls>) -> Self {
        Self { tls, previous: None, hosts: Vec::new() }
    }

    /// Requires new certificates to name `host`. If the current one does not, as behind a proxy,
    /// one of its names is enough.
    #[must_use]
    pub fn for_host(mut self, host: &str) -> Self {
        let leaf = self.tls.leaf();
        if !leaf.names.is_empty() {
            self.hosts = if leaf.covers(host) { Vec::new() } else { leaf.names };
            self.hosts.push(host.to_owned());
        }
        self
    }

    fn fits(&self, leaf: &CertificateInfo) -> bool {
        let is_named = |host: &String| leaf.covers(host) || leaf.names.contains(host);
        self.hosts.is_empty() || self.hosts.iter().any(is_named)
    }

    /// Serves a new chain once two polls in a row have found it with its key: a partly written
    /// file can be a valid but shorter chain. A valid certificate is never replaced by an invalid one.
    pub fn poll(&mut self, now_s: u64) {
        let Some(files) = self.tls.files() else { return };
        // Reading a pipe again would block.
        let is_special = |path: &Path| path.exists() && !path.is_file();
        if is_special(&files.certificate) || is_special(&files.key) {
            return;
        }
        let current = self.tls.served();
        let found = read(files).map_err(|error| error.to_string()).and_then(|found| {
            if current.leaf().is_valid(now_s) && !found.leaf().is_valid(now_s) {
                return Err(format!("{} is expired or not yet valid", files.certificate.display()));
            }
            if current.leaf().is_valid(now_s)
                && self.fits(current.leaf())
                && !self.fits(found.leaf())
            {
                let (file, names) = (files.certificate.display(), &found.leaf().names);
                return Err(format!(
                    "{file} is for {names:?}, not for {}",
                    self.hosts.join(" or ")
                ));
            }
            Ok(found)
        });
        let seen = Some(found.as_ref().map(|found| found.chain.clone()).map_err(String::clone));
        if self.previous != seen {
            self.previous = seen;
            return;
        }
        let is_news = self.tls.set_obstacle(match &found {
            Ok(found) => (!self.fits(found.leaf())).then_some(OTHER_HOST),
            Err(_) => Some(UNUSABLE),
        });
        match found {
            Ok(found) if found.chain != current.chain => {
                self.tls.install(found);
                let file = files.certificate.display();
                tracing::info!(%file, "reloaded the TLS certificate, because its file changed");
            }
            Err(error) if is_news => tracing::warn!("cannot reload the TLS certificate: {error}"),
            _ => {}
        }
    }
}

const OTHER_HOST: &str = "the TLS certificate was replaced by one for another host; if that is \
    intended, check `api_addr` and restart the node";
const UNUSABLE: &str = "the TLS certificate or key file has become unusable, so the previous \
    certificate is still served; see the server log";
