//! Every route of the server's engines and auth methods declares its effects.

use std::sync::Arc;

use conclave_mount::effects::Action;
use conclave_mount::testing::Inline;
use conclave_mount::{Engine, MountOptions, pattern};

#[test]
fn every_route_declares_its_effects() {
    let plugins = conclave_server::plugins();
    let storage_engines = plugins.storage_engines.unwrap();
    for engine in storage_engines(Arc::new(Inline)).into_iter().chain(plugins.engines) {
        check_routes(&*engine, &MountOptions::new());
        for &version in engine.versions() {
            check_routes(&*engine, &[("version".into(), version.into())].into());
        }
    }
}

fn check_routes(engine: &dyn Engine, options: &MountOptions) {
    for route in engine.routes(options) {
        for &operation in route.operations {
            let name = format!("{} {operation:?} {}", engine.kind(), route.pattern);
            let effects = engine.effects(options, operation, route.pattern);
            let effects = effects.unwrap_or_else(|| panic!("{name} needs `.does(..)`"));
            // The parameters of a login's object are keys of its token's metadata.
            let object = effects.object.filter(|_| effects.action != Action::Login);
            let path = route.pattern.replace([':', '*'], "");
            for object in object.into_iter().chain(effects.role) {
                let filled = pattern::translate(route.pattern, &path, object);
                assert!(!filled.contains([':', '*']), "{name} cannot fill {object}");
            }
            let reveals = matches!(effects.action, Action::Read | Action::Export);
            assert!(!reveals || !effects.secret.is_empty(), "{name} needs `.secret(..)`");
        }
    }
}
