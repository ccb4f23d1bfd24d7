//! All seals of a node, and how they combine.
//!
//! A *recipient* is one copy of the root key in the seal record, wrapped with one seal's key.

use conclave_barrier::{NewRecipient, Recipient, RootKey, SealRecord};
use conclave_ports::Ports;
use futures::StreamExt;
use futures::future::try_join_all;
use futures::stream::FuturesUnordered;
use subtle::ConstantTimeEq as _;

use crate::auto_seal::{AutoSeal, Backend};
use crate::envelope::{self, Envelope, SealKeys, derive_seal_key, is_automatic, seal_types};
use crate::error::SealError;
use crate::key_service::{Ciphertext, Plaintext};
use crate::share_set::KIND as SHAMIR;
use crate::static_key::{self, KIND as STATIC, read_key};

/// Which of the enabled seals are needed to unseal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SealMode {
    /// Any one of them.
    Any,
    /// All of them.
    All,
    /// All of them, and a threshold of shares.
    AllAndShares,
}

/// The configured seals. Without an enabled one, this is the Shamir seal.
pub struct Seals {
    seals: Vec<AutoSeal>,
    mode: SealMode,
    ports: Ports,
}

impl Seals {
    /// Combines `seals`, whose order does not matter.
    pub fn new(mut seals: Vec<AutoSeal>, mode: SealMode, ports: Ports) -> Self {
        seals.sort_by_key(|seal| (seal.kind(), seal.disabled));
        Self { seals, mode, ports }
    }

    /// The enabled and the disabled seals.
    pub fn all(&self) -> &[AutoSeal] {
        &self.seals
    }

    /// Whether the enabled seals unseal without shares.
    pub fn is_automatic(&self) -> bool {
        self.mode != SealMode::AllAndShares && self.enabled().next().is_some()
    }

    /// Whether any seal is a key service, which may be slow or unreachable.
    pub fn has_key_service(&self) -> bool {
        self.seals.iter().any(|seal| seal.kind() != STATIC)
    }

    /// Generates seal keys for the enabled seals, and checks that each seal decrypts what it
    /// encrypted.
    ///
    /// # Errors
    /// `Provider`, naming a seal that failed.
    pub async fn make_keys(&self) -> Result<SealKeys, SealError> {
        let groups = self.groups();
        try_join_all(groups.iter().map(|group| self.make_key(group))).await.map(SealKeys)
    }

    /// Decrypts the root key. `None` if the record needs shares or no seal is configured.
    ///
    /// # Errors
    /// `Provider`, with the reason for each seal that failed.
    pub async fn unseal(&self, record: &SealRecord) -> Result<Option<RootKey>, SealError> {
        if self.seals.is_empty() || !is_automatic(record) {
            return Ok(None);
        }
        self.unwrap_any(record).await.map(Some)
    }

    /// Removes any mask from the shares' recipient with the configured seals, so that shares can
    /// decrypt it. A sealed node uses this.
    ///
    /// # Errors
    /// `Provider` if the record requires seals in addition to the shares, and one of them fails.
    pub async fn unmask(&self, record: SealRecord) -> Result<SealRecord, SealError> {
        if !envelope::is_masked(&record) {
            return Ok(record);
        }
        let mask = self.unwrap_any(&record).await?;
        Ok(envelope::remove_mask(record, &mask))
    }

    /// Decrypts what Vault or OpenBao encrypted with any of these seals. `None` if all reject it.
    ///
    /// # Errors
    /// `Provider` if no seal decrypts it, and one of them failed.
    pub async fn decrypt_foreign(
        &self,
        ciphertext: &Ciphertext,
    ) -> Result<Option<Plaintext>, SealError> {
        let mut outcome = Ok(None);
        for seal in &self.seals {
            match seal.decrypt_foreign(ciphertext, &self.ports).await {
                Ok(None) => {}
                Ok(plaintext) => return Ok(plaintext),
                failure => outcome = failure,
            }
        }
        outcome
    }

    /// Whether the record has the configured seal types and mode. Calls no key service.
    pub fn has_layout_of(&self, record: &SealRecord) -> bool {
        let stored = record.recipients.iter().filter(|one| one.kind != SHAMIR);
        self.groups().iter().map(|group| self.kind_of(group)).eq(stored.map(|one| one.kind.clone()))
    }

    /// Whether the record is wrapped by exactly the enabled seals, with their current key versions.
    /// `keys` are from [`Self::make_keys`].
    ///
    /// # Errors
    /// `Provider`, naming a seal that failed.
    pub async fn is_current(
        &self,
        record: &SealRecord,
        keys: &SealKeys,
    ) -> Result<bool, SealError> {
        if !self.has_layout_of(record) {
            return Ok(false);
        }
        let mut recipients = record.recipients.clone();
        let envelopes = recipients.iter().filter(|one| one.kind != STATIC).filter_map(Envelope::of);
        let mut parts: Vec<_> = envelopes.flat_map(|envelope| envelope.parts).collect();
        for (group, (_, fresh)) in self.groups().into_iter().zip(&keys.0) {
            if fresh.is_empty() {
                let opens =
                    |one| matches!(group[0].unwrap_static(one, record.cluster_id), Ok(Some(_)));
                let Some(index) = recipients.iter().position(opens) else { return Ok(false) };
                recipients.remove(index);
            }
            for (seal, fresh) in group.into_iter().zip(fresh) {
                match self.find_part(seal, &fresh.key_id, &parts).await? {
                    Some(index) => parts.remove(index),
                    None => return Ok(false),
                };
            }
        }
        Ok(true)
    }

