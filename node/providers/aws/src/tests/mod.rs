//! Both routers against Moto, which checks signatures and policies.

mod ec2_login;
mod engine;
mod iam_login;
mod settings;
mod stubbed;

use std::sync::Arc;

use conclave_cloud::Cloud;
use conclave_cloud::aws::{Credentials, Service};
use conclave_mount::Router;
use conclave_mount::testing::Harness;
use conclave_network::{AddressRule, Outbound};
use conclave_provider::testing::{Reroute, assert_layouts, fields_of};
use conclave_testkit::Moto;
use serde_json::{Value, json};

use crate::iam::{AccessKey, Iam};
use crate::{auth, secrets};

/// Moto, and an administrator's access to it.
struct Aws {
    moto: Moto,
    cloud: Cloud,
    admin: Credentials,
    iam: Service,
}

impl Aws {
    fn iam(&self) -> Iam<'_> {
        Iam { service: &self.iam, credentials: &self.admin }
    }

    fn service(&self, name: &'static str) -> Service {
        Service::new(&self.cloud, name, "", &self.moto.endpoint)
    }

    /// Returns the XML response.
    async fn call(&self, service: &'static str, action: &str, input: &[(&str, &str)]) -> String {
        let service = self.service(service);
        let response =
            service.send(&self.admin, service.query_request(action, input).unwrap()).await;
        String::from_utf8(response.unwrap().body().to_vec()).unwrap()
    }

    async fn create_user(&self, name: &str) -> Credentials {
        let user = ("UserName", name);
        self.call("iam", "CreateUser", &[user]).await;
        self.call("iam", "PutUserPolicy", &[user, ("PolicyName", "all"), ("PolicyDocument", ALL)])
            .await;
        let key: AccessKey = self.iam().get("CreateAccessKey", &[user]).await.unwrap();
        Credentials::new(key.access_key_id, key.secret_access_key, "")
    }

    async fn create_role(&self, path: &str, name: &str) -> String {
        let trust = json!({"Version": "2012-10-17", "Statement": [{
            "Effect": "Allow", "Action": "sts:AssumeRole",
            "Principal": {"AWS": format!("{ACCOUNT}:user/admin")},
        }]})
        .to_string();
        let role = ("RoleName", name);
        self.call(
            "iam",
            "CreateRole",
            &[role, ("Path", path), ("AssumeRolePolicyDocument", &trust)],
        )
        .await;
        self.call("iam", "PutRolePolicy", &[role, ("PolicyName", "all"), ("PolicyDocument", ALL)])
            .await;
        format!("{ACCOUNT}:role{path}{name}")
    }

    async fn mount(&self, router: Router, config: &str, key: &Credentials) -> Harness<Router> {
        let mut mount = mount(router, &self.moto.endpoint);
        let key = json!({"access_key": key.access_key, "secret_key": key.secret_key.as_str()});
        mount.write(config, &key).await.unwrap();
        mount
    }
}

fn mount(router: Router, server: &str) -> Harness<Router> {
    let mut mount = Harness::new(router);
    let network = Outbound::new(mount.services.ports.clone(), AddressRule::default());
    mount.services.network = Arc::new(Reroute { network, server: server.to_owned() });
    mount.lose_races = true;
    mount
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

/// The scenarios share one server, which takes seconds to start.
#[tokio::test]
#[ignore = "needs moto, openssl"]
async fn against_moto() {
    let directory = tempfile::tempdir().unwrap();
    let moto = Moto::start(directory.path());
    let services = mount(crate::engine(), &moto.endpoint).services;
    let cloud = Cloud::new(services.network, services.ports).with_environment([]);
    let admin = Credentials::new(&moto.access_key, &moto.secret_key, "");
    let aws = &Aws { iam: Service::new(&cloud, "iam", "", &moto.endpoint), moto, cloud, admin };
    Box::pin(engine::users_live_as_long_as_their_lease(aws)).await;
    Box::pin(engine::sessions_have_a_bounded_ttl(aws)).await;
    Box::pin(engine::root_rotation_survives_a_crash_at_every_commit(aws)).await;
    Box::pin(engine::static_roles_keep_two_keys(aws)).await;
    Box::pin(engine::a_static_role_can_assume_a_role(aws)).await;
    Box::pin(iam_login::roles_admit_only_their_principals(aws)).await;
    Box::pin(iam_login::only_a_plain_request_for_this_server_is_sent(aws)).await;
    Box::pin(ec2_login::instances_log_in(aws, directory.path())).await;
}

#[test]
fn fields_are_documented_and_layouts_are_pinned() {
    for router in [crate::auth(), crate::engine()] {
        assert_eq!(Harness::new(router).undocumented_fields(), [""; 0]);
    }
    assert_layouts(&[
        crate::access::Access::LAYOUT,
        auth::config::Config::LAYOUT,
        auth::config::IdentityConfig::LAYOUT,
        auth::config::StsRole::LAYOUT,
        auth::document::Certificate::LAYOUT,
        auth::role::Role::LAYOUT,
        auth::tidy::TidyConfig::LAYOUT,
        secrets::config::Config::LAYOUT,
        secrets::config::LeaseConfig::LAYOUT,
        secrets::roles::Role::LAYOUT,
        secrets::static_roles::StaticRole::LAYOUT,
        &fields_of::<auth::document::Document>(b"\x0a\x011\x12\x012\x1a\x013\x22\x014\x2a\x015"),
        &fields_of::<auth::principal::Principal>(b"\x0a\x011\x12\x012\x18\x01"),
        &fields_of::<auth::tidy::Progress>(b"\x0a\x011\x10\x02"),
        &json!(conclave_provider::decode::<auth::access_list::Entry>(ENTRY).unwrap()).to_string(),
    ]);
}

const ENTRY: &[u8] = b"\x0a\x011\x12\x012\x1a\x013\x20\x01\x28\x05\x30\x06";
const ACCOUNT: &str = "arn:aws:iam::123456789012";
const ALL: &str =
    r#"{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":"*","Resource":"*"}]}"#;
