//! Finds the token whose end revokes an adopted lease.

use conclave_kernel::internal::clock;
use conclave_kernel::leases::LeaseRecord;
use conclave_kernel::tokens::{self, TokenRecord};
use conclave_kernel::{Error, rows};
use conclave_mount::repair::{Fate, LostRow};

use crate::AreaContext;

/// Finds the token that is to own an adopted lease, and updates the lease. Returns `false` if the
/// lease's token or an ancestor has expired or was revoked in either cluster.
///
/// The lease of a lost token passes to the nearest ancestor that this cluster has. It then expires no
/// later than the lost tokens would have, and cannot be renewed.
pub(super) fn resolve(
    cx: &mut AreaContext<'_>,
    lost: &mut LostRow<'_>,
    lease: &mut LeaseRecord,
) -> Result<bool, Error> {
    for depth in 0..DEPTH_MAX {
        let Ok(hash) = <[u8; 32]>::try_from(lease.owner.as_slice()) else { return Ok(true) };
        let (own, row) = (tokens::load(cx.tx, &hash)?, rows::token(&hash).segments.join("/"));
        let is_lost = lost.old.fate(&row)? == Fate::Absent;
        let token: Option<TokenRecord> = if is_lost { lost.old.rows().load(&row)? } else { own };
        let Some(token) = token else { return Ok(false) };
        if token.revoked_alone {
            lease.owner.clear();
            return Ok(depth > 0);
        }
        if !is_lost {
            return tokens::is_valid(cx.tx, &token, clock::erasure_ms_at(cx.tx, cx.now_ms)?);
        }
        if !token.lives(clock::erasure_ms_at(cx.tx, cx.now_ms)?) {
            return Ok(false);
        }
        if token.expires_ms > 0 {
            lease.expires_ms = lease.expires_ms.min(token.expires_ms);
        }
        (lease.owner, lease.renewable) = (token.parent, false);
    }
    Ok(false)
}

/// More than the depth of any token tree.
const DEPTH_MAX: usize = 1024;
