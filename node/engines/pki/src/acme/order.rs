//! Orders (RFC 8555, section 7.4).

use std::net::IpAddr;

use conclave_mount::{Context, Raw};
use conclave_x509::{AltNames, Name};
use serde::Deserialize;
use serde_json::json;

use super::jws;
use super::problem::{Kind, Outcome, Problem};
use super::records::{Authorization, Identifier, Order, Status};
use super::request::{Call, json};
use crate::error::Cause;
use crate::fields::{given, make_id, now, rfc3339};
use crate::issuance::Names;
use crate::store::children;
use crate::store::expiry::DAY;
use crate::syntax::is_host_name;

const IDENTIFIERS_MAX: usize = 100;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct OrderRequest {
    identifiers: Vec<Identifier>,
    not_before: Option<String>,
    not_after: Option<String>,
}

pub(super) fn create(cx: &mut Context<'_>, call: &Call<'_>) -> Outcome<Raw> {
    let (account, body): (_, OrderRequest) = (call.account()?.id.clone(), call.body()?);
    let has_dates = given(&body.not_before).or(given(&body.not_after)).is_some();
    Kind::Malformed.unless(!has_dates, "notBefore and notAfter are not supported")?;
    let fits = (1..=IDENTIFIERS_MAX).contains(&body.identifiers.len());
    Kind::Malformed.unless(fits, &format!("an order needs 1 to {IDENTIFIERS_MAX} identifiers"))?;
    let mut order = Order { id: make_id(cx), account, expires: now(cx) + DAY, ..Order::default() };
    for identifier in body.identifiers {
        let identifier = normalized(identifier)?;
        if !order.identifiers.contains(&identifier) {
            order.identifiers.push(identifier);
        }
    }
    allowed_names(cx, call, &order)?;
    for (id, Identifier { kind, value }) in order.authorization_ids().zip(&order.identifiers) {
        let authorization = Authorization {
            identifier: Identifier { kind: kind.clone(), value: base_name(value).into() },
            wildcard: base_name(value) != value,
            expires: order.expires,
            token: jws::encode(cx.random::<32>()),
            ..Authorization::default()
        };
        cx.store(&Authorization::row(&order.account, &id), &authorization)?;
    }
    order.save(cx)?;
    Ok(view(cx, call, &order)?.with_status(201))
}

fn normalized(Identifier { kind, value }: Identifier) -> Result<Identifier, Problem> {
    let value = match &*kind {
        "ip" => value.parse::<IpAddr>().ok().map(|address| address.to_string()),
        "dns" => Some(value.to_ascii_lowercase()).filter(|name| {
            let name = base_name(name);
            // In a URL, names such as `0x7f.1` are addresses.
            let is_domain = matches!(url::Host::parse(name), Ok(url::Host::Domain(_)));
            is_domain && is_host_name(name) && !name.contains('*') && !name.ends_with('.')
        }),
        _ => return Err(Kind::UnsupportedIdentifier.because("the type must be dns or ip")),
    };
    let invalid = || Kind::RejectedIdentifier.because(format!("invalid {kind} identifier"));
    Ok(Identifier { value: value.ok_or_else(invalid)?, kind })
}

fn base_name(name: &str) -> &str {
    name.strip_prefix("*.").unwrap_or(name)
}

/// The order's names, if the role and the issuer allow them now.
pub(super) fn allowed_names(
    cx: &mut Context<'_>,
    call: &Call<'_>,
    order: &Order,
) -> Outcome<Names> {
    let mut alt = AltNames::default();
    for Identifier { value, .. } in &order.identifiers {
        match value.parse() {
            Ok(address) => alt.ips.push(address),
            Err(_) => alt.dns.push(value.clone()),
        }
    }
    let names = Names { alt, ..Names::default() };
    let verdict = call.directory.role.check_names(cx, &names);
    let verdict = verdict.and_then(|()| {
        let subject = Name::new([]).internal()?;
        call.directory.ca.issuer.check_names(&subject, names.extension(&subject)?.as_slice())
    });
    verdict.map(|_| names).map_err(|error| Kind::RejectedIdentifier.wrap(error))
}

pub(super) fn read(cx: &mut Context<'_>, call: &Call<'_>) -> Outcome<Raw> {
    let order = load(cx, call)?;
    view(cx, call, &order)
}

pub(super) fn list(cx: &mut Context<'_>, call: &Call<'_>) -> Outcome<Raw> {
    let ids = children(cx, &format!("acme/orders/{}", call.account()?.id))?;
    let urls: Vec<_> = ids.iter().map(|id| call.directory.url(&format!("order/{id}"))).collect();
    Ok(json(&json!({"orders": urls})))
}

pub(super) fn load(cx: &mut Context<'_>, call: &Call<'_>) -> Outcome<Order> {
    let order = cx.load(&Order::row(&call.account()?.id, cx.param("order_id")))?;
    order.ok_or_else(|| Problem::not_found("the account has no such order").into())
}

pub(super) fn view(cx: &mut Context<'_>, call: &Call<'_>, order: &Order) -> Outcome<Raw> {
    let (url, status) = (call.directory.url(&format!("order/{}", order.id)), order.status(cx)?);
    let authorization_url = |id| call.directory.url(&format!("authorization/{id}"));
    let mut view = json!({
        "status": status,
        "expires": rfc3339(order.expires),
        "identifiers": order.identifiers,
        "authorizations": order.authorization_ids().map(authorization_url).collect::<Vec<_>>(),
        "finalize": format!("{url}/finalize"),
    });
    if status == Status::Valid {
        view["certificate"] = format!("{url}/cert").into();
    }
    Ok(json(&view).with_header("location", url))
}
