//! The code with which a new node fetches its cluster's seal and shared settings.
//!
//! A code is a member's address and a random key, from which a ticket and an encryption key are
//! derived. The member stores only the ticket's hash and the encrypted settings. The encryption
//! also authenticates them, so the new node needs no CA beforehand. The member adds its shared
//! settings when the code is redeemed, under a third derived key.

use std::net::{TcpStream, ToSocketAddrs as _};
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD as BASE64};
use conclave_runtime::config::internal::SharedSettings;
use conclave_runtime::config::{ApiAddr, NodeConfig};
use conclave_runtime::system;
use conclave_runtime::tickets::{self, Grant};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::hmac;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::account::Account;
use crate::api::Api;
use crate::invitation::own_ca;
use crate::layout::Layout;
use crate::seal::SealChoice;
use crate::terminal::quoted;

pub(crate) struct JoinCode {
    pub(crate) member: ApiAddr,
    key: Zeroizing<[u8; 32]>,
}

/// What a new node takes over from its cluster.
#[derive(Serialize, Deserialize)]
pub(crate) struct JoinSettings {
    pub(crate) cluster_addr: String,
    pub(crate) seal: SealChoice,
    /// The certificate of the cluster's own CA; `None` if its operator supplies certificates.
    pub(crate) ca: Option<String>,
    /// `None` if the member or the code is of an earlier release.
    #[serde(skip)]
    pub(crate) shared: Option<SharedSettings>,
    /// The members' names, which serve only for advice. Empty if the member is of an earlier release.
    #[serde(skip)]
    pub(crate) members: Vec<String>,
}

impl JoinCode {
    /// `grant` wraps the encrypted settings.
    pub(crate) fn issue(
        layout: &Layout,
        config: &NodeConfig,
        grant: fn(String) -> Grant,
    ) -> anyhow::Result<Self> {
        let (ports, data_dir) = (system::ports(), &config.storage.path);
        let code = Self { member: config.api_addr.clone(), key: ports.random().into() };
        let mut settings = serde_json::to_vec(&JoinSettings {
            cluster_addr: config.cluster_addr.to_string(),
            seal: SealChoice::of(layout, config)?,
            ca: own_ca(config)?,
            shared: None,
            members: Vec::new(),
        })?;
        let (key, nonce) = code.cipher();
        key.seal_in_place_append_tag(nonce, Aad::empty(), &mut settings)
            .map_err(|_| anyhow!("cannot encrypt the settings"))?;
        let shared_key = code.derive(SHARED_LABEL).as_ref().try_into()?;
        let grant = (grant(BASE64.encode(settings)), Some(shared_key));
        let issue = || tickets::internal::issue(data_dir, &code.ticket(), grant, TTL, &ports);
        Account::of_node(data_dir)?.run(issue)?;
        Ok(code)
    }

    pub(crate) fn parse(text: &str) -> anyhow::Result<Self> {
        let parse = || {
            // A long line may have been wrapped on its way.
            let text: String = text.split_whitespace().collect();
            let (member, key) = text.rsplit_once('#')?;
            let key: [u8; 32] = BASE64.decode(key).ok()?.try_into().ok()?;
            Some(Self { member: ApiAddr::parse(member)?, key: key.into() })
        };
        parse().context("--join: the code is incomplete; copy all that `conclaved add-node` prints")
    }

    /// Fetches the settings. Only the same `claimant` can do so again.
    pub(crate) fn redeem(&self, claimant: &str) -> anyhow::Result<JoinSettings> {
        let response = Api::unverified(self.member.clone()).redeem(&self.ticket(), claimant);
        let response = response.map_err(|error| {
            anyhow!("{error:#}\nA code adds one node within an hour. `conclaved add-node` prints a new one.")
        })?;
        let decrypt = || {
            let mut bytes = BASE64.decode(response["settings"].as_str()?).ok()?;
            let (key, nonce) = self.cipher();
            let plain = key.open_in_place(nonce, Aad::empty(), &mut bytes).ok()?;
            let mut settings: JoinSettings = serde_json::from_slice(plain).ok()?;
            if let Some(text) = response[tickets::internal::SHARED_SETTINGS].as_str() {
                settings.shared = serde_json::from_slice(&self.decrypt_shared(text)?).ok();
            }
            let members = response[tickets::internal::MEMBERS].clone();
            settings.members = serde_json::from_value(members).unwrap_or_default();
            Some(settings)
        };
        decrypt().with_context(|| format!("{} is not the server that made the code", self.member))
    }

    fn decrypt_shared(&self, text: &str) -> Option<Vec<u8>> {
        let mut bytes = STANDARD.decode(text).ok()?;
        let (nonce, encrypted) = bytes.split_first_chunk_mut()?;
        let key = UnboundKey::new(&AES_256_GCM, self.derive(SHARED_LABEL).as_ref()).ok()?;
        let nonce = Nonce::assume_unique_for_key(*nonce);
        Some(LessSafeKey::new(key).open_in_place(nonce, Aad::empty(), encrypted).ok()?.to_vec())
    }

    /// The key is a URL's fragment, so a link preview does not send it anywhere.
    pub(crate) fn text(&self) -> String {
        format!("{}#{}", self.member, BASE64.encode(*self.key))
    }

    /// The command for a new machine with the same kind of installation.
    pub(crate) fn command(&self, layout: &Layout) -> String {
        let sudo = if layout.is_service() { "sudo " } else { "" };
        format!("{sudo}conclaved setup --join {}", quoted(&self.text()))
    }

    fn ticket(&self) -> String {
        hex::encode(self.derive("conclave join ticket"))
    }

    /// The nonce is fixed, because each key encrypts one message.
    fn cipher(&self) -> (LessSafeKey, Nonce) {
        let key = UnboundKey::new(&AES_256_GCM, self.derive("conclave join settings").as_ref());
        let key = LessSafeKey::new(key.expect("SHA-256 yields 32 bytes"));
        (key, Nonce::assume_unique_for_key([0; 12]))
    }

    fn derive(&self, label: &str) -> hmac::Tag {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &*self.key), label.as_bytes())
    }
}

impl JoinSettings {
    /// Finds a firewall that lets only clients through, before the node waits to join forever.
    pub(crate) fn check_reachable(&self) -> anyhow::Result<()> {
        let member = &self.cluster_addr;
        let mut addresses = member.to_socket_addrs().into_iter().flatten();
        ensure!(
            addresses.any(|address| TcpStream::connect_timeout(&address, CONNECT_TIME_MAX).is_ok()),
            "cannot connect to {member}; open that port between the nodes, check that the other \
             node listens on that address, and repeat this command"
        );
        Ok(())
    }
}

const SHARED_LABEL: &str = "conclave shared settings";
const CONNECT_TIME_MAX: Duration = Duration::from_secs(5);
const TTL: Duration = Duration::from_secs(3600);
