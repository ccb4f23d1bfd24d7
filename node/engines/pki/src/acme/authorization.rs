//! Authorizations and their challenges (RFC 8555, section 7.5).

use std::time::Duration;

use conclave_mount::{Context, Raw};
use serde_json::{Value, json};

use super::problem::{Kind, Outcome, Problem};
use super::records::{Authorization, Status};
use super::request::{Call, json};
use super::validation::{DNS, HTTP, TLS_ALPN};
use crate::fields::{now, rfc3339};

pub(super) fn update(cx: &mut Context<'_>, call: &Call<'_>) -> Outcome<Raw> {
    let (row, mut authorization) = load(cx, call)?;
    if call.body::<Value>()?["status"] == "deactivated" {
        authorization.set_status(Status::Deactivated);
        cx.store(&row, &authorization)?;
    }
    let challenges =
        offered(&authorization).iter().map(|kind| view(cx, call, &authorization, kind));
    let body = json!({
        "identifier": authorization.identifier,
        "wildcard": authorization.wildcard,
        "status": authorization.status_at(now(cx)),
        "expires": rfc3339(authorization.expires),
        "challenges": challenges.collect::<Vec<_>>(),
    });
    Ok(json(&body).with_header("retry-after", "1"))
}

pub(super) fn challenge(cx: &mut Context<'_>, call: &Call<'_>) -> Outcome<Raw> {
    let ((row, mut authorization), kind) = (load(cx, call)?, cx.param("challenge_type"));
    if !offered(&authorization).contains(&kind) {
        return Err(Problem::not_found("the authorization has no such challenge").into());
    }
    if !call.payload.is_empty() && authorization.challenge != kind {
        let is_open = authorization.challenge.is_empty()
            && authorization.status_at(now(cx)) == Status::Pending;
        Kind::Malformed.unless(is_open, "the authorization accepts no further challenge")?;
        authorization.challenge = kind.to_owned();
        cx.store(&row, &authorization)?;
        cx.schedule(&row, Duration::ZERO)?;
    }
    let up = call.directory.url(&format!("authorization/{}", cx.param("auth_id")));
    Ok(json(&view(cx, call, &authorization, kind))
        .with_header("link", format!("<{up}>;rel=\"up\""))
        .with_header("retry-after", "1"))
}

fn load(cx: &mut Context<'_>, call: &Call<'_>) -> Outcome<(String, Authorization)> {
    let row = Authorization::row(&call.account()?.id, cx.param("auth_id"));
    let missing = || Problem::not_found("the account has no such authorization");
    let authorization = cx.load(&row)?.ok_or_else(missing)?;
    Ok((row, authorization))
}

fn offered(authorization: &Authorization) -> &'static [&'static str] {
    match &*authorization.identifier.kind {
        "ip" => &[HTTP],
        _ if authorization.wildcard => &[DNS],
        _ => &[HTTP, DNS, TLS_ALPN],
    }
}

fn view(cx: &Context<'_>, call: &Call<'_>, authorization: &Authorization, kind: &str) -> Value {
    let status = match authorization.status_at(now(cx)) {
        _ if authorization.challenge != kind => Status::Pending,
        _ if authorization.validated_at != 0 => Status::Valid,
        Status::Pending => Status::Processing,
        _ => Status::Invalid,
    };
    let url = call.directory.url(&format!("challenge/{}/{kind}", cx.param("auth_id")));
    let mut view =
        json!({"type": kind, "url": url, "token": authorization.token, "status": status});
    match (status, &authorization.error) {
        (Status::Valid, _) => view["validated"] = rfc3339(authorization.validated_at).into(),
        (Status::Processing | Status::Invalid, Some(error)) => view["error"] = json!(error),
        _ => {}
    }
    view
}
