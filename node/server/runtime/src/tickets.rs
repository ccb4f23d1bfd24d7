//! Tickets: requests that are authorized by write access to the node's data directory instead of
//! a token.
//!
//! A command on the node's machine stores a file under the hash of a secret. Until it expires, the
//! first client that presents the secret can redeem it. No API request can issue a ticket, and
//! tickets are neither replicated nor backed up.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_core::key_ceremonies::RootStep;
use conclave_core::{Error, ErrorCode, Operation, Request, Response};
use conclave_ports::Ports;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use crate::audit::fields;
use crate::auditor::Auditor;
use crate::base::Base;
use crate::data_dir::layout::TICKETS;
use crate::errors;
use crate::files::{make_private_dir, write_private};
use crate::member_settings::MemberSettings;
use crate::topology::Topology;

/// What redeeming a ticket does.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Grant {
    /// Returns this text, which the issuer has encrypted, as `settings`. It has the seal, so a
    /// cluster with a tiebreaker refuses.
    JoinSettings(String),
    /// The same for a node that the operator means to hold keys, which no cluster refuses.
    KeyHolderSettings(String),
    /// Starts a root token generation in place of any other, and returns its `nonce`, its `otp`
    /// and the number of `required` shares.
    GenerateRoot,
}

/// Stores a ticket. **Call it as the user that runs the node.**
///
/// # Errors
/// The data directory cannot be written.
pub fn issue(
    data_dir: &Path,
    secret: &str,
    grant: Grant,
    ttl: Duration,
    ports: &Ports,
) -> anyhow::Result<()> {
    internal::issue(data_dir, secret, (grant, None), ttl, ports)
}

/// Items for the other crates of this workspace. They are outside the compatibility promise.
#[doc(hidden)]
pub mod internal {
    use super::{Duration, Grant, Path, Ports, TICKETS, Ticket, file_of, make_private_dir};

    /// The field of the response with the node's shared settings: in base64, a nonce and their
    /// encryption with AES-256-GCM.
    pub const SHARED_SETTINGS: &str = "shared_settings";

    /// The field of the response with the names of the cluster's members.
    pub const MEMBERS: &str = "members";

    /// Like [`issue`](super::issue). With a key, the response also has [`SHARED_SETTINGS`].
    ///
    /// # Errors
    /// The data directory cannot be written.
    pub fn issue(
        data_dir: &Path,
        secret: &str,
        (grant, settings_key): (Grant, Option<[u8; 32]>),
        ttl: Duration,
        ports: &Ports,
    ) -> anyhow::Result<()> {
        make_private_dir(&data_dir.join(TICKETS))?;
        let expires_ms = ports.clock.wall_ms().saturating_add(ttl.as_millis().try_into()?);
        Ticket { expires_ms, claimant: None, grant, settings_key }.save(&file_of(data_dir, secret))
    }
}

/// Redeems tickets, and deletes the expired ones.
pub(crate) struct Tickets {
    base: Arc<Base>,
    topology: Arc<Topology>,
    auditor: Arc<Auditor>,
    settings: Arc<MemberSettings>,
    claiming: Mutex<()>,
}

#[derive(Serialize, Deserialize)]
struct Ticket {
    expires_ms: u64,
    /// The hash of the first request's `claimant`, with which a lost response can be fetched again.
    claimant: Option<String>,
    grant: Grant,
    /// Authenticates the shared settings to a new node, which cannot verify this node's certificate.
    /// They have no secret, and the key decrypts nothing else.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    settings_key: Option<[u8; 32]>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Body {
    ticket: String,
    claimant: String,
}

impl Tickets {
    pub(crate) fn new(
        base: &Arc<Base>,
        topology: &Arc<Topology>,
        auditor: &Arc<Auditor>,
        settings: &Arc<MemberSettings>,
    ) -> Arc<Self> {
        let (base, topology, auditor) = (base.clone(), topology.clone(), auditor.clone());
        Arc::new(Self {
            base,
            topology,
            auditor,
            settings: settings.clone(),
            claiming: Mutex::default(),
        })
    }

    pub(crate) fn spawn(self: &Arc<Self>) {
        self.base.spawn_periodic("tickets", self, SWEEP_INTERVAL, (), |this, ()| {
            let this = this.clone();
            Box::pin(async { drop(tokio::task::spawn_blocking(move || this.sweep()).await) })
        });
    }

    pub(crate) fn serves(request: &Request) -> bool {
        request.path == PATH && !request.query.contains_key("help")
    }

    pub(crate) async fn redeem(self: &Arc<Self>, request: Request) -> Result<Response, Error> {
        if request.operation != Operation::Write {
            return Err(Error::new(ErrorCode::UnsupportedOperation, "unsupported operation"));
        }
        if !matches!(request.namespace.trim_matches('/'), "" | "root") || request.wrap.is_some() {
            return Err(Error::invalid("a ticket takes no namespace and no response wrapping"));
        }
        let body: Body = serde_json::from_slice(&request.body)
            .map_err(|_| Error::invalid("specify only the strings 'ticket' and 'claimant'"))?;
        self.base.core()?;
        let audit = self.auditor.begin(PATH, json!({})).await?;
        let this = self.clone();
        let claimed = tokio::task::spawn_blocking(move || this.claim(&body)).await;
        let outcome =
            claimed.map_err(errors::internal).flatten().and_then(|ticket| match ticket.grant {
                Grant::JoinSettings(_) if self.topology.record()?.has_tiebreaker() => {
                    Err(Error::new(ErrorCode::PermissionDenied, HAS_TIEBREAKER))
                }
                Grant::JoinSettings(text) | Grant::KeyHolderSettings(text) => {
                    let mut data = json!({"settings": text});
                    data[internal::MEMBERS] = self.member_names().into();
                    if let Some(key) = ticket.settings_key {
                        data[internal::SHARED_SETTINGS] = self.encrypted_settings(&key)?.into();
                    }
                    Ok(("join settings", data))
                }
                Grant::GenerateRoot => Ok(("generate-root", self.start_root_generation()?)),
            });
        audit.end(outcome.as_ref().map(|(grant, _)| fields(json!({"grant": grant})))).await;
        let (grant, data) = outcome?;
        tracing::info!(grant, client = ?request.client, "a ticket was redeemed");
        Response::json(&data)
    }

