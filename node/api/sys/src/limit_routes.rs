//! The routes of what bounds callers: lock-out, quotas, and passwords that are generated.

use conclave_mount::Operation::{Delete, List, Read, Write};

use super::{lease_quotas, locked_users, password_policies, quotas, route};
use crate::routes::CoreRoute;
use crate::routes::Handler::Now;
use crate::routes::Kind::{Reads, WritesRows};

pub(crate) const LIMIT_ROUTES: &[CoreRoute] = &[
    route(
        "sys/locked-users",
        Read,
        Reads,
        Now(locked_users::list),
        "List users who are locked out after failed logins.",
    ),
    route(
        "sys/locked-users/:accessor/unlock/:alias",
        Write,
        WritesRows,
        Now(locked_users::unlock),
        "Unlock a locked-out user.",
    ),
    route(
        "sys/quotas/config",
        Read,
        Reads,
        Now(quotas::read_config),
        "Read the rate limit configuration.",
    ),
    route(
        "sys/quotas/config",
        Write,
        WritesRows,
        Now(quotas::write_config),
        "Update the rate limit configuration.",
    )
    .takes(&[quotas::QUOTAS]),
    route("sys/quotas/rate-limit", List, Reads, Now(quotas::list), "List rate limit quotas."),
    route(
        "sys/quotas/rate-limit/:name",
        Read,
        Reads,
        Now(quotas::read),
        "Read a rate limit quota.",
    ),
    route(
        "sys/quotas/rate-limit/:name",
        Write,
        WritesRows,
        Now(quotas::write),
        "Create or update a rate limit quota.",
    )
    .takes(&[quotas::QUOTA]),
    route(
        "sys/quotas/rate-limit/:name",
        Delete,
        WritesRows,
        Now(quotas::delete),
        "Delete a rate quota.",
    ),
    route(
        "sys/quotas/lease-count",
        List,
        Reads,
        Now(lease_quotas::list),
        "List lease count quotas.",
    ),
    route(
        "sys/quotas/lease-count/:name",
        Read,
        Reads,
        Now(lease_quotas::read),
        "Read a lease count quota and its current count.",
    ),
    route(
        "sys/quotas/lease-count/:name",
        Write,
        WritesRows,
        Now(lease_quotas::write),
        "Create or update a lease count quota.",
    )
    .takes(&[lease_quotas::LEASE_QUOTA]),
    route(
        "sys/quotas/lease-count/:name",
        Delete,
        WritesRows,
        Now(lease_quotas::delete),
        "Delete a lease-count quota.",
    ),
    route(
        "sys/policies/password",
        List,
        Reads,
        Now(password_policies::list),
        "List password policies.",
    ),
    route(
        "sys/policies/password/:name",
        Read,
        Reads,
        Now(password_policies::read),
        "Read a password policy.",
    ),
    route(
        "sys/policies/password/:name",
        Write,
        WritesRows,
        Now(password_policies::write),
        "Create or update a password policy.",
    )
    .takes(&[password_policies::PASSWORD_POLICY]),
    route(
        "sys/policies/password/:name",
        Delete,
        WritesRows,
        Now(password_policies::delete),
        "Delete a password policy.",
    ),
    route(
        "sys/policies/password/:name/generate",
        Read,
        Reads,
        Now(password_policies::generate),
        "Generate a password from a policy.",
    ),
];
