//! The stored CRLs of managed keys, which every node can serve while a key's device is unavailable.
//!
//! ```text
//! published/due                        exists in a mount with managed keys; whether the job is scheduled
//! published/heads/<series>             the stored CRL, and the progress of storing the next
//! published/parts/<series>/<slot>-<n>  their bytes
//! ```
//!
//! A CRL can exceed a log entry, so a job stores it part by part in the slot that is not in use, and
//! switches slots with the last part. A new leader lacks the signed bytes, and starts again.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use conclave_mount::internal::managed_keys::{ManagedKey, SigningKey};
use conclave_mount::{Context, EngineError};
use conclave_x509::Hash;
use futures::future::join_all;
use prost::Message;

use super::State;
use super::signing::{Cache, Content, Kind, Series, SignedCrl};
use crate::catalog::{CRL_SIGNING, Ca, Catalog};
use crate::error::Result;
use crate::store::children;

pub(crate) const JOB: &str = "publish-crl";
pub(crate) const DIRECTORY: &str = "published";

/// Tags are never reused.
#[derive(Message)]
pub(super) struct Head {
    #[prost(message, optional, tag = "1")]
    pub(super) stored: Option<Saved>,
    /// Its `parts` are those that are stored so far.
    #[prost(message, optional, tag = "2")]
    next: Option<Saved>,
}

/// Tags are never reused.
#[derive(Clone, Message)]
pub(super) struct Saved {
    #[prost(uint64, tag = "1")]
    pub(super) number: u64,
    #[prost(uint64, tag = "2")]
    this_update: u64,
    #[prost(uint64, tag = "3")]
    next_update: u64,
    /// SHA-256 of the CRL. Two signatures of one content can differ.
    #[prost(bytes = "vec", tag = "4")]
    digest: Vec<u8>,
    #[prost(bool, tag = "5")]
    slot: bool,
    #[prost(uint32, tag = "6")]
    parts: u32,
}

impl Head {
    pub(super) fn load(cx: &mut Context<'_>, series: Series) -> Result<Self> {
        Ok(cx.load(&format!("{HEADS}/{}", name(series)))?.unwrap_or_default())
    }

    /// Joins the parts of the stored CRL.
    pub(super) fn read(&self, cx: &mut Context<'_>, series: Series) -> Result<Option<SignedCrl>> {
        let Some(Saved { number, this_update, next_update, slot, parts, .. }) = self.stored else {
            return Ok(None);
        };
        let mut der = Vec::new();
        for index in 0..parts {
            let part =
                cx.storage().get(&format!("{PARTS}/{}/{}", name(series), part(slot, index)))?;
            der.extend(part.ok_or_else(|| EngineError::internal("pki: a CRL lacks a part"))?.value);
        }
        Ok(Some(SignedCrl { der: der.into(), this_update, next_update, number }))
    }
}

/// Makes the mount store its CRLs from its next rotation on.
pub(crate) fn enable(cx: &mut Context<'_>) -> Result<()> {
    cx.store(DUE, &false)
}

pub(super) fn after_rotation(cx: &mut Context<'_>) -> Result<()> {
    if cx.storage().contains(DUE)? { schedule(cx, Duration::ZERO) } else { Ok(()) }
}

/// A burst of revocations writes once, so they neither conflict nor keep postponing the job.
pub(crate) fn after_revocation(cx: &mut Context<'_>) -> Result<()> {
    if cx.load(DUE)? == Some(false) { schedule(cx, INTERVAL_PER_PART) } else { Ok(()) }
}

fn schedule(cx: &mut Context<'_>, delay: Duration) -> Result<()> {
    cx.store(DUE, &true)?;
    cx.schedule(JOB, delay)
}

/// Stores one part of an outdated CRL, and schedules itself until none is left.
pub(crate) async fn job(mut cx: Context<'_>) -> Result<()> {
    let (cache, cx) = (Cache::load(&mut cx)?, &mut cx);
    let mut wanted = wanted(cx)?;
    // This reads no revocation, so it succeeds even if the attempt that signed had a conflict.
    let upload = cache.upload().clone();
    // Another leader may have stored a newer one meanwhile.
    let is_wanted = |(series, crl): &(Series, SignedCrl)| {
        let is_newer = |copy: &Saved| copy.number > crl.number;
        wanted.iter().any(|it| it.series == *series && !it.stored.as_ref().is_some_and(is_newer))
    };
    if let Some((series, crl)) = upload.filter(is_wanted)
        && store_part(cx, series, &crl)?
    {
        return Ok(());
    }
    // A key that is unavailable must not hold up the others.
    wanted.sort_by_key(|it| (it.is_unavailable, it.stored.as_ref().map(|copy| copy.number)));
    for Wanted { series, ca, stored, .. } in &wanted {
        let content = Content::load(cx, *series)?;
        if !stored.as_ref().is_some_and(|copy| content.is(copy.number, copy.this_update)) {
            let crl = match content.cached(&cache) {
                Some(crl) => crl,
                None => content.sign(cx, ca, &cache).await?,
            };
            *cache.upload() = Some((*series, crl.clone()));
            return store_part(cx, *series, &crl).map(drop);
        }
    }
    *cache.upload() = None;
    for series in children(cx, HEADS)? {
        if wanted.iter().all(|it| name(it.series) != series) {
            cx.delete(&format!("{HEADS}/{series}"))?;
            delete_parts(cx, &series, &[])?;
        }
    }
    let has_managed_keys = Catalog::load(cx)?.record.keys.iter().any(|key| key.is_managed);
    if has_managed_keys { cx.store(DUE, &false) } else { cx.delete(DUE) }
}

