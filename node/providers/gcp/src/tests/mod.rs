//! Both routers against a loopback fake.

mod engine;
mod import;
mod login;

use std::sync::Arc;

use conclave_fakes::{Fake, Google};
use conclave_mount::Router;
use conclave_mount::testing::Harness;
use conclave_network::{AddressRule, Outbound};
use conclave_provider::testing::{Reroute, assert_layouts, fields_of};
use serde_json::json;

use crate::{auth, secrets};

async fn start(router: Router) -> (Fake<Google>, Harness<Router>) {
    let (google, mut mount) = (Google::start(), Harness::new(router));
    reroute(&mut mount, &google.url);
    mount.lose_races = true;
    let key = format!("\u{feff}{}\r\n", google.state().key_file(&google.url));
    mount.write("config", &json!({"credentials": key})).await.unwrap();
    assert_eq!(mount.undocumented_fields(), [""; 0]);
    (google, mount)
}

fn reroute(mount: &mut Harness<Router>, server: &str) {
    let network = Outbound::new(mount.services.ports.clone(), AddressRule::default());
    mount.services.network = Arc::new(Reroute { network, server: server.to_owned() });
}

#[test]
fn layouts_are_pinned() {
    assert_layouts(&[
        crate::access::Access::LAYOUT,
        auth::config::AuthConfig::LAYOUT,
        auth::role::Role::LAYOUT,
        secrets::EngineConfig::LAYOUT,
        secrets::accounts::Account::LAYOUT,
        secrets::impersonation::Impersonated::LAYOUT,
        &fields_of::<crate::keys::PublicKey>(b"\x0a\x011\x12\x012\x1a\x013"),
        &fields_of::<auth::role::Labels>(b"\x0a\x06\x0a\x011\x12\x012"),
        &fields_of::<secrets::bindings::Bindings>(b"\x0a\x08\x0a\x011\x12\x03\x0a\x012"),
    ]);
    let rollout = conclave_provider::decode(b"\x0a\x00\x12\x00\x12\x00");
    let secrets::rollout::Rollout { pending, retired } = rollout.unwrap();
    assert!(pending.is_some() && retired.len() == 2);
}
