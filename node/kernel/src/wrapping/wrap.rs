//! From an answer to what opens it.

use std::borrow::Cow;

use bytes::Bytes;
use conclave_barrier::Transaction;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Closed, WRAP_PATH, Wrap, WrapFormat, answer, cubbyhole};
use crate::call::Call;
use crate::mounts::Target;
use crate::token::{self, JwtClaims, NewToken, WRAPPING_POLICY};
use crate::{Core, Error, ErrorCode, Operation, Request, Response, errors};

/// `wrap_info` of an answer.
#[derive(Serialize, Deserialize, Default)]
#[serde(default)]
pub(crate) struct WrapInfo<'a> {
    pub(crate) token: Cow<'a, str>,
    pub(crate) accessor: Cow<'a, str>,
    /// Seconds.
    pub(crate) ttl: u64,
    pub(crate) creation_time: Cow<'a, str>,
    /// Whose answer it is.
    pub(crate) creation_path: Cow<'a, str>,
    /// Of a token or secret id inside, which can be revoked before anybody opens it.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(crate) wrapped_accessor: Cow<'a, str>,
}

impl WrapInfo<'_> {
    /// The core wrote it.
    pub(crate) fn read(bytes: &Bytes) -> Self {
        serde_json::from_slice(bytes).unwrap_or_default()
    }
}

/// What is to be wrapped.
struct Sealing<'a> {
    wish: Wrap,
    /// Whose answer it is.
    path: &'a str,
    wrapped_accessor: &'a str,
    /// Of the answer, for a replay, which asks whether the lease still holds. The caller is not told it.
    lease_id: &'a str,
    /// In its envelope.
    answer: &'a str,
}

/// Refuses a wish where the effect is no row: an answer that could not be wrapped would be lost, and
/// could not be withheld.
pub(crate) fn check_target(request: &Request, target: &Target) -> Result<(), Error> {
    if request.wrap.is_some() && (target.acts_outside() || target.is_for_this_node()) {
        return Err(cannot_be_wrapped());
    }
    Ok(())
}

fn cannot_be_wrapped() -> Error {
    Error::invalid("this path's response cannot be wrapped; omit the wrap TTL")
}

/// The answer, or where the caller wants it wrapped, what opens it. An answer without a word has
/// nothing to hide.
pub(crate) async fn conclude(
    core: &Core,
    call: &Call<'_>,
    answer: Result<Response, Error>,
    tx: &mut Transaction,
) -> Result<Response, Error> {
    let Some(mut wish) = call.request.wrap else { return answer };
    // What is told of a secret that is deleted is not told in the open either. Data that is `null`
    // tells nothing: it comes with the warning that a path lacks its `data/`.
    let answer = answer.map_err(|error| match error.code {
        ErrorCode::NotFound => Error { data: error.data.filter(|data| data == "null"), ..error },
        _ => error,
    })?;
    if answer.is_empty() || answer.wrap_info.is_some() {
        return Ok(answer);
    }
    // It would be kept for as long as the caller likes, and anybody could ask for any number.
    if call.permit.caller.is_none() && answer.auth.is_none() && !core.knows_caller(call, tx) {
        return Err(cannot_be_wrapped());
    }
    let path = call.place.path.as_str();
    if path == WRAP_PATH {
        // A signature would say that the cluster made what a client sent.
        wish.format = WrapFormat::Token;
    }
    let sealing = Sealing {
        wish,
        path,
        wrapped_accessor: &accessor_in(&answer),
        lease_id: &answer.lease_id,
        answer: &answer::write(&call.request.id, &answer)?,
    };
    // Boxed, so that answers that are not wrapped need no room for it.
    Box::pin(seal(core, call, sealing, tx)).await
}

