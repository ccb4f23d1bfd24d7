//! Tests against a real OpenLDAP server.

mod connection;
mod login;
mod secrets;

use std::sync::Arc;

use conclave_mount::Router;
use conclave_mount::testing::Harness;
use conclave_network::{AddressRule, Outbound};
use conclave_provider::Secret;
use conclave_provider::testing::{assert_layouts, fields_of};
use conclave_testkit::Slapd;
use prost::Message;
use tempfile::TempDir;

use crate::auth::mappings::{Group, User};
use crate::connection::{Connection, Verbatim};
use crate::secrets::account::{Account, CheckOut};

type Mount = Harness<Router>;

async fn start(engine: Router) -> (TempDir, Slapd, Mount) {
    let directory = tempfile::tempdir().unwrap();
    let slapd = Slapd::start(directory.path());
    let mount = mount(engine, &slapd).await;
    (directory, slapd, mount)
}

async fn mount(engine: Router, slapd: &Slapd) -> Mount {
    let (mut mount, rule) = (Harness::new(engine), AddressRule::parse(["127.0.0.1"]).unwrap());
    mount.services.network = Arc::new(Outbound::new(mount.services.ports.clone(), rule));
    mount.lose_races = true;
    mount.write("config", &slapd.config()).await.unwrap();
    mount
}

#[test]
fn every_field_is_documented() {
    for engine in [crate::auth(), crate::engine()] {
        assert_eq!(Harness::new(engine).undocumented_fields(), [""; 0]);
    }
}

#[test]
fn golden_layout() {
    let account = Account {
        owner: "1".into(),
        username: "2".into(),
        dn: "3".into(),
        password: Secret("4".into()),
        last_password: Secret("5".into()),
        next_password: Some(Secret("6".into())),
        changed_ms: 7,
        period_ms: 8,
        refusals: 9,
        is_importing: true,
        next_job: Some("11".into()),
        check_out: Some(CheckOut::default()),
    };
    let strings = b"\x0a\x011\x12\x012\x1a\x013\x22\x014\x2a\x015";
    assert_layouts(&[
        Connection::LAYOUT,
        crate::auth::config::Config::LAYOUT,
        crate::secrets::config::Config::LAYOUT,
        crate::secrets::config::LoginSettings::LAYOUT,
        crate::secrets::dynamic::Role::LAYOUT,
        crate::secrets::library::Set::LAYOUT,
        crate::secrets::static_roles::StaticRole::LAYOUT,
        &fields_of::<Group>(strings),
        &fields_of::<User>(strings),
        &fields_of::<CheckOut>(strings),
        &format!("Account {}", hex::encode(account.encode_to_vec())),
        &format!("Verbatim {}", hex::encode(Verbatim("1".into()).encode_to_vec())),
    ]);
}
