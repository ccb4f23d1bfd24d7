//! A namespace's shares combine into a key that decrypts the namespace's secret.
//!
//! ```text
//! sealed = AES-256-GCM(key, nonce 0, "conclave secret of a namespace 1" ‖ namespace id; secret)
//! ```
//!
//! Each key is random and encrypts once, so the nonce can be constant. A rekey re-encrypts the
//! secret under a new key, which invalidates the old shares.

use conclave_barrier::{NamespaceId, NamespaceKeys};

use conclave_kernel::key_ceremonies::{RekeyPlan, Share};
use conclave_kernel::namespaces::ShareRecord;
use conclave_kernel::{Error, Kernel};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use zeroize::Zeroizing;

use crate::key_shares::NO_PGP_IN_NAMESPACES;

const DOMAIN: &[u8] = b"conclave secret of a namespace 1";
const KEY_BYTES: usize = 32;

pub(super) type Secret = Zeroizing<[u8; NamespaceKeys::SECRET_BYTES]>;

/// Parses `encrypt "shamir" { shares = 5 threshold = 3 }` or its JSON form. Empty means no seal.
pub(super) fn parse_plan(text: &str) -> Result<Option<RekeyPlan>, Error> {
    if text.trim().is_empty() {
        return Ok(None);
    }
    let wrong =
        || Error::invalid("invalid 'seal'; expected seal \"shamir\" { shares = 5 threshold = 3 }");
    let body = conclave_hcl::parse(text).map_err(|_| wrong())?;
    let item = body.get("seal").next().ok_or_else(wrong)?;
    let inner = item.value.as_object().ok_or_else(wrong)?;
    // JSON nests the seal type as a key.
    let inner = match item.keys_text().as_slice() {
        ["seal", "shamir"] => inner,
        ["seal"] => {
            let of_type = inner.get("shamir").next().ok_or_else(wrong)?;
            of_type.value.as_object().ok_or_else(wrong)?
        }
        _ => return Err(wrong()),
    };
    if inner.get("pgp_keys").any(|item| item.value.as_list().is_none_or(|keys| !keys.is_empty())) {
        return Err(Error::invalid(NO_PGP_IN_NAMESPACES));
    }
    let number = |name: &str| {
        let value = inner.get(name).next().and_then(|item| item.value.as_i64());
        value.and_then(|value| u8::try_from(value).ok()).ok_or_else(wrong)
    };
    let (shares, threshold) = (number("shares")?, number("threshold")?);
    Ok(Some(RekeyPlan { shares, threshold, verify: false }))
}

/// Generates shares and the record to store.
pub(super) fn split(
    kernel: &Kernel,
    plan: RekeyPlan,
    id: NamespaceId,
    secret: &Secret,
) -> Result<(ShareRecord, Vec<Share>), Error> {
    let RekeyPlan { shares, threshold, .. } = plan;
    let key = Zeroizing::new(kernel.ports.random::<KEY_BYTES>());
    let split = kernel.operator.split(&*key, shares, threshold)?;
    let sealed = encrypt(&key, id, secret);
    Ok((ShareRecord { shares: shares.into(), threshold: threshold.into(), sealed }, split))
}

pub(super) enum Submission {
    /// The number of shares so far, below the threshold.
    Progress(usize),
    /// The namespace's secret, and the shares' key that decrypted it.
    Secret(Secret, Share),
}

pub(super) fn submit(
    kernel: &Kernel,
    id: NamespaceId,
    record: &ShareRecord,
    share: Share,
) -> Result<Submission, Error> {
    let threshold = record.threshold as usize;
    let (progress, combined) = kernel.namespaces.submit_share(id, Some(share), |given| {
        let is_enough = given.len() >= threshold;
        ((given.len(), is_enough.then(|| kernel.operator.combine(given))), is_enough)
    });
    let Some(combined) = combined else { return Ok(Submission::Progress(progress)) };
    let open = |key: Share| Some(Submission::Secret(decrypt(&key, id, &record.sealed)?, key));
    combined.ok().and_then(open).ok_or_else(|| {
        Error::invalid("these shares do not unseal the namespace; submit all of them again")
    })
}

fn encrypt(key: &[u8; KEY_BYTES], id: NamespaceId, secret: &Secret) -> Vec<u8> {
    let mut sealed = Zeroizing::new(secret.to_vec());
    let cipher = cipher(key).expect("the key has 32 bytes");
    let tag = cipher.seal_in_place_separate_tag(nonce(), aad(id), &mut sealed);
    let tag = tag.expect("a secret is no longer than a message may be");
    [sealed.as_slice(), tag.as_ref()].concat()
}

fn decrypt(key: &[u8], id: NamespaceId, sealed: &[u8]) -> Option<Secret> {
    let mut buffer = Zeroizing::new(sealed.to_vec());
    let secret: &[u8] = cipher(key)?.open_in_place(nonce(), aad(id), &mut buffer).ok()?;
    secret.try_into().ok().map(Zeroizing::new)
}

fn cipher(key: &[u8]) -> Option<LessSafeKey> {
    UnboundKey::new(&AES_256_GCM, key).ok().map(LessSafeKey::new)
}

fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}

fn aad(id: NamespaceId) -> Aad<Vec<u8>> {
    Aad::from([DOMAIN, &id.0].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seal_is_parsed_from_hcl_or_json() {
        for text in [
            r#"seal "shamir" { shares = 5 threshold = 3 }"#,
            "seal \"shamir\" {\n shares = 5\n threshold = 3\n}",
            r#"{"seal": {"shamir": {"shares": 5, "threshold": 3}}}"#,
        ] {
            let plan = parse_plan(text).unwrap().unwrap();
            assert_eq!((plan.shares, plan.threshold), (5, 3), "{text}");
        }
        assert!(parse_plan(" ").unwrap().is_none());
        for text in ["x", r#"seal "kms" {}"#, r#"seal "shamir" { shares = 999 threshold = 3 }"#] {
            assert!(parse_plan(text).is_err(), "{text}");
        }
    }

    /// A change here makes existing shares useless.
    #[test]
    fn golden_vector() {
        let (key, id, secret) = ([7; 32], NamespaceId([1; 16]), Zeroizing::new([9; 32]));
        let sealed = encrypt(&key, id, &secret);
        assert_eq!(
            hex::encode(&sealed),
            "68d1adbbf29b02e1e80e866dcd7242a7b4e6a0f07ad5a2521f1c89c146e0136f\
             b4edfaedfb2f586e3d11fef31f9588ad"
        );
        assert_eq!(decrypt(&key, id, &sealed), Some(secret));
        assert_eq!(decrypt(&[8; 32], id, &sealed), None);
        assert_eq!(decrypt(&[7; 31], id, &sealed), None);
        assert_eq!(decrypt(&key, NamespaceId([2; 16]), &sealed), None, "another namespace");
    }
}
