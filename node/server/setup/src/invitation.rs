//! An administrator's invitation.

use anyhow::{Context, ensure};
use conclave_routes::people::Invited;
use conclave_runtime::config::NodeConfig;
use conclave_runtime::tls::{self, CertificateInfo, PublicTls};

pub(crate) struct Invitation {
    pub(crate) name: String,
    pub(crate) link: String,
    pub(crate) expire_time: String,
}

impl Invitation {
    /// Builds the link from the invitation's response.
    pub(crate) fn new(config: &NodeConfig, invited: Invited) -> anyhow::Result<Self> {
        let Invited { name, token, expire_time, .. } = invited;
        ensure!(
            ![&name, &token, &expire_time].iter().any(|it| it.is_empty()),
            "the invitation is incomplete"
        );
        let mut link = format!("{}/ui/#/invitation?token={token}", config.api_addr);
        if let Some(ca) = private_ca(config)? {
            link = format!("{link}&ca={}", ca.fingerprint);
        }
        Ok(Self { name, link, expire_time })
    }
}

/// The certificate of the cluster's own CA, if the node uses it.
pub(crate) fn own_ca(config: &NodeConfig) -> anyhow::Result<Option<String>> {
    let file = tls::api_ca_file(&config.storage.path);
    let pem = config.auto_tls.as_ref().map(|_| std::fs::read_to_string(&file));
    pem.transpose().with_context(|| format!("cannot read {}", file.display()))
}

/// The CA that a client must learn: the cluster's own, or one in the operator's certificate file.
fn private_ca(config: &NodeConfig) -> anyhow::Result<Option<CertificateInfo>> {
    if let Some(pem) = own_ca(config)? {
        return Ok(Some(CertificateInfo::from_pem(pem.as_bytes())?));
    }
    let files = config.listeners.iter().find_map(|listener| listener.tls_files.as_ref());
    Ok(files.map(PublicTls::load).transpose()?.and_then(|tls| tls.ca()))
}

/// Checks a person's name before it becomes part of a path.
pub(crate) fn parse_name(text: &str) -> anyhow::Result<String> {
    ensure!(
        text.starts_with(|c: char| c.is_ascii_alphanumeric())
            && text.chars().all(|c| c.is_ascii_alphanumeric() || "._-+@".contains(c)),
        "use a name such as anna or anna@example.com: letters a to z, digits and . _ - + @"
    );
    Ok(text.to_ascii_lowercase())
}
