//! Keeps the response of a rekey without verification, because it has the only copy of the shares.
//!
//! ```text
//! key        = HMAC-SHA-256(the old shares' key, "conclave rekey response 1" ‖ the rekey's nonce)
//! ciphertext = 12 random bytes ‖ AES-256-GCM(key, those bytes; the response)
//! ```
//!
//! The rekey's own log entry stores it, and the first use of the new shares deletes it. The nonce is
//! stored only as a hash, so leaked shares and a backup do not decrypt it.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use bytes::Bytes;
use conclave_barrier::NamespaceId;
use conclave_barrier::internal::rekey_response;
use conclave_barrier::ledger::LedgerView;
use conclave_kernel::endpoint::Context;
use conclave_kernel::key_ceremonies::{KeyCeremonies, RekeyPlan, RekeyProgress, Share};
use conclave_kernel::pgp::PgpKey;
use conclave_kernel::{Error, Kernel, Request, Response, errors};
use prost::Message;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;
use zeroize::Zeroizing;

use crate::key_shares::{SubmitBody, charge_if_invalid};
use crate::rekey::{KeysView, StatusView, VerificationView};

/// The feature level from which every leader deletes a response whose shares were used.
const FEATURE_LEVEL: u32 = 7;

/// A key of 32 bytes, and the share's number.
const SHARE_BYTES: usize = 33;

/// An encrypted rekey response. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct KeptResponse {
    #[prost(bytes = "vec", tag = "1")]
    nonce_hash: Vec<u8>,
    #[prost(uint32, tag = "2")]
    old_threshold: u32,
    #[prost(uint32, tag = "3")]
    new_shares: u32,
    #[prost(uint32, tag = "4")]
    new_threshold: u32,
    /// Recognizes the new shares.
    #[prost(bytes = "vec", tag = "5")]
    new_key_hash: Vec<u8>,
    #[prost(bytes = "vec", tag = "6")]
    ciphertext: Vec<u8>,
}

/// The row to store with a rekey of the cluster. Shares that were requested with PGP keys are kept
/// only in that form.
pub fn keep_cluster_response(
    kernel: &Kernel,
    old_key: &[u8],
    progress: &RekeyProgress,
) -> Result<Option<Bytes>, Error> {
    let (nonce, plan) = (&progress.nonce, progress.plan);
    let encryption = kernel.recipients.rekey.of(nonce)?;
    let new_shares = PgpKey::encrypt_shares(&encryption.keys, progress.new_shares.clone())?;
    let shown = RekeyProgress { plan, new_shares, ..RekeyProgress::default() };
    let response = KeysView::encrypted(nonce, &shown, encryption.fingerprints(), false)?;
    let kept = KeptResponse::new(kernel, old_key, progress, &response)?;
    Ok(kept.map(|kept| kept.encode_to_vec().into()))
}

/// Parses a rekey's `update` on a sealed node. Returns the kept response, the share and the nonce,
/// or `None` if the request is for another rekey.
pub fn parse_fetch(
    view: &dyn LedgerView,
    request: &Request,
) -> Result<Option<(KeptResponse, Share, String)>, Error> {
    let Some((kept, _)) = KeptResponse::of_cluster(view)? else { return Ok(None) };
    let Ok(body) = serde_json::from_slice::<SubmitBody>(&request.body) else { return Ok(None) };
    let (share, nonce) = body.share_and_nonce()?;
    Ok(kept.is_for(&nonce).then_some((kept, share, nonce)))
}

