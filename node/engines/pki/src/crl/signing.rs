//! Builds and signs the CRL that the present revocations call for.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use conclave_mount::Context;
use conclave_ports::internal::is_future;
use conclave_x509::{CrlEntry, CrlTemplate, Serial, oid};
use futures::lock::OwnedMutexLockFuture;

use super::{NUMBERS_PER_GENERATION, ROW, State};
use crate::catalog::{Authority, Ca};
use crate::error::{Cause, Result};
use crate::fields::{TIME_MAX, seconds};
use crate::store::revocations::{self, Revocation, Shard};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Full,
    Delta,
}

/// One of a mount's CRLs.
pub(super) type Series = (Authority, Kind);

#[derive(Clone)]
pub(crate) struct SignedCrl {
    pub(crate) der: Bytes,
    pub(crate) this_update: u64,
    pub(super) next_update: u64,
    pub(super) number: u64,
}

/// What this node keeps during one generation.
#[derive(Default)]
pub(super) struct Cache {
    /// The newest CRLs that it has signed or loaded.
    last: Mutex<BTreeMap<Series, SignedCrl>>,
    /// The CRL that it is storing, which takes several log entries.
    upload: Mutex<Option<(Series, SignedCrl)>>,
    /// Held while a CRL is signed, so that concurrent requests do not each build a copy.
    signing: Mutex<BTreeMap<Series, Arc<futures::lock::Mutex<()>>>>,
}

impl Cache {
    pub(super) fn load(cx: &mut Context<'_>) -> Result<Arc<Self>> {
        Ok(cx.cached(ROW, |_: State| Ok(Self::default()))?.unwrap_or_default())
    }

    pub(super) fn last(&self, series: Series) -> Option<SignedCrl> {
        lock(&self.last).get(&series).cloned()
    }

    pub(super) fn keep(&self, series: Series, crl: &SignedCrl) {
        lock(&self.last).insert(series, crl.clone());
    }

    /// Waits until no other request signs this CRL.
    pub(super) fn wait_to_sign(&self, series: Series) -> OwnedMutexLockFuture<()> {
        lock(&self.signing).entry(series).or_default().clone().lock_owned()
    }

    pub(super) fn upload(&self) -> MutexGuard<'_, Option<(Series, SignedCrl)>> {
        lock(&self.upload)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The CRL that is due now, before it is signed.
pub(super) struct Content {
    pub(super) series: Series,
    number: u64,
    this_update: u64,
    state: State,
    shards: Vec<Arc<Shard>>,
    wall_ms: u64,
}

impl Content {
    pub(super) fn load(cx: &mut Context<'_>, series: Series) -> Result<Self> {
        let (state, wall_ms) = (State::load(cx)?, cx.wall_time_ms());
        let shards = if state.config.disable { Vec::new() } else { revocations::all(cx)? };
        let (mut number, mut this_update) =
            (state.generation * NUMBERS_PER_GENERATION, state.rotated_at);
        let content = Self { series, number, this_update, state, shards, wall_ms };
        for entry in content.listed().filter(|entry| entry.generation == content.state.generation) {
            (number, this_update) = (number + 2, this_update.max(content.revoked_at(entry)));
        }
        Ok(Self { number: number + u64::from(series.1 == Kind::Delta), this_update, ..content })
    }

    /// Whether the CRL with this number and time has this content.
    pub(super) fn is(&self, number: u64, this_update: u64) -> bool {
        (number, this_update) == (self.number, self.this_update)
    }

    pub(super) fn cached(&self, cache: &Cache) -> Option<SignedCrl> {
        cache.last(self.series).filter(|crl| self.is(crl.number, crl.this_update))
    }

    /// Signs it, and keeps it in the cache.
    pub(super) async fn sign(
        &self,
        cx: &mut Context<'_>,
        ca: &Ca,
        cache: &Cache,
    ) -> Result<SignedCrl> {
        let (Self { number, this_update, .. }, State { config, generation, .. }) =
            (self, &self.state);
        let (number, this_update) = (*number, *this_update);
        let mut extensions = vec![ca.authority_key_id()?];
        if self.series.1 == Kind::Full && config.enable_delta {
            let mut urls = ca.issuer.urls.iter().flatten();
            extensions.extend(urls.find(|url| url.extn_id == oid::FRESHEST_CRL).cloned());
        }
        let next_update = (this_update + seconds(&config.expiry, "expiry")?).min(TIME_MAX);
        let base_number =
            (self.series.1 == Kind::Delta).then_some(generation * NUMBERS_PER_GENERATION);
        let template = CrlTemplate { number, base_number, this_update, next_update, extensions };
        let signing = ca.sign(cx, ca.revocation_algorithm(), |signer| {
            let entries = self.listed().map(|entry| CrlEntry {
                serial: Serial::new(&entry.serial),
                revoked_at: self.revoked_at(entry),
                extensions: Vec::new(),
            });
            signer.crl(template, entries).internal()
        });
        let crl = SignedCrl { der: signing.await?.into(), this_update, next_update, number };
        cache.keep(self.series, &crl);
        Ok(crl)
    }

    fn listed(&self) -> impl Iterator<Item = &Revocation> {
        let ((authority, kind), State { config, generation, .. }) = (self.series, &self.state);
        self.shards.iter().flat_map(|shard| &shard.entries).filter(move |entry| {
            entry.authority == authority
                && match kind {
                    Kind::Full => entry.generation < *generation || !config.auto_rebuild,
                    Kind::Delta => entry.generation == *generation,
                }
        })
    }

    fn revoked_at(&self, entry: &Revocation) -> u64 {
        if is_future(entry.revoked_ms, self.wall_ms) {
            self.state.rotated_at
        } else {
            entry.revoked_ms / 1000
        }
    }
}
