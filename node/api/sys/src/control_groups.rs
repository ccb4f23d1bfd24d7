//! `sys/control-group/`: listing, inspecting and approving held requests.

use conclave_mount::fields::Object;
use conclave_mount::{BodyFields, word};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::denied;
use super::record::{self, HeldRequest};
use crate::Operation::{List, Write};
use crate::policy::IdentityView;
use crate::routes::Handler::Now;
use crate::routes::Kind::{Reads, WritesRows};
use crate::routes::{Ask, CoreRoute};
use crate::{Error, Response};

pub(crate) const ROUTES: &[CoreRoute] = &[
    CoreRoute::new(
        "sys/control-group/pending",
        List,
        Reads,
        Now(pending),
        "List the requests that you made or may approve.",
    ),
    CoreRoute::new(
        "sys/control-group/request",
        Write,
        Reads,
        Now(request),
        "Read a held request and its approvals.",
    )
    .takes(&[BODY]),
    CoreRoute::new(
        "sys/control-group/authorize",
        Write,
        WritesRows,
        Now(authorize),
        "Approve a held request.",
    )
    .takes(&[BODY]),
];

fn pending(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let mut key_info = Map::new();
    for accessor in record::accessors(ask.tx)? {
        if let Some(held) = HeldRequest::load(ask.core, ask.tx, &accessor, ask.call.now_ms)?
            && let Some(status) = status(ask, &held)?
        {
            key_info.insert(accessor, status);
        }
    }
    if key_info.is_empty() {
        return Err(Error::not_found());
    }
    Response::json(&json!({"keys": Vec::from_iter(key_info.keys()), "key_info": key_info}))
}

fn request(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let (_, held) = find(ask)?;
    let mut status = status(ask, &held)?.ok_or_else(not_an_approver)?;
    status["request_data"] =
        serde_json::from_slice(&held.body).unwrap_or_else(|_| json!(held.query));
    Response::json(&status)
}

fn authorize(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let (accessor, mut held) = find(ask)?;
    let approver =
        caller(ask, &held).filter(|one| held.accepts(one)).ok_or_else(not_an_approver)?;
    if approver.id == held.review(ask.core, ask.tx)?.requester.id {
        return Err(denied("you cannot approve your own request"));
    }
    if !held.approver_ids.contains(&approver.id) {
        held.approver_ids.push(approver.id.clone());
        held.store(ask.tx, &accessor)?;
    }
    Response::json(&json!({"approved": held.review(ask.core, ask.tx)?.approved}))
}

/// Returns `None` unless the caller is the requester, a possible approver or root.
fn status(ask: &mut Ask<'_>, held: &HeldRequest) -> Result<Option<Value>, Error> {
    let is_party = |one: &IdentityView| one.id == held.entity_id || held.accepts(one);
    if !ask.acl.is_root() && !caller(ask, held).is_some_and(is_party) {
        return Ok(None);
    }
    let review = held.review(ask.core, ask.tx)?;
    // An entity's name is often generated, and tells an approver nothing.
    let aliases = |one: &IdentityView| Value::from_iter(one.aliases.values().map(|it| &*it.name));
    let approver = |one: &IdentityView| {
        let aliases = aliases(one);
        json!({"entity_id": one.id, "entity_name": one.name, "aliases": aliases})
    };
    Ok(Some(json!({
        "approved": review.approved,
        "request_path": held.path,
        "request_operation": held.operation()?.name(),
        "request_entity": {
            "id": held.entity_id,
            "name": review.requester.name,
            "aliases": aliases(&review.requester),
        },
        "authorizations": Vec::from_iter(review.approvers.iter().map(approver)),
    })))
}

/// The caller's entity. A group of the same name in another namespace is another group.
fn caller<'a>(ask: &Ask<'a>, held: &HeldRequest) -> Option<&'a IdentityView> {
    let entity = ask.call.permit.holder()?;
    (ask.caller.record.namespace == held.home).then_some(&entity.view)
}

fn find(ask: &mut Ask<'_>) -> Result<(String, HeldRequest), Error> {
    let Object(Body { accessor }) = ask.request.parse()?;
    let held = HeldRequest::load(ask.core, ask.tx, &accessor, ask.call.now_ms)?;
    Ok((accessor, held.ok_or_else(|| Error::invalid("no pending request has this 'accessor'"))?))
}

fn not_an_approver() -> Error {
    denied("your entity is in no group that may approve this request")
}

const BODY: BodyFields =
    BodyFields::of::<Body>(&[
        word("accessor", "The accessor of the request's wrapping token.").required()
    ]);

#[derive(Deserialize)]
struct Body {
    #[serde(default)]
    accessor: String,
}