/// A CRL that a managed key signs.
pub(crate) struct Wanted {
    series: Series,
    pub(crate) ca: Ca,
    pub(crate) is_unavailable: bool,
    stored: Option<Saved>,
}

impl Wanted {
    pub(crate) fn kind(&self) -> Kind {
        self.series.1
    }

    /// When the stored CRL expires.
    pub(crate) fn next_update(&self) -> Option<u64> {
        self.stored.as_ref().map(|copy| copy.next_update)
    }
}

pub(crate) fn wanted(cx: &mut Context<'_>) -> Result<Vec<Wanted>> {
    let (catalog, mut wanted) = (Catalog::load(cx)?, Vec::<Wanted>::new());
    let has_delta = State::load(cx)?.config.enable_delta;
    for issuer in &catalog.issuers {
        let is_managed =
            catalog.record.keys.iter().any(|key| key.is_managed && key.id == issuer.key_id);
        let is_new = wanted.iter().all(|it| it.series.0 != issuer.authority);
        let Some(signer) =
            catalog.signer_for(issuer.authority, CRL_SIGNING).filter(|_| is_managed && is_new)
        else {
            continue;
        };
        for kind in [Kind::Full].into_iter().chain(has_delta.then_some(Kind::Delta)) {
            let (series, ca) = ((issuer.authority, kind), Ca::of(cx, signer.clone())?);
            let (is_unavailable, stored) = (ca.is_unavailable(cx), Head::load(cx, series)?.stored);
            wanted.push(Wanted { series, ca, is_unavailable, stored });
        }
    }
    Ok(wanted)
}

/// Warns if a key is known to be unavailable, so that its CRL stays as it is.
pub(crate) fn outage_warning(cx: &mut Context<'_>) -> Result<Option<String>> {
    if !cx.storage().contains(DUE)? {
        return Ok(None);
    }
    let unavailable = wanted(cx)?.into_iter().filter(|it| it.is_unavailable);
    let names =
        BTreeSet::from_iter(unavailable.filter_map(|it| Some(it.ca.key.binding()?.name.clone())));
    let text = "the last signed CRL is served until these managed keys are available again";
    Ok((!names.is_empty()).then(|| format!("{text}: {}", Vec::from_iter(names).join(", "))))
}

/// Probes each device, so that [`outage_warning`] is current.
pub(crate) async fn probe(cx: &mut Context<'_>) -> Result<()> {
    let full = wanted(cx)?.into_iter().filter(|it| it.kind() == Kind::Full);
    let keys = Vec::from_iter(full.filter_map(|it| it.ca.key.open(cx).ok()));
    join_all(keys.iter().filter_map(SigningKey::as_managed).map(ManagedKey::probe)).await;
    Ok(())
}

/// Stores the next part of `crl`, and schedules the job. Returns false if it is stored already.
fn store_part(cx: &mut Context<'_>, series: Series, crl: &SignedCrl) -> Result<bool> {
    let (Head { stored, next }, digest) = (Head::load(cx, series)?, Hash::Sha256.digest(&crl.der));
    if stored.as_ref().is_some_and(|copy| copy.digest == digest) {
        return Ok(false);
    }
    let mut copy = next.filter(|copy| copy.digest == digest).unwrap_or_else(|| {
        let SignedCrl { number, this_update, next_update, .. } = *crl;
        let slot = stored.as_ref().is_some_and(|copy| !copy.slot);
        Saved { number, this_update, next_update, digest, slot, parts: 0 }
    });
    let (series, start) = (name(series), copy.parts as usize * PART_BYTES);
    let bytes: Bytes = crl.der.slice(start..crl.der.len().min(start + PART_BYTES));
    cx.storage().put(&format!("{PARTS}/{series}/{}", part(copy.slot, copy.parts)), bytes)?;
    copy.parts += 1;
    let (head, delay) = if start + PART_BYTES < crl.der.len() {
        (Head { stored, next: Some(copy) }, Duration::ZERO)
    } else {
        let kept = Vec::from_iter((0..copy.parts).map(|index| part(copy.slot, index)));
        delete_parts(cx, &series, &kept)?;
        let delay = INTERVAL_PER_PART * copy.parts;
        (Head { stored: Some(copy), next: None }, delay)
    };
    cx.store(&format!("{HEADS}/{series}"), &head)?;
    schedule(cx, delay).map(|()| true)
}

fn delete_parts(cx: &mut Context<'_>, series: &str, kept: &[String]) -> Result<()> {
    let directory = format!("{PARTS}/{series}");
    let mut unused = children(cx, &directory)?.into_iter().filter(|part| !kept.contains(part));
    unused.try_for_each(|part| cx.delete(&format!("{directory}/{part}")))
}

fn name((authority, kind): Series) -> String {
    format!("{authority:016x}{}", if kind == Kind::Delta { "-delta" } else { "" })
}

fn part(slot: bool, index: u32) -> String {
    format!("{}-{index}", u8::from(slot))
}

const DUE: &str = "published/due";
const HEADS: &str = "published/heads";
const PARTS: &str = "published/parts";
const PART_BYTES: usize = 512 << 10;
/// Limits what continuous revocations add to the log.
const INTERVAL_PER_PART: Duration = Duration::from_secs(1);