    fn member_names(&self) -> Vec<String> {
        let phase = self.base.phase();
        let members = phase.running().map(|running| running.raft.status().members.clone());
        members.into_iter().flatten().map(|view| view.member.name).collect()
    }

    fn claim(&self, body: &Body) -> Result<Ticket, Error> {
        let _claiming = self.claiming.lock().unwrap_or_else(PoisonError::into_inner);
        let file = file_of(&self.base.config.storage.path, &body.ticket);
        let denied = |message: &str| Error::new(ErrorCode::PermissionDenied, message);
        let ticket = Ticket::load(&file).filter(|ticket| !self.has_expired(ticket));
        let mut ticket = ticket.ok_or_else(|| denied("the code is unknown or has expired"))?;
        let claimant = hash(&body.claimant);
        if *ticket.claimant.get_or_insert_with(|| claimant.clone()) != claimant {
            return Err(denied("the code has already been used"));
        }
        ticket.save(&file).map_err(errors::internal)?;
        Ok(ticket)
    }

    /// The settings that this node runs with now, which may be newer than the ticket.
    fn encrypted_settings(&self, key: &[u8; 32]) -> Result<String, Error> {
        let (nonce, mut bytes) = (self.base.ports.random(), self.settings.encoded().to_vec());
        let key = UnboundKey::new(&AES_256_GCM, key).expect("AES-256 takes 32 bytes");
        LessSafeKey::new(key)
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut bytes)
            .map_err(|_| Error::internal("cannot encrypt the settings"))?;
        Ok(STANDARD.encode([&nonce[..], &bytes].concat()))
    }

    fn start_root_generation(&self) -> Result<Value, Error> {
        let phase = self.base.phase();
        let (running, core) = phase.serving()?;
        if let Some(leader) = running.remote_leader() {
            let name = &leader.member.name;
            return Err(Error::invalid(format!("run this command on the leader, which is {name}")));
        }
        let kernel = core.kernel();
        let otp = Zeroizing::new(STANDARD.encode(self.base.ports.random::<OTP_BYTES>()));
        kernel.operator.root_step(RootStep::Cancel { nonce: None })?;
        let progress = kernel.operator.root_step(RootStep::Start { otp: otp.clone() })?;
        kernel.recipients.root.set(&progress.nonce, Default::default());
        Ok(json!({"nonce": progress.nonce, "otp": *otp, "required": progress.required}))
    }

    fn sweep(&self) {
        let Ok(entries) = fs::read_dir(self.base.config.storage.path.join(TICKETS)) else { return };
        for file in entries.flatten().map(|entry| entry.path()) {
            if Ticket::load(&file).is_some_and(|ticket| self.has_expired(&ticket))
                && let Err(error) = fs::remove_file(&file)
            {
                tracing::warn!(%error, "cannot delete an expired ticket");
            }
        }
    }

    fn has_expired(&self, ticket: &Ticket) -> bool {
        ticket.expires_ms <= self.base.ports.clock.wall_ms()
    }
}

impl Ticket {
    fn load(file: &Path) -> Option<Self> {
        serde_json::from_slice(&fs::read(file).ok()?).ok()
    }

    fn save(&self, file: &Path) -> anyhow::Result<()> {
        write_private(file, &serde_json::to_vec(self)?)
    }
}

fn file_of(data_dir: &Path, secret: &str) -> PathBuf {
    data_dir.join(TICKETS).join(hash(secret))
}

fn hash(text: &str) -> String {
    hex::encode(digest(&SHA256, text.as_bytes()))
}

/// The API path that redeems a ticket.
pub const PATH: &str = "sys/storage/ticket";
const HAS_TIEBREAKER: &str = "the code hands over the seal, which the site of this cluster's \
    tiebreaker must never have; for a node at another site, use `conclaved add-node --key-holder`";
/// In base64, these are as long as a token.
const OTP_BYTES: usize = 21;
const SWEEP_INTERVAL: Duration = Duration::from_secs(600);

#[cfg(test)]
mod tests {
    use super::*;

    /// After a package upgrade, a newer command issues tickets for the node that still runs.
    #[test]
    fn the_stored_layout_is_stable() {
        for stored in [
            r#"{"expires_ms":1,"claimant":null,"grant":"generate_root"}"#,
            r#"{"expires_ms":1,"claimant":"ab","grant":{"join_settings":"cd"}}"#,
            r#"{"expires_ms":1,"claimant":null,"grant":{"key_holder_settings":"cd"}}"#,
            &format!(
                r#"{{"expires_ms":1,"claimant":null,"grant":{{"join_settings":"cd"}},"settings_key":[{}]}}"#,
                ["7"; 32].join(",")
            ),
        ] {
            let ticket: Ticket = serde_json::from_str(stored).unwrap();
            assert_eq!(serde_json::to_string(&ticket).unwrap(), stored);
        }
    }
}