impl KeptResponse {
    /// Encrypts the response to the rekey in `progress`, which has its nonce, old threshold and new
    /// shares. Returns `None` until every member is upgraded.
    pub(crate) fn new(
        kernel: &Kernel,
        old_key: &[u8],
        progress: &RekeyProgress,
        response: &Response,
    ) -> Result<Option<Self>, Error> {
        if kernel.operator.feature_level() < FEATURE_LEVEL {
            return Ok(None);
        }
        let random = kernel.ports.random::<NONCE_LEN>();
        let mut body = Zeroizing::new(response.data.as_deref().unwrap_or_default().to_vec());
        let tag = cipher(old_key, &progress.nonce)
            .seal_in_place_separate_tag(
                Nonce::assume_unique_for_key(random),
                Aad::empty(),
                &mut body,
            )
            .map_err(|_| Error::internal("the response of a rekey cannot be encrypted"))?;
        Ok(Some(Self {
            nonce_hash: hash(progress.nonce.as_bytes()),
            old_threshold: progress.required.into(),
            new_shares: progress.plan.shares.into(),
            new_threshold: progress.plan.threshold.into(),
            new_key_hash: hash(&kernel.operator.combine(&progress.new_shares)?),
            ciphertext: [&random[..], &body[..], tag.as_ref()].concat(),
        }))
    }

    /// The response of the cluster's last rekey, and its row's revision.
    pub(crate) fn of_cluster(view: &dyn LedgerView) -> Result<Option<(Self, u64)>, Error> {
        let Some(row) = rekey_response(view).map_err(errors::from_barrier)? else {
            return Ok(None);
        };
        let kept = Self::decode(row.value);
        let kept = kept.map_err(|_| Error::internal("the kept rekey response is malformed"))?;
        Ok(Some((kept, row.revision)))
    }

    /// Whether this is the response of the rekey with this nonce.
    pub(crate) fn is_for(&self, nonce: &str) -> bool {
        verify_slices_are_equal(&self.nonce_hash, &hash(nonce.as_bytes())).is_ok()
    }

    /// Accepts an old share. Returns the progress, or the response once the threshold is reached.
    pub(crate) fn fetch(
        &self,
        cx: &Context<'_>,
        nonce: &str,
        share: Share,
    ) -> Result<Response, Error> {
        let kernel = cx.kernel;
        let fetched = check_length(share).and_then(|share| {
            kernel.namespaces.submit_share(self.attempt(b"old"), Some(share), |given| {
                (self.respond(&*kernel.operator, nonce, given), self.has_threshold(given))
            })
        });
        charge_if_invalid(cx, fetched)
    }

    /// [`Self::fetch`] for a node without a kernel, which collects the shares in `given`.
    pub fn fetch_with(
        &self,
        node: &dyn KeyCeremonies,
        given: &mut Vec<Share>,
        nonce: &str,
        share: Share,
    ) -> Result<Response, Error> {
        let share = check_length(share)?;
        if given.iter().all(|known| verify_slices_are_equal(known, &share).is_err()) {
            given.push(share);
        }
        let response = self.respond(node, nonce, given);
        if self.has_threshold(given) {
            given.clear();
        }
        response
    }

    /// Accepts a new share as proof that the response arrived. Returns the progress, or `None` once
    /// the threshold is reached; the caller must then delete the response.
    pub(crate) fn confirm(
        &self,
        cx: &Context<'_>,
        nonce: &str,
        share: Share,
    ) -> Result<Option<Response>, Error> {
        let (kernel, share) = (cx.kernel, charge_if_invalid(cx, check_length(share))?);
        let attempt = self.attempt(b"new");
        let (verified, key) = kernel.namespaces.submit_share(attempt, Some(share), |given| {
            let is_enough = given.len() >= self.new_threshold as usize;
            ((small(given.len()), is_enough.then(|| kernel.operator.combine(given))), is_enough)
        });
        let Some(key) = key else {
            let verification_nonce = nonce.to_owned();
            let progress = RekeyProgress { verification_nonce, verified, ..self.progress() };
            return VerificationView::response(&progress, true).map(Some);
        };
        if !key.is_ok_and(|key| verify_slices_are_equal(&self.new_key_hash, &hash(&key)).is_ok()) {
            let wrong = Error::invalid("these are not the new shares; submit all of them again");
            return charge_if_invalid(cx, Err(wrong));
        }
        kernel.namespaces.plan_shares(self.attempt(b"old"), None);
        Ok(None)
    }

    fn has_threshold(&self, given: &[Share]) -> bool {
        given.len() >= self.old_threshold as usize
    }

