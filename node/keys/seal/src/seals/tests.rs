//! Combinations of seals, on a key service that does not authenticate its ciphertexts.

use std::sync::Arc;

use conclave_barrier::make_recipient;
use futures::FutureExt;
use futures::future::BoxFuture;

use super::*;
use crate::testing::ports;
use crate::{Ceremony, KeyService, KeySource, Plaintext, Share, make_shamir, unmasked};

/// A key service that XORs with this byte. 0 simulates an unreachable service.
struct Xor(u8);

impl KeyService for Xor {
    fn encrypt<'a>(&'a self, key: &'a [u8; 32]) -> BoxFuture<'a, Result<Ciphertext, String>> {
        let bytes = key.map(|byte| byte ^ self.0).to_vec();
        Box::pin(async { Ok(Ciphertext { key_id: self.0.to_string(), bytes }) })
    }

    fn decrypt<'a>(
        &'a self,
        part: &'a Ciphertext,
    ) -> BoxFuture<'a, Result<Option<Plaintext>, String>> {
        let bytes = Plaintext::new(part.bytes.iter().map(|byte| byte ^ self.0).collect());
        Box::pin(async { if self.0 == 0 { Err("unreachable".into()) } else { Ok(Some(bytes)) } })
    }
}

fn seals(mode: SealMode, keys: &[(&'static str, u8)]) -> Seals {
    let seal = |&(kind, key): &(&'static str, u8)| {
        let backend = match kind {
            STATIC => Backend::Static(KeySource::Literal(hex::encode([key; 32]).into())),
            _ => Backend::Service(kind, Arc::new(Xor(key))),
        };
        AutoSeal { name: kind.into(), disabled: false, backend }
    };
    Seals::new(keys.iter().map(seal).collect(), mode, ports(1))
}

fn now<T>(future: impl Future<Output = T>) -> T {
    future.now_or_never().unwrap()
}

fn root_key() -> RootKey {
    RootKey::new(static_key::secret_key(&[7; 32]).unwrap())
}

fn is_root_key(attempt: Attempt) -> bool {
    matches!(attempt, Ok(Some(key)) if key.danger_expose() == &[7; 32])
}

fn sealed(seals: &Seals) -> (SealRecord, Share) {
    let (rng, cluster_id) = (&*seals.ports.rng, [1; 16]);
    let (new, mut shares) = make_shamir(rng, 1, 1).unwrap();
    let recipient = make_recipient(&root_key(), &cluster_id, &new, rng);
    let keys = now(seals.make_keys()).unwrap();
    let recipients = keys.wrap(&root_key(), &cluster_id, Some(recipient), rng);
    let record = SealRecord { cluster_id, cluster_name: String::new(), recipients, revision: 1 };
    (record, shares.remove(0))
}

const THREE: [(&str, u8); 3] = [("kms", 1), ("hsm", 2), (STATIC, 3)];

#[test]
fn any_needs_one_seal_and_all_needs_every_seal() {
    for (mode, needed) in [(SealMode::Any, 1), (SealMode::All, 3)] {
        let (record, _) = sealed(&seals(mode, &THREE));
        for working in 0..8_u8 {
            for failed in [0, 9] {
                let mut keys = THREE;
                (0..3).filter(|bit| working >> bit & 1 == 0).for_each(|bit| keys[bit].1 = failed);
                // The record decides, whatever mode the node is configured with.
                let unsealed = is_root_key(now(seals(SealMode::Any, &keys).unseal(&record)));
                assert_eq!(unsealed, working.count_ones() >= needed, "{mode:?} {keys:?}");
            }
        }
    }
}

#[test]
fn required_shares_and_seals_are_useless_alone() {
    let seals = seals(SealMode::AllAndShares, &THREE);
    let (record, share) = sealed(&seals);
    let submit = |record: &SealRecord| Ceremony::new(ports(2).rng).submit(record, share.clone());
    assert!(matches!(now(seals.unseal(&record)), Ok(None)));
    assert!(!is_root_key(Ok(Some(now(seals.unwrap_any(&record)).unwrap()))));
    assert_eq!(submit(&record).err(), Some(SealError::WrongShares));
    assert!(is_root_key(submit(&now(seals.unmask(record.clone())).unwrap())));
    assert!(is_root_key(submit(&unmasked(record, &root_key()))));
}

#[test]
fn a_record_is_current_only_for_its_own_configuration() {
    let sets: [&[_]; 4] =
        [&THREE, &THREE[..2], &[("kms", 4), ("hsm", 2)], &[("kms", 1), ("hsm", 2), (STATIC, 4)]];
    let modes = [SealMode::Any, SealMode::All, SealMode::AllAndShares];
    let all: Vec<_> = modes.into_iter().flat_map(|mode| sets.map(|set| (mode, set))).collect();
    for stored in &all {
        let (record, _) = sealed(&seals(stored.0, stored.1));
        for configured in &all {
            let seals = seals(configured.0, &Vec::from_iter(configured.1.iter().rev().copied()));
            let current = now(seals.is_current(&record, &now(seals.make_keys()).unwrap()));
            assert_eq!(current, Ok(stored == configured), "{stored:?} {configured:?}");
        }
    }
}

/// CVE-2023-2197 was a padding oracle on a wrapped root key.
#[test]
fn every_modified_bit_gives_the_same_error() {
    let (record, _) = sealed(&seals(SealMode::All, &THREE));
    let seals = Seals { ports: ports(2), ..seals(SealMode::All, &THREE) };
    let original = &record.recipients[0].wrapped_root_key;
    for bit in 0..original.len() * 8 {
        let (mut modified, mut bytes) = (record.clone(), original.to_vec());
        bytes[bit / 8] ^= 1 << (bit % 8);
        modified.recipients[0].wrapped_root_key = bytes.into();
        let error = now(seals.unseal(&modified)).err();
        assert_eq!(error, Some(SealError::Provider(WRONG_KEY.into())), "bit {bit}");
    }
}

#[test]
fn a_seal_that_cannot_decrypt_wraps_nothing() {
    let error = now(seals(SealMode::Any, &[("kms", 1), ("hsm", 0)]).make_keys()).err();
    assert_eq!(error, Some(SealError::Provider("seal \"hsm\": unreachable".into())));
}

#[test]
fn the_stored_format_is_unchanged() {
    let records =
        [SealMode::Any, SealMode::AllAndShares].map(|mode| sealed(&seals(mode, &THREE)).0);
    let line = |one: &Recipient| format!("{} {}\n", one.kind, hex::encode(&one.wrapped_root_key));
    let text: String = records.iter().flat_map(|record| &record.recipients).map(line).collect();
    assert_eq!(text, include_str!("golden.txt"));
}
