//! Chooses the CRL for a request: the current one, or the last one while its key is unavailable.

use conclave_mount::Context;

use super::published::Head;
use super::signing::{Cache, Content, Kind, SignedCrl};
use crate::catalog::{Authority, CRL_SIGNING, Ca, Catalog};
use crate::error::Result;

/// An authority's CRL, or `None` if no issuer may sign it.
pub(crate) async fn current(
    cx: &mut Context<'_>,
    authority: Authority,
    kind: Kind,
) -> Result<Option<SignedCrl>> {
    let Some(issuer) = Catalog::load(cx)?.signer_for(authority, CRL_SIGNING) else {
        return Ok(None);
    };
    let (content, cache) = (Content::load(cx, (authority, kind))?, Cache::load(cx)?);
    if let Some(crl) = content.cached(&cache) {
        return Ok(Some(crl));
    }
    let ca = Ca::of(cx, issuer)?;
    let last = if ca.key.binding().is_some() { newest(cx, &content, &cache)? } else { None };
    let signing = async {
        let _lock = cache.wait_to_sign(content.series).await;
        // The key may have failed for the request that held the lock before.
        match (content.cached(&cache), &last) {
            (Some(crl), _) => Ok(crl),
            (None, Some(last)) if ca.is_unavailable(cx) => Ok(last.clone()),
            (None, _) => content.sign(cx, &ca, &cache).await,
        }
    };
    ca.key.for_anonymous(signing).await.or_else(|error| last.ok_or(error)).map(Some)
}

/// The newer of the cached and the stored CRL. The cache then has it.
fn newest(cx: &mut Context<'_>, content: &Content, cache: &Cache) -> Result<Option<SignedCrl>> {
    let (head, cached) = (Head::load(cx, content.series)?, cache.last(content.series));
    let stored = head.stored.as_ref();
    if !stored.is_some_and(|stored| cached.as_ref().is_none_or(|crl| crl.number < stored.number)) {
        return Ok(cached);
    }
    let crl = head.read(cx, content.series)?;
    Ok(crl.inspect(|crl| cache.keep(content.series, crl)))
}