/// Puts another token in the place of this one: the same answer, for as long again, or shorter where
/// the caller says so.
pub(crate) async fn rewrap(
    core: &Core,
    call: &Call<'_>,
    closed: Closed,
    tx: &mut Transaction,
) -> Result<Response, Error> {
    let (ttl_ms, path) = (closed.record.ttl_ms, closed.record.path.clone());
    let answer = closed.take(core, tx).await?;
    let wish = call.request.wrap.unwrap_or(Wrap { ttl_ms, format: WrapFormat::Token });
    let inner = answer::read(&answer)?;
    let sealing = Sealing {
        wish: Wrap { ttl_ms: ttl_ms.min(wish.ttl_ms), ..wish },
        path: &path,
        wrapped_accessor: &accessor_in(&inner),
        lease_id: &inner.lease_id,
        answer: &answer,
    };
    seal(core, call, sealing, tx).await
}

/// A wrapping token for a response that does not exist yet.
pub(crate) async fn placeholder(
    core: &Core,
    call: &Call<'_>,
    ttl_ms: u64,
    tx: &mut Transaction,
) -> Result<Response, Error> {
    let sealing = Sealing {
        wish: Wrap { ttl_ms, format: WrapFormat::Token },
        path: call.place.path.as_str(),
        wrapped_accessor: "",
        lease_id: "",
        answer: &answer::write(&call.request.id, &Response::empty())?,
    };
    seal(core, call, sealing, tx).await
}

async fn seal(
    core: &Core,
    call: &Call<'_>,
    sealing: Sealing<'_>,
    tx: &mut Transaction,
) -> Result<Response, Error> {
    let Sealing { wish, path, wrapped_accessor, lease_id, answer } = sealing;
    let new = NewToken {
        policies: vec![WRAPPING_POLICY.into()],
        no_default_policy: true,
        path: path.into(),
        ttl_ms: wish.ttl_ms,
        max_ttl_ms: core.settings.max_ttl_ms(),
        explicit_max_ttl_ms: wish.ttl_ms,
        num_uses: 1,
        wraps: true,
        ..NewToken::default()
    };
    let made = token::make(&core.barrier, &core.ports, tx, new, call.now_ms)?;
    if !call.permit.may_wrap(made.record.ttl_ms) {
        return Err(errors::permission_denied());
    }
    let hash = token::hash(&core.barrier, &made.text)
        .ok_or_else(|| Error::internal("a wrapping token cannot be looked up"))?;
    let body = json!({ "response": answer }).to_string();
    cubbyhole(core, &hash, Operation::Write, body.into(), tx).await?;
    let wall = core.wall_time(call.now_ms);
    let token = match wish.format {
        WrapFormat::Token => made.text,
        WrapFormat::Jwt => {
            let wall_ms = core.wall_ms();
            let claims = JwtClaims {
                accessor: wrapped_accessor.into(),
                addr: leader_address(core).await?.into(),
                exp: wall_ms.saturating_add(made.record.ttl_ms) / 1000,
                iat: wall_ms / 1000,
                jti: made.text.as_str().into(),
                ..JwtClaims::default()
            };
            token::seal_jwt(tx, &claims)?
        }
    };
    let info = WrapInfo {
        token: token.as_str().into(),
        accessor: made.record.accessor.into(),
        ttl: made.record.ttl_ms / 1000,
        creation_time: wall.format(made.record.created_ms).into(),
        creation_path: path.into(),
        wrapped_accessor: wrapped_accessor.into(),
    };
    let info =
        serde_json::to_vec(&info).map_err(|_| Error::internal("wrap_info is not valid JSON"))?;
    Ok(Response {
        wrap_info: Some(info.into()),
        lease_id: lease_id.into(),
        warnings: made.warnings,
        ..Response::default()
    })
}

/// Where the answer can be opened.
async fn leader_address(core: &Core) -> Result<String, Error> {
    let members = core.operator.members().await?.members;
    let leader = members.into_iter().find(|member| member.leader);
    Ok(leader.map(|leader| leader.api_addr).unwrap_or_default())
}

/// The accessor of a token in the answer, or of the secret id that an auth method made.
fn accessor_in(answer: &Response) -> String {
    let field = |part: &Option<Bytes>, name: &str| {
        let part: Value = serde_json::from_slice(part.as_ref()?).ok()?;
        Some(part.get(name)?.as_str()?.to_owned())
    };
    let of_token = field(&answer.auth, "accessor");
    of_token.or_else(|| field(&answer.data, "secret_id_accessor")).unwrap_or_default()
}
