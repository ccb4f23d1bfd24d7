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
    route("sys/leases/lookup", Write, Reads, Now(lookup::one), "Read a lease.").takes(&[LEASE]),
    route(
        "sys/leases/lookup",
        List,
        Reads,
        Now(lookup::list),
        "List the top-level lease prefixes.",
    )
    .sudo(),
    route(
        "sys/leases/lookup/*prefix",
        List,
        Reads,
        Now(lookup::list),
        "List the leases below a prefix.",
    )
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
        "Retry all failed revocations now.",
    ),
    route(
        "sys/leases/count",
        Read,
        Reads,
        Now(irrevocable::count),
        "Count leases; with `type=irrevocable`, those that cannot be revoked.",
    ),
    route(
        "sys/leases",
        Read,
        Reads,
        Now(irrevocable::list),
        "With `type=irrevocable`, list the leases that cannot be revoked, and why.",
    )
    .sudo(),
];

const fn renewal(pattern: &'static str) -> CoreRoute {
    route(pattern, Write, WritesRows, Waits(renew::renew), "Renew a lease.")
        .takes(&[LEASE, renew::RENEWAL])
        .apart()
}

const fn revocation(pattern: &'static str) -> CoreRoute {
    route(pattern, Write, WritesRows, Waits(revoke::revoke), "Revoke a lease.")
        .takes(&[LEASE, revoke::WAITING])
        .apart()
}

const fn revocation_below(pattern: &'static str) -> CoreRoute {
    let help = "Revoke all leases below a prefix.";
    route(pattern, Write, ActsOnCluster, Waits(prefix::revoke), help)
        .takes(&[revoke::WAITING])
        .sudo()
}

const fn revocation_by_force(pattern: &'static str) -> CoreRoute {
    let help = "Revoke all leases below a prefix, and discard those whose revocation fails.";
    route(pattern, Write, ActsOnCluster, Waits(prefix::force), help).sudo()
}

const LEASE: BodyFields = BodyFields::of::<LeaseBody>(&[word(
    "lease_id",
    "The lease ID. It can also be given in the path.",
)]);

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
        _ => Err(Error::invalid("the path and the body name different leases")),
    }
}

/// The answer to what goes on behind it.
fn goes_on() -> Response {
    Response { goes_on: true, ..Response::empty() }
}
