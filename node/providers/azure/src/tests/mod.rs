//! Both routers against a loopback fake.

mod engine;
mod import;
mod login;
mod replication;

use std::sync::Arc;

use conclave_fakes::{Azure, Fake};
use conclave_mount::Router;
use conclave_mount::testing::Harness;
use conclave_network::{AddressRule, Outbound};
use conclave_provider::testing::{Reroute, assert_layouts, fields_of};
use serde_json::json;

use crate::{auth, secrets};

async fn start(router: Router) -> (Fake<Azure>, Harness<Router>) {
    let (azure, mut mount) = (Azure::start(), Harness::new(router));
    let network = Outbound::new(mount.services.ports.clone(), AddressRule::default());
    mount.services.network = Arc::new(Reroute { network, server: azure.url.clone() });
    mount.lose_races = true;
    let config = json!({"tenant_id": "tenant", "client_id": "root", "client_secret": "first-secret",
        "subscription_id": "sub", "resource": "https://management.azure.com"});
    mount.write("config", &config).await.unwrap();
    assert_eq!(mount.undocumented_fields(), [""; 0]);
    (azure, mount)
}

#[test]
fn layouts_are_pinned() {
    assert_layouts(&[
        crate::access::Access::LAYOUT,
        auth::settings::AuthConfig::LAYOUT,
        auth::settings::Role::LAYOUT,
        secrets::EngineConfig::LAYOUT,
        secrets::roles::Role::LAYOUT,
        &fields_of::<secrets::roles::AzureRoles>(b"\x0a\x09\x0a\x011\x12\x012\x1a\x013"),
        &fields_of::<secrets::roles::Groups>(b"\x0a\x06\x0a\x011\x12\x012"),
        &fields_of::<secrets::grant::Grant>(
            b"\x0a\x011\x12\x012\x1a\x05\x0a\x011\x10\x01\x22\x08\x0a\x011\x12\x012\x18\x01\x28\x01\x30\x01\x42\x018",
        ),
    ]);
}
