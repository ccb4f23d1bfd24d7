use conclave_kernel::system_route::{self, Effect, ROOT_ONLY_PREFIXES, SystemRoute};
use conclave_mount::{Access, RouteTable};

use crate::testing::Bench;

/// One pattern and operation is one route: the second of two would never be reached.
#[test]
fn every_route_is_found_by_its_own_pattern() {
    let routes = Vec::from_iter(all());
    for route in &routes {
        let found =
            routes.find_route(route.operations[0], route.pattern).map(|found| found.pattern);
        assert_eq!(found, Some(route.pattern));
        assert!(
            system_route::is_system_path(route.pattern) && route.help.ends_with('.'),
            "{}",
            route.pattern
        );
    }
}

/// THREATS row 42: whatever is not of rows is the cluster's.
#[test]
fn row_042_no_tenant_reaches_what_acts_on_nodes() {
    let leases = |route: &SystemRoute| {
        ["revoke-", "leases/retry", "leases/force"].iter().any(|word| route.pattern.contains(word))
    };
    for route in all().filter(|route| !leases(route)) {
        let of_rows = !route.acts_outside() && !route.is_for_this_node();
        let of_events = route.pattern.starts_with("sys/events/");
        assert!(of_rows || of_events || route.is_root_only(), "{}", route.pattern);
    }
    for prefix in ROOT_ONLY_PREFIXES {
        assert!(all().any(|route| route.pattern.starts_with(prefix)), "{prefix}");
    }
}

/// Whatever is added here, a token of one use can do without end.
#[test]
fn sessions_alone_are_free() {
    let free = all().filter(|route| route.is_uncounted).map(|route| route.pattern);
    assert_eq!(free.collect::<Vec<_>>(), ["sys/sessions/open", "sys/sessions/close"]);
}

/// Sealing acts on the node that was asked; it must never be handed to the leader.
#[test]
fn what_acts_on_one_node_stays_there() {
    let here: Vec<_> = all()
        .filter(|route| matches!(route.effect, Effect::NodeAction | Effect::NodeRead))
        .inspect(|route| assert_eq!(route.access(), Access::Read))
        .map(|route| route.pattern)
        .filter(|pattern| !pattern.starts_with("sys/loggers"))
        .collect();
    let diagnostics = ["sys/host-info", "sys/config/state/sanitized"];
    assert_eq!(here, [&["sys/seal", "sys/metrics", "sys/audit"][..], &diagnostics].concat());
}

pub(super) fn all() -> impl Iterator<Item = SystemRoute> {
    Bench::new().core.kernel().routes.clone().into_iter()
}
