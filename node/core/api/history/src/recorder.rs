//! Turns a successful request into records.

use std::sync::{Arc, LazyLock};

use conclave_barrier::{Barrier, HashPurpose, Transaction};
use conclave_kernel::mounts::{BuiltIn, MountRecord};
use conclave_kernel::observer::Observed;
use conclave_kernel::tokens::{self, TokenRecord};
use conclave_kernel::{Error, Kernel, Operation};
use serde::Deserialize;

use crate::buffer::{Buffer, Key};
use crate::fingerprint::{self, FIELDS_MAX, Format};
use crate::journal;
use crate::meaning;
use crate::record::{Access, Action, Actor, Credential, Kind, Object, digest};

/// The largest certificate that the history stores for a mount that does not. A larger one must be
/// revoked by hand.
const CERTIFICATE_BYTES_MAX: usize = 64 << 10;

/// The hash and record of a token.
type Caller<'a> = (&'a [u8; 32], &'a Arc<TokenRecord>);

pub(crate) struct Recorder<'a> {
    pub(crate) kernel: &'a Kernel,
    pub(crate) buffer: &'a Buffer,
    pub(crate) seen: &'a Observed<'a>,
}

impl Recorder<'_> {
    /// Records the request. Returns whether it wrote to the inbox.
    pub(crate) fn record(&self, tx: &mut Transaction) -> Result<bool, Error> {
        static ANONYMOUS: LazyLock<Arc<TokenRecord>> = LazyLock::new(Arc::default);
        let seen = self.seen;
        let operation = seen.request.operation;
        let (mount, path) = seen.mount.map_or_else(|| built_in(seen.path), |it| (it, seen.path));
        if operation.lists() || mount.kind == "cubbyhole" {
            return Ok(false);
        }
        let caller = seen.caller.unwrap_or((&[0; 32], &*ANONYMOUS));
        if operation == Operation::Read
            && let Some((name, format)) = meaning::secret(mount, path)
        {
            self.count(caller, mount, (name.to_owned(), Action::Read), Some(format));
            if meaning::is_kv(mount) {
                return Ok(false);
            }
        } else if self.may_be_plugin_secret(mount) {
            self.count(caller, mount, (path.to_owned(), Action::Read), None);
        }
        if operation == Operation::Read && seen.pattern == meaning::SNAPSHOT {
            self.count(caller, mount, (path.to_owned(), Action::Export), None);
        } else if meaning::RESTORES.contains(&seen.pattern)
            && seen.request.forwarded_from.is_empty()
        {
            // A follower and the leader both admit an upload, but only the first counts it.
            self.count(caller, mount, (path.to_owned(), Action::Write), None);
        }
        let mut credentials = self.issued(mount, path, tx.is_empty());
        credentials.extend(self.token(tx)?);
        // A plugin writes in transactions of its own.
        let writes = !tx.is_empty() || (mount.plugin().is_some() && !operation.reads());
        let changes = credentials.is_empty() && seen.caller.is_some() && writes;
        let change = || meaning::changed(mount, path, operation == Operation::Delete);
        if let Some(access) = meaning::used(mount, path).or_else(|| changes.then(change)?) {
            self.count(caller, mount, access, None);
        }
        self.store(credentials, tx)
    }

    /// Whether the request may have read a secret from a plugin. A plugin does not mark its secret
    /// responses, so every authenticated read without a lease counts.
    fn may_be_plugin_secret(&self, mount: &MountRecord) -> bool {
        let &Observed { request, response, caller, .. } = self.seen;
        let is_opaque = mount.plugin().is_some() && !meaning::is_versioned(mount);
        is_opaque
            && request.operation == Operation::Read
            && caller.is_some()
            && response.lease_id.is_empty()
    }

    fn count(
        &self,
        (hash, token): Caller<'_>,
        mount: &Arc<MountRecord>,
        (path, action): (String, Action),
        format: Option<Format>,
    ) {
        let secret = format.zip(self.seen.response.data.clone());
        // Writes before and after a mount's upgrade are different entries.
        let of_mount = || u32::from(meaning::is_unversioned(mount));
        let key = Key {
            token: number(hash),
            checksum: secret.as_ref().map_or_else(of_mount, |(_, data)| crc32fast::hash(data)),
            mount: number(&mount.id),
            path,
            action,
        };
        let (hash, token, mount) = (*hash, token.clone(), mount.clone());
        let barrier = self.kernel.barrier.clone();
        let actor = move || Actor::new(&hash, &token);
        let describe = move |key: &Key| {
            let read = secret.map(|(format, data)| fingerprint::of(&barrier, format, &data));
            let (version, fields) = read.unwrap_or_default();
            let fingerprints = fields.iter().take(FIELDS_MAX).map(|field| field.1).collect();
            let is_unversioned_write = action == Action::Write && meaning::is_unversioned(&mount);
            let (object, action) = (object(&mount, &key.path), action as i32);
            Access { object, action, version, fingerprints, is_unversioned_write }
        };
        let (buffer, namespace, now_ms) =
            (self.buffer.clone(), self.seen.namespace, self.seen.now_ms);
        self.seen.defer(move || buffer.count(namespace, key, now_ms, actor, describe));
    }

    /// Returns the lease, secret ID or certificate that an engine has issued to the caller.
    fn issued(&self, mount: &MountRecord, path: &str, is_unstored: bool) -> Vec<Credential> {
        let &Observed { mount: Some(_), caller: Some(_), response, pattern, now_ms, .. } =
            self.seen
        else {
            return Vec::new();
        };
        let new = |kind, id: &str| Credential::new(kind, id, object(mount, path), now_ms);
        let fields = || Fields::parse(response.data.as_deref());
        let mut verbs = pattern.split('/');
        let signs =
            verbs.any(|it| ["issue", "sign", "sign-verbatim", "sign-intermediate"].contains(&it));
        let mut all = vec![new(Kind::Lease, &response.lease_id)];
        match mount.kind.as_str() {
            "approle" if pattern.ends_with("secret-id") => {
                let (fields, (role, _)) = (fields(), path.rsplit_once('/').unwrap_or_default());
                all.push(Credential {
                    digest: secret_id_digest(&self.kernel.barrier, &fields.secret_id),
                    origin: object(mount, role),
                    ..new(Kind::SecretId, &fields.secret_id_accessor)
                });
            }
            "pki" if signs => {
                let fields = fields();
                all.push(Credential {
                    expires_ms: fields.expiration.saturating_mul(1000),
                    certificate: if is_unstored {
                        leaf(&fields.certificate)
                    } else {
                        String::new()
                    },
                    ..new(Kind::Certificate, &fields.serial_number)
                });
            }
            "ssh" if signs => all.push(new(Kind::SshCertificate, &fields().serial_number)),
            _ => {}
        }
        all.retain(|credential| !credential.id.is_empty());
        all
    }

    /// Returns the token that the request has created, if any. It checks the route, because
    /// renewals and unwrapping respond with a token that is not new.
    fn token(&self, tx: &mut Transaction) -> Result<Option<Credential>, Error> {
        let &Observed { mount, pattern, response, .. } = self.seen;
        let is_login = mount.is_some() || pattern == "sys/mfa/validate";
        if response.auth.is_none() || !(is_login || pattern.starts_with("auth/token/create")) {
            return Ok(None);
        }
        let text = Fields::parse(response.auth.as_deref()).client_token;
        let Some((hash, token)) = tokens::find(&self.kernel.barrier, tx, &text)? else {
            return Ok(None);
        };
        let mut credential = Credential::of_token(&hash, &token);
        if is_login && let Some(mount) = self.kernel.mounts.at(tx)?.find(&token.path) {
            credential.secret_id = self.login(mount, &token).map(Box::new);
        }
        Ok(Some(credential))
    }

    /// Counts the use of a login's role and secret ID, and returns the secret ID. Logins are
    /// counted by entity, because each login has a different token.
    fn login(&self, mount: &Arc<MountRecord>, token: &TokenRecord) -> Option<Credential> {
        let (barrier, role) = (&self.kernel.barrier, meaning::login_role(mount, token)?);
        let entity = Arc::new(TokenRecord {
            display_name: token.display_name.clone(),
            entity_id: token.entity_id.clone(),
            namespace: token.namespace.clone(),
            ..TokenRecord::default()
        });
        let hash = barrier.keyed_hash(HashPurpose::Fingerprint, token.entity_id.as_bytes());
        let count = |path| self.count((&hash, &entity), mount, (path, Action::Use), None);
        count(role.clone());
        if mount.kind != "approle" {
            return None;
        }
        // No engine runs for the second step of an MFA login.
        let private = match self.seen.mount {
            Some(_) => self.seen.login_private.to_vec(),
            None => conclave_mfa::login_private(self.kernel, self.seen.request)?,
        };
        let accessor = str::from_utf8(&private).ok().filter(|text| !text.is_empty())?;
        count(format!("{role}/secret-id/{accessor}"));
        let body: serde_json::Value =
            serde_json::from_slice(&self.seen.request.body).unwrap_or_default();
        let digest = body["secret_id"].as_str().map(|text| secret_id_digest(barrier, text));
        let secret_id = Credential::new(Kind::SecretId, accessor, object(mount, &role), 0);
        Some(Credential { digest: digest.unwrap_or_default(), ..secret_id })
    }

    /// Adds the credentials to the request's log entry if it has one, and otherwise to the buffer.
    ///
    /// An orphan batch token that another token creates is always committed, even if the request
    /// writes nothing else. Only this record links the two tokens, so losing it in a crash would
    /// let the orphan survive a leak revocation.
    fn store(&self, mut credentials: Vec<Credential>, tx: &mut Transaction) -> Result<bool, Error> {
        for credential in &mut credentials {
            credential.creator = self.seen.caller.map(|(hash, it)| Box::new(Actor::new(hash, it)));
        }
        let creates_orphan = self.seen.pattern.starts_with("auth/token/create")
            && credentials.iter().any(|credential| credential.is_orphan);
        if (tx.is_empty() && !creates_orphan) || credentials.is_empty() {
            for credential in credentials {
                let (buffer, namespace) = (self.buffer.clone(), self.seen.namespace);
                self.seen.defer(move || buffer.add(namespace, credential));
            }
            return Ok(false);
        }
        journal::add_to_inbox(self.kernel, tx, credentials).map(|()| true)
    }
}

