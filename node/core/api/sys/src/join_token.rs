//! `sys/storage/raft/join-token`: single-use tokens for joining the cluster.

use std::time::Duration;

use conclave_kernel::endpoint::Context;
use conclave_kernel::join_tokens::{JoinToken, TTL_MAX};
use conclave_kernel::{Error, Response};
use conclave_mount::fields::{Boolean, DurationMs, Integer, present};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub(crate) async fn create(cx: &mut Context<'_>, body: Body) -> Result<Response, Error> {
    let (ttl, tiebreaker) = (body.ttl()?, body.tiebreaker.map(|flag| flag.0));
    if tiebreaker.is_some() {
        cx.kernel.require_feature_level(ROLE_LEVEL, "a join token with 'tiebreaker'")?;
    }
    let members = cx.kernel.operator.members().await?;
    let token = JoinToken::make(&cx.kernel.ports);
    token.store_with_role(cx.tx, ttl, cx.request.now_ms, tiebreaker)?;
    let ttl_ms = u64::try_from(ttl.as_millis()).expect("a stored token's ttl is short");
    Response::json(&View { token: token.text(&members)?, ttl: ttl_ms / 1000, ttl_ms, tiebreaker })
}

/// A TTL that is 0 or absent means the maximum.
#[derive(Deserialize, JsonSchema)]
pub(crate) struct Body {
    /// TTL of the join token.
    #[serde(default, deserialize_with = "present")]
    ttl: Option<DurationMs>,
    /// TTL of the join token, in milliseconds.
    #[serde(default, deserialize_with = "present")]
    ttl_ms: Option<Integer>,
    /// Whether the node must be a tiebreaker. `false` lets a tiebreaker's name hold keys.
    #[serde(default, deserialize_with = "present")]
    tiebreaker: Option<Boolean>,
}

impl Body {
    fn ttl(&self) -> Result<Duration, Error> {
        let ttl_ms = match (self.ttl, self.ttl_ms) {
            (Some(_), Some(_)) => {
                return Err(Error::invalid("specify only one of 'ttl' and 'ttl_ms'"));
            }
            (Some(DurationMs(ms)), None) | (None, Some(Integer(ms))) => ms,
            (None, None) => 0,
        };
        Ok(if ttl_ms == 0 { TTL_MAX } else { Duration::from_millis(ttl_ms) })
    }
}

/// `ttl` in seconds, as everywhere in this API.
#[derive(Serialize)]
struct View {
    token: String,
    ttl: u64,
    ttl_ms: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    tiebreaker: Option<bool>,
}

/// An earlier leader would ignore the token's role.
const ROLE_LEVEL: u32 = 6;
