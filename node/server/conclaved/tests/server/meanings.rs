//! Every field of a role declares how it restricts access, and every engine declares its facts.

use std::sync::Arc;

use conclave_core::testing::Bench;
use conclave_mount::effects::Action;
use conclave_mount::internal::Meaning;
use conclave_mount::testing::Inline;
use conclave_mount::{Class, MountOptions, Operation, Route, RouteTable};

#[test]
fn every_field_of_an_engines_roles_declares_its_meaning() {
    let (plugins, options) = (conclave_server::plugins(), &MountOptions::new());
    let (mut checked, mut missing) = (0, Vec::new());
    for engine in plugins.storage_engines.unwrap()(Arc::new(Inline)).iter().chain(&plugins.engines)
    {
        let routes = engine.routes(options);
        for route in routes.iter().filter(|it| it.operations == [Operation::Write] && !it.public) {
            let shown = engine.effects(options, Operation::Read, route.pattern);
            let is_object = shown.is_some_and(|it| {
                it.action == Action::Show && it.object.is_none_or(|it| it == route.pattern)
            });
            let is_role = match route.pattern.split('/').next() {
                Some("role" | "roles") => true,
                Some("config" | "crls") => false,
                _ => engine.class() == Class::Auth,
            };
            if is_object && is_role {
                checked += 1;
                missing.extend(undeclared(route).map(|it| format!("{} {it}", engine.kind())));
            }
        }
    }
    assert_eq!(missing, [""; 0], "add `#[schemars(transform = Meaning::..)]`");
    assert!(checked > 20, "only {checked} routes were found");
}

#[test]
fn every_field_of_the_cores_roles_declares_its_meaning() {
    let bench = Bench::new();
    let oidc = ["assignment", "client", "provider", "role", "scope"]
        .map(|it| format!("identity/oidc/{it}"));
    let others = ["auth/token/roles", "identity/entity/id", "identity/group/id"].map(String::from);
    for directory in oidc.iter().chain(&others) {
        let routes = &bench.kernel().routes;
        let route = routes.find_route(Operation::Write, &format!("{directory}/a")).unwrap().route;
        assert_eq!(Vec::from_iter(undeclared(&route)), [""; 0]);
    }
}

#[test]
fn the_facts_of_an_engine_agree_with_its_routes_and_fields() {
    let (plugins, options) = (conclave_server::plugins(), &MountOptions::new());
    for engine in plugins.storage_engines.unwrap()(Arc::new(Inline)).iter().chain(&plugins.engines)
    {
        let (kind, facts, routes) = (engine.kind(), engine.facts(), engine.routes(options));
        let serves = |part| routes.iter().any(|it| it.pattern.contains(part));
        assert_eq!(
            [facts.keys_are_credentials, facts.reserves_key_names, facts.rotates_root],
            ["code/:name", "reserved-keys/:name", "rotate-root"].map(serves),
            "{kind}"
        );
        let shown = routes.iter().filter(|it| it.pattern.starts_with("config"));
        let shown = shown.filter_map(|it| engine.response_schema(it.pattern, Operation::Read));
        let schemas = String::from_iter(shown.map(|it| it.to_string()));
        let is_accepted = |field: &str| {
            let bodies = routes.iter().flat_map(|it| it.bodies.iter());
            bodies.flat_map(|it| it.fields()).any(|it| it.name == field)
        };
        for field in facts.rotation_fields {
            let is_shown = schemas.contains(&format!("{field:?}"));
            assert!(is_shown || is_accepted(field), "{kind} has no field {field}");
        }
    }
}

/// A deprecated field is another name of one that is declared.
fn undeclared(route: &Route) -> impl Iterator<Item = String> {
    let current = route.bodies.iter().flat_map(|body| {
        let is_deprecated =
            |name| body.hints(Some(name)).is_some_and(|it| it["deprecated"] == true);
        body.fields().into_iter().map(|field| field.name).filter(move |name| !is_deprecated(name))
    });
    let missing = current.filter(|field| Meaning::of(route, field).is_none());
    missing.map(|field| format!("{} {field}", route.pattern))
}
