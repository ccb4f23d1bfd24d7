//! `sys/leases`: looking at what is lent, prolonging it, taking it back. Old clients ask at `sys/renew`
//! and `sys/revoke…`.

mod irrevocable;
mod lookup;
mod prefix;
mod renew;
mod revoke;

use conclave_mount::Operation::{List, Read, Write};
use conclave_mount::fields::Object;
use conclave_mount::{BodyFields, word};
use serde::Deserialize;

use super::route;
use crate::routes::Handler::{Now, Waits};
use crate::routes::Kind::{ActsOnCluster, Reads, WritesRows};
use crate::routes::{Ask, CoreRoute};
use crate::{Error, Response};

pub(crate) const LEASE_ROUTES: &[CoreRoute] = &[
    route("sys/leases/lookup", Write, Reads, Now(lookup::one), "Shows a lease.").takes(&[LEASE]),
    route("sys/leases/lookup", List, Reads, Now(lookup::list), "Where anything is lent.").sudo(),
    route("sys/leases/lookup/*prefix", List, Reads, Now(lookup::list), "The leases below a path.")
        .sudo(),
    renewal("sys/leases/renew"),
    renewal("sys/leases/renew/*lease_id"),
    renewal("sys/renew"),
    renewal("sys/renew/*lease_id"),
    revocation("sys/leases/revoke"),
    revocation("sys/leases/revoke/*lease_id"),
    revocation("sys/revoke"),
    revocation("sys/revoke/*lease_id"),
    revocation_below("sys/leases/revoke-prefix/*prefix"),
    revocation_below("sys/revoke-prefix/*prefix"),
    revocation_by_force("sys/leases/revoke-force/*prefix"),
    revocation_by_force("sys/revoke-force/*prefix"),
    route(
        "sys/leases/tidy",
        Write,
        WritesRows,
        Now(irrevocable::tidy),
        "Tries at once to take back whatever could not be taken back before.",
    ),
    route(
        "sys/leases/count",
        Read,
        Reads,
        Now(irrevocable::count),
        "How many leases engines gave; with `type=irrevocable` those that cannot be revoked.",
    ),
    route(
        "sys/leases",
        Read,
        Reads,
        Now(irrevocable::list),
        "The leases that cannot be revoked, and why, with `type=irrevocable`.",
    )
    .sudo(),
];

const fn renewal(pattern: &'static str) -> CoreRoute {
    route(pattern, Write, WritesRows, Waits(renew::renew), "Prolongs a lease.")
        .takes(&[LEASE, renew::RENEWAL])
        .apart()
}

const fn revocation(pattern: &'static str) -> CoreRoute {
    route(pattern, Write, WritesRows, Waits(revoke::revoke), "Ends a lease.")
        .takes(&[LEASE, revoke::WAITING])
        .apart()
}

const fn revocation_below(pattern: &'static str) -> CoreRoute {
    let help = "Ends all leases below a path.";
    route(pattern, Write, ActsOnCluster, Waits(prefix::revoke), help)
        .takes(&[revoke::WAITING])
        .sudo()
}

const fn revocation_by_force(pattern: &'static str) -> CoreRoute {
    let help = "Ends all leases below a path, and forgets those whose engine fails at it.";
    route(pattern, Write, ActsOnCluster, Waits(prefix::force), help).sudo()
}

const LEASE: BodyFields =
    BodyFields::of::<LeaseBody>(&[word("lease_id", "Which lease; it may stand in the path.")]);

#[derive(Deserialize)]
struct LeaseBody {
    lease_id: Option<String>,
}

/// What the request calls the lease, in its path or its body. Policies have judged the path, so the body must not
/// say otherwise.
fn lease_id(ask: &Ask<'_>) -> Result<String, Error> {
    let Object(LeaseBody { lease_id }) = ask.request.parse()?;
    let in_body = lease_id.as_deref().unwrap_or_default().trim_matches('/');
    let in_path = if ask.route.pattern.contains('*') { ask.name().trim_matches('/') } else { "" };
    match (in_path, in_body) {
        ("", "") => Err(Error::invalid("lease_id must be specified; send it in the body")),
        ("", id) | (id, "") => Ok(id.to_owned()),
        (id, again) if id == again => Ok(id.to_owned()),
        _ => Err(Error::invalid("path and body name two leases; name the lease once")),
    }
}

/// The answer to what goes on behind it.
fn goes_on() -> Response {
    Response { goes_on: true, ..Response::empty() }
}