    async fn find_part(
        &self,
        seal: &AutoSeal,
        key_id: &str,
        parts: &[Ciphertext],
    ) -> Result<Option<usize>, SealError> {
        for (index, part) in parts.iter().enumerate() {
            if part.key_id == key_id && seal.decrypt(part, &self.ports).await?.is_some() {
                return Ok(Some(index));
            }
        }
        Ok(None)
    }

    fn enabled(&self) -> impl Iterator<Item = &AutoSeal> {
        self.seals.iter().filter(|seal| !seal.disabled)
    }

    /// The enabled seals, grouped by recipient: one group per seal in `Any` mode, otherwise a
    /// single group.
    fn groups(&self) -> Vec<Vec<&AutoSeal>> {
        let size = if self.mode == SealMode::Any { 1 } else { usize::MAX };
        self.enabled().collect::<Vec<_>>().chunks(size).map(<[_]>::to_vec).collect()
    }

    fn kind_of(&self, group: &[&AutoSeal]) -> String {
        let shares = (self.mode == SealMode::AllAndShares).then_some(SHAMIR);
        group.iter().map(|seal| seal.kind()).chain(shares).collect::<Vec<_>>().join("+")
    }

    async fn make_key(
        &self,
        group: &[&AutoSeal],
    ) -> Result<(NewRecipient, Vec<Ciphertext>), SealError> {
        let kind = self.kind_of(group);
        if let (STATIC, Backend::Static(source)) = (kind.as_str(), &group[0].backend) {
            return Ok((static_key::recipient(read_key(source)?), Vec::new()));
        }
        let (mut keys, mut parts) = (Vec::new(), Vec::new());
        for seal in group {
            let key = RootKey::make(&*self.ports.rng);
            let part = seal.encrypt(&key, &self.ports).await?;
            let decrypted = seal.decrypt(&part, &self.ports).await?;
            if decrypted
                .is_none_or(|other| !bool::from(other.danger_expose().ct_eq(key.danger_expose())))
            {
                return Err(seal.error("the key does not decrypt what it encrypted"));
            }
            keys.push(key);
            parts.push(part);
        }
        let key = derive_seal_key(&keys, &parts);
        Ok((NewRecipient { kind, shares: 1, threshold: 1, key }, parts))
    }

    async fn unwrap_any(&self, record: &SealRecord) -> Result<RootKey, SealError> {
        let recipients = record.recipients.iter().filter(|one| one.kind != SHAMIR);
        let attempts =
            recipients.map(|one| self.unwrap_recipient(one, record.cluster_id)).collect();
        first_key(attempts).await?.ok_or_else(|| {
            let why = if self.has_key_service() { WRONG_KEY } else { static_key::WRONG_KEY };
            SealError::Provider(why.to_owned())
        })
    }

    async fn unwrap_recipient(&self, recipient: &Recipient, cluster_id: [u8; 16]) -> Attempt {
        if let Some(kind) = seal_types(recipient).find(|kind| self.of_kind(kind).next().is_none()) {
            return Err(SealError::Provider(format!(
                "the cluster uses a seal of type {kind:?}, which is not configured; add its block, \
                 with `disabled = true` to migrate away from it"
            )));
        }
        if recipient.kind == STATIC {
            let attempts = self.seals.iter().map(|seal| seal.unwrap_static(recipient, cluster_id));
            let attempts = attempts.map(std::future::ready).collect();
            return first_key(attempts).await;
        }
        let Some(Envelope { parts, wrapped }) = Envelope::of(recipient) else { return Ok(None) };
        let mut keys = Vec::new();
        for (kind, part) in seal_types(recipient).zip(&parts) {
            let attempts = self.of_kind(kind).map(|seal| seal.decrypt(part, &self.ports)).collect();
            // Substitute a random key for a rejected part, so that it fails at the same step as a
            // wrong one. A distinct failure would be a padding oracle (CVE-2023-2197).
            let substitute = RootKey::make(&*self.ports.rng);
            keys.push(first_key(attempts).await?.unwrap_or(substitute));
        }
        let inner = Recipient { wrapped_root_key: wrapped, ..recipient.clone() };
        Ok(envelope::unwrap(inner, cluster_id, &derive_seal_key(&keys, &parts)))
    }

    fn of_kind(&self, kind: &str) -> impl Iterator<Item = &AutoSeal> {
        self.seals.iter().filter(move |seal| seal.kind() == kind)
    }
}

/// The result of trying one key. `None` means that the key is wrong.
type Attempt = Result<Option<RootKey>, SealError>;

/// Runs the attempts concurrently, so that a service that hangs does not delay one that works.
async fn first_key(mut attempts: FuturesUnordered<impl Future<Output = Attempt>>) -> Attempt {
    let mut failures = std::collections::BTreeSet::new();
    while let Some(attempt) = attempts.next().await {
        match attempt {
            Ok(None) => {}
            Err(SealError::Provider(why)) => failures.extend([why]),
            decided => return decided,
        }
    }
    if failures.is_empty() {
        return Ok(None);
    }
    Err(SealError::Provider(Vec::from_iter(failures).join("; ")))
}

const WRONG_KEY: &str = "the configured keys do not decrypt the seal record; configure the right \
    key, with `disabled = true` to migrate away from it";

#[cfg(test)]
mod tests;
