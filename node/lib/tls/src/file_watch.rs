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
}

impl FileWatch {
    /// Watches the files of `tls`, if it has any.
    #[must_use]
    pub fn new(tls: Arc<PublicTls>) -> Self {
        Self { tls, previous: None }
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
            Ok(found)
        });
        let seen = Some(found.as_ref().map(|found| found.chain.clone()).map_err(String::clone));
        if self.previous != seen {
            self.previous = seen;
            return;
        }
        let is_news = self.tls.set_obstacle(found.is_err().then_some(UNUSABLE));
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

const UNUSABLE: &str = "the TLS certificate or key file has become unusable, so the previous \
    certificate is still served; see the server log";
