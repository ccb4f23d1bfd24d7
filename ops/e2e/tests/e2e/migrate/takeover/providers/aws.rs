//! The AWS engine and auth method with Moto.

use conclave_testkit::{Moto, program, run, wait_for};
use serde_json::{Value, json};

use super::{Scenario, configure, enable, renew, revoke, text};

pub(super) fn fill(scenario: &mut Scenario) {
    let moto = Moto::start(&scenario.directory);
    let access = json!({"access_key": moto.access_key, "secret_key": moto.secret_key,
        "iam_endpoint": moto.endpoint, "sts_endpoint": moto.endpoint, "sts_region": "us-east-1"});
    enable(scenario, "auth/providers-aws", "aws");
    configure(scenario, "auth/providers-aws/config/client", access.clone());
    iam_login(scenario, &moto);
    role_tags(scenario);
    enable(scenario, "providers-aws", "aws");
    configure(scenario, "providers-aws/config/root", access);
    users(scenario, moto);
}

fn iam_login(scenario: &mut Scenario, moto: &Moto) {
    let role = json!({"bound_iam_principal_arn": "arn:aws:iam::123456789012:user/admin",
        "token_policies": "app", "token_ttl": "1h"});
    configure(scenario, "auth/providers-aws/role/app", role);
    configure(
        scenario,
        "auth/providers-aws/config/identity",
        json!({"iam_metadata": "client_arn"}),
    );
    let mut client = scenario.command(program("vault"));
    client.args(["login", "-no-store", "-format=json", "-method=aws", "-path=providers-aws"]);
    client.args(["role=app", "region=us-east-1"]).env_remove("VAULT_TOKEN");
    client
        .env("AWS_ACCESS_KEY_ID", &moto.access_key)
        .env("AWS_SECRET_ACCESS_KEY", &moto.secret_key);
    let mut log_in = move || run(&mut client).parse::<Value>().unwrap()["auth"].take();
    let before = log_in();
    scenario.check_resumed(move |conclave| {
        let app = conclave.with_token(text(&before["client_token"]));
        assert_eq!(app.post("auth/token/renew-self", Value::Null)["auth"]["lease_duration"], 3600);
        assert_eq!(log_in()["entity_id"], before["entity_id"]);
    });
}

fn role_tags(scenario: &mut Scenario) {
    let role = json!({"auth_type": "ec2", "bound_ami_id": "ami-1", "role_tag": "Role"});
    configure(scenario, "auth/providers-aws/role/web", role);
    scenario.expect_finding("auth/providers-aws/role/web", "certificates");
    configure(
        scenario,
        "auth/providers-aws/config/tidy/roletag-denylist",
        json!({"safety_buffer": 60}),
    );
    // Only a tag without a slash can be sent in a path as it is.
    let [denied, allowed] = [(); 2].map(|()| {
        let tag = wait_for("a tag without a slash", || {
            let tag = scenario.vault.post("auth/providers-aws/role/web/tag", Value::Null);
            Some(text(&tag["data"]["tag_value"]).to_owned()).filter(|tag| !tag.contains('/'))
        });
        format!("auth/providers-aws/roletag-denylist/{}", tag.replace('+', "%2B"))
    });
    scenario.vault.post(&denied, Value::Null);
    scenario.check(move |conclave| {
        conclave.get(&denied);
        conclave.expect(404, "GET", &allowed, Value::Null);
        // This verifies the tag's HMAC.
        conclave.post(&allowed, Value::Null);
    });
}

fn users(scenario: &mut Scenario, moto: Moto) {
    let policy =
        r#"{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":"*","Resource":"*"}]}"#;
    configure(scenario, "providers-aws/config/lease", json!({"lease": "1h", "lease_max": "5h"}));
    configure(scenario, "providers-aws/roles/job", json!({"policy": policy}));
    let broken = json!({"credential_type": "iam_user", "iam_groups": "missing"});
    configure(scenario, "providers-aws/roles/broken", broken);
    moto.call("iam", "create_user", r#"{"UserName": "static"}"#);
    let role = json!({"username": "static", "rotation_period": "24h"});
    configure(scenario, "providers-aws/static-roles/app", role);
    let [key, user] = ["static-creds/app", "creds/job"]
        .map(|path| scenario.vault.get(&format!("providers-aws/{path}")));
    // This leaves a user behind, and an entry in the write-ahead log.
    scenario.vault.expect(400, "GET", "providers-aws/creds/broken", Value::Null);
    scenario.check_resumed(move |conclave| {
        let imported = conclave.get("providers-aws/static-creds/app")["data"].take();
        assert_eq!(imported["secret_key"], key["data"]["secret_key"]);
        assert_eq!(text(&imported["expiration"])[..19], text(&key["data"]["expiration"])[..19]);
        renew(conclave, &user, 7200);
        revoke(conclave, &user);
        let is_clean = || !moto.call("iam", "list_users", "{}").contains("vault-");
        wait_for("the deletion of Vault's users", || is_clean().then_some(()));
    });
}