/// The fields of responses that identify a credential.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Fields {
    client_token: String,
    secret_id: String,
    secret_id_accessor: String,
    serial_number: String,
    certificate: String,
    expiration: u64,
}

impl Fields {
    fn parse(json: Option<&[u8]>) -> Self {
        serde_json::from_slice(json.unwrap_or_default()).unwrap_or_default()
    }
}

pub(crate) fn secret_id_digest(barrier: &Barrier, secret_id: &str) -> Vec<u8> {
    digest(&barrier.keyed_hash(HashPurpose::Fingerprint, secret_id.trim().as_bytes()))
}

pub(crate) fn object(mount: &MountRecord, path: &str) -> Object {
    Object { path: path.to_owned(), mount: mount.accessor.clone(), mount_path: mount.path.clone() }
}

/// Extracts the first certificate from base64 DER or a PEM bundle, and returns it as PEM. Returns
/// an empty string if it is too large.
fn leaf(text: &str) -> String {
    const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
    const END: &str = "-----END CERTIFICATE-----";
    let block = text.split_once(BEGIN).and_then(|(_, rest)| rest.split_once(END));
    let base64 = block.map_or(text, |(base64, _)| base64).trim();
    match base64.len() <= CERTIFICATE_BYTES_MAX {
        true => format!("{BEGIN}\n{base64}\n{END}"),
        false => String::new(),
    }
}

/// The mount of a system path, and the path within it.
fn built_in(path: &str) -> (&Arc<MountRecord>, &str) {
    static MOUNTS: LazyLock<[Arc<MountRecord>; 3]> = LazyLock::new(|| {
        ["sys/", "identity/", "auth/token/"].map(|path| Arc::new(BuiltIn::at(path).record()))
    });
    let found = MOUNTS.iter().find_map(|mount| Some((mount, path.strip_prefix(&mount.path)?)));
    found.unwrap_or((&MOUNTS[0], path))
}

fn number(id: &[u8]) -> u128 {
    id.first_chunk().map_or(0, |bytes| u128::from_le_bytes(*bytes))
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_the_certificate_of_a_bundle_is_kept() {
        let pem =
            |label, base64| format!("-----BEGIN {label}-----\n{base64}\n-----END {label}-----");
        let own = pem("CERTIFICATE", "own");
        let bundle = [pem("PRIVATE KEY", "key"), own.clone(), pem("CERTIFICATE", "ca")].join("\n");
        assert_eq!([super::leaf(&bundle), super::leaf("own")], [own.clone(), own]);
    }
}
