//! Adapters for the names of earlier releases.
#![expect(deprecated, reason = "the adapters refer to each other")]

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

use tokio::net::TcpListener;

use crate::{AgentDefaults, Server, Setting};

#[deprecated = "use `Server`"]
#[doc(hidden)]
pub struct Webhook {
    pub cert_file: PathBuf,
    pub key_file: PathBuf,
    pub defaults: Defaults,
}

impl Webhook {
    pub async fn serve(self, listener: TcpListener) -> io::Result<()> {
        self.serve_with(listener, Options::default()).await
    }

    pub async fn serve_with(self, listener: TcpListener, options: Options) -> io::Result<()> {
        let Defaults { image, address, ca_file, auth_path } = self.defaults;
        let Options { annotations, ca_pem } = options;
        let defaults = AgentDefaults { image, address, ca_file, auth_path, annotations, ca_pem };
        Server::new(self.cert_file, self.key_file, defaults).serve(listener).await
    }
}

#[deprecated = "use `AgentDefaults`"]
#[doc(hidden)]
pub struct Defaults {
    pub image: String,
    pub address: String,
    pub ca_file: Option<PathBuf>,
    pub auth_path: String,
}

#[deprecated = "use `AgentDefaults`"]
#[doc(hidden)]
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Options {
    pub annotations: BTreeMap<String, String>,
    pub ca_pem: Option<String>,
}

impl Options {
    pub fn set(&mut self, setting: Setting, value: &str) -> bool {
        let mut changes = AgentDefaults::new(String::new(), String::new());
        let has_effect = changes.set(setting, value);
        self.annotations.extend(changes.annotations);
        self.ca_pem = changes.ca_pem.or(self.ca_pem.take());
        has_effect
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_keeps_the_earlier_ones() {
        let mut options = Options::default();
        let mut set =
            |flag, value| options.set(Setting::all().find(|it| it.flag == flag).unwrap(), value);
        assert!(set("vault-cacert-bytes", "a CA") && set("run-as-user", "5"));
        assert!(!set("log-level", "info"));
        assert_eq!(options.ca_pem.as_deref(), Some("a CA"));
        assert_eq!(options.annotations["agent-run-as-user"], "5");
    }
}