    /// The response for the old shares that were submitted so far.
    fn respond(
        &self,
        node: &dyn KeyCeremonies,
        nonce: &str,
        given: &[Share],
    ) -> Result<Response, Error> {
        if !self.has_threshold(given) {
            let (nonce, given) = (nonce.to_owned(), small(given.len()));
            let progress = RekeyProgress { nonce, given, ..self.progress() };
            return StatusView::response(&progress, true, true);
        }
        let data = node.combine(given).ok().and_then(|key| self.decrypt(&key, nonce));
        let data = data.ok_or_else(|| {
            Error::invalid("these are not the shares from before the rekey; submit all again")
        })?;
        tracing::warn!("the old key shares fetched the response of a rekey again");
        Ok(Response { data: Some(data), warnings: vec![KEPT.into()], ..Response::default() })
    }

    fn decrypt(&self, old_key: &[u8], nonce: &str) -> Option<Bytes> {
        let (random, body) = self.ciphertext.split_first_chunk::<NONCE_LEN>()?;
        let (random, mut body) =
            (Nonce::assume_unique_for_key(*random), Zeroizing::new(body.to_vec()));
        let length =
            cipher(old_key, nonce).open_in_place(random, Aad::empty(), &mut body).ok()?.len();
        body.truncate(length);
        Some(Bytes::from_owner(body))
    }

    fn progress(&self) -> RekeyProgress {
        let (shares, threshold) = (small(self.new_shares), small(self.new_threshold));
        let plan = RekeyPlan { shares, threshold, verify: false };
        RekeyProgress { plan, required: small(self.old_threshold), ..RekeyProgress::default() }
    }

    /// The ID under which the kernel collects a set of shares, apart from every other attempt.
    fn attempt(&self, set: &[u8]) -> NamespaceId {
        let hash = hash(&[set, &self.nonce_hash[..]].concat());
        NamespaceId(std::array::from_fn(|at| hash[at]))
    }
}

/// The warning in a response that is kept.
pub(crate) const KEPT: &str = "until the new shares are first used, the old shares and this nonce \
    can fetch this response again; to end that now, submit the new shares for verification with \
    this nonce";

fn check_length(share: Share) -> Result<Share, Error> {
    match share.len() {
        SHARE_BYTES => Ok(share),
        _ => Err(Error::invalid("invalid key share; provide it exactly as issued")),
    }
}

fn small(number: impl TryInto<u8>) -> u8 {
    number.try_into().unwrap_or(u8::MAX)
}

fn cipher(old_key: &[u8], nonce: &str) -> LessSafeKey {
    let message = [&b"conclave rekey response 1"[..], nonce.as_bytes()].concat();
    let key = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, old_key), &message);
    LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key.as_ref()).expect("SHA-256 has 32 bytes"))
}

/// Hashes a random value, which therefore needs no salt.
fn hash(value: &[u8]) -> Vec<u8> {
    let key = hmac::Key::new(hmac::HMAC_SHA256, b"conclave rekey response hash 1");
    hmac::sign(&key, value).as_ref().to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A change here loses the responses that are stored.
    #[test]
    fn golden_record() {
        let kept = KeptResponse::decode(&hex::decode(GOLDEN).unwrap()[..]).unwrap();
        assert!(kept.is_for("nonce") && !kept.is_for("other"));
        assert_eq!((kept.old_threshold, kept.new_shares, kept.new_threshold), (2, 5, 3));
        assert_eq!(kept.new_key_hash, hash(&[8; 32]));
        assert_eq!(kept.decrypt(&[7; 32], "nonce").as_deref(), Some(&b"{}"[..]));
        assert_eq!(kept.decrypt(&[7; 32], "other").or(kept.decrypt(&[8; 32], "nonce")), None);
    }

    const GOLDEN: &str = "\
        0a203f1c4aa638196742b8908b8baf68465668e82479ea85edff6d79bf113ae58cc0100218052003\
        2a2089d6ae7db601ace8c326ba4c52eb98cfc31f46b6f24d057d33c35157dd787830321e01010101\
        0101010101010101a2acd7c892367e0cfe552c62e0102448f230";
}
