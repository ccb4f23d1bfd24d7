//! Released names that have been replaced.

use conclave_barrier::{Barrier, NamespaceId, Transaction};
use conclave_ports::Ports;
use zeroize::Zeroizing;

use crate::mounts::MountRecord;
use crate::namespaces::Namespaces;
use crate::password_policy::PasswordPolicyRecord;
use crate::tokens::stateless::{self, Decrypted};
use crate::tokens::{self, NewToken, TokenRecord};
use crate::{Error, Settings, Share, errors, rows};

/// A decrypted credential.
#[deprecated = "use `Decrypted`"]
pub type Opened = Decrypted;

/// Stores a password policy.
#[deprecated = "use `PasswordPolicyRecord::store`"]
pub fn put(tx: &mut Transaction, name: &str, text: String) -> Result<(), Error> {
    PasswordPolicyRecord::new(text, String::new()).store(tx, name)
}

/// Stores a password policy with an entropy source.
#[deprecated = "use `PasswordPolicyRecord::store`"]
pub fn put_with_source(
    tx: &mut Transaction,
    name: &str,
    text: String,
    source: String,
) -> Result<(), Error> {
    PasswordPolicyRecord::new(text, source).store(tx, name)
}

impl Namespaces {
    /// Adds a key share.
    #[deprecated = "use `submit_share`"]
    pub fn give<T>(
        &self,
        id: NamespaceId,
        share: Option<Share>,
        inspect: impl FnOnce(&[Share]) -> (T, bool),
    ) -> T {
        self.submit_share(id, share, inspect)
    }
}

impl NewToken {
    /// Applies the default and maximum TTL of the issuing mount.
    #[deprecated = "use `with_mount_ttls`"]
    pub fn given_at(self, mount: &MountRecord, settings: &Settings) -> Self {
        self.with_mount_ttls(mount, settings)
    }
}

/// Encrypts a stateless credential.
#[deprecated = "use `encrypt`"]
pub fn seal(
    barrier: &Barrier,
    ports: &Ports,
    kind: &[u8],
    record: Zeroizing<Vec<u8>>,
) -> Result<Zeroizing<String>, Error> {
    stateless::encrypt(barrier, ports, kind, record)
}

/// Decrypts a stateless credential.
#[deprecated = "use `decrypt`"]
pub fn open(barrier: &Barrier, kind: &[u8], text: &str) -> Option<Decrypted> {
    stateless::decrypt(barrier, kind, text)
}

/// Visits the valid tokens of the namespace. Returns a warning if there were too many.
#[deprecated = "use `visit_all`"]
pub fn visit(
    tx: &mut Transaction,
    now_ms: u64,
    mut each: impl FnMut(&[u8; 32], TokenRecord),
) -> Result<Option<String>, Error> {
    const TOKENS_MAX: usize = 100_000;
    let found = tx.scan(&rows::tokens(), TOKENS_MAX).map_err(errors::from_barrier)?;
    for hash in found.names.iter().filter_map(|name| rows::decode_hash(name)) {
        let Some(token) = tokens::load(tx, &hash)? else { continue };
        if token.has_accessor() && token.is_of(tx) && tokens::is_valid(tx, &token, now_ms)? {
            each(&hash, token);
        }
    }
    Ok(found
        .more
        .then(|| format!("only the first {TOKENS_MAX} tokens were examined; tidy the token store")))
}
