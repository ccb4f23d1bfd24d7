//! Access through a login or a new token. Each test takes the way that the review lists.

use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use conclave_core::ClientRequest;
use conclave_core::testing::{Bench, LoginBench, client_token, entity_id, parsed};
use conclave_kernel::Operation;
use conclave_kernel::testing::finish;
use conclave_mount::Client;
use serde_json::{Value, json};

use super::{
    bench, column, holder, log_in, mount_ca, readers, review, role, rule, subject, token_row, user,
    ways,
};

fn approle_login(bench: &Bench, token: &str, options: &Value) -> Value {
    let mut login = bench.read("auth/approle/role/web/role-id").unwrap();
    let issued = bench.post_as(token, "auth/approle/role/web/secret-id", options).unwrap();
    login["secret_id"] = parsed(issued.data)["secret_id"].take();
    parsed(bench.post("auth/approle/login", &login).unwrap().auth)
}

fn join_readers(bench: &Bench, auth: &Value) {
    let group =
        json!({"name": "staff", "policies": "reader", "member_entity_ids": [entity_id(auth)]});
    bench.create("identity/group", &group);
}

#[test]
fn a_user_has_the_access_of_its_entity() {
    let (bench, path) = (bench(), "auth/userpass/users/ada");
    let (ada, reset) = (user(&bench, "ada", ""), format!("{path}/password"));
    let desk = holder(&bench, &rule(&reset, "update"));
    assert_eq!(ways(&bench, &desk), "");
    join_readers(&bench, &ada);
    assert_eq!(ways(&bench, &desk), format!("assume_role {reset}"));
    bench.post_as(&client_token(&desk), &reset, &json!({"password": "new"})).unwrap();
    assert!(bench.can_read(&log_in(&bench, "ada", "new"), "app"));

    let row = subject(&readers(&bench, "secret/app"), path);
    assert_eq!(row["grants"][0]["sources"][0]["via"], json!(["staff"]));
    let reverse = review(&bench, "what-can", &json!({"role": path}));
    assert!(column(&reverse["grants"], "path").contains(&"secret/data/app"));
    let reverse = review(&bench, "what-can", &json!({"accessor": desk["accessor"]}));
    assert_eq!(column(&reverse["escalations"], "path"), [reset]);
    let draft = review(&bench, "dry-run", &json!({"name": "reader", "policy": rule("x", "read")}));
    assert_eq!(subject(&draft, path)["changes"][0]["loses"], json!(["read"]));

    bench.write("identity/entity", &json!({"id": entity_id(&ada), "disabled": true})).unwrap();
    assert_eq!(ways(&bench, &desk), "");
}

#[test]
fn an_approle_has_the_access_of_its_entity_with_any_login_metadata() {
    let bench = bench();
    role(&bench, "web", "");
    let deploy = holder(&bench, &rule("auth/approle/role/web/secret-id", "update"));
    let login = |team: &str| {
        let options = json!({"metadata": json!({"team": team}).to_string()});
        approle_login(&bench, &client_token(&deploy), &options)
    };
    let selector =
        format!("identity.entity.aliases.{}.metadata.team", bench.auth_accessor("approle"));
    bench.write_policy("reader", &rule(&format!("secret/data/{{{{{selector}}}}}"), "read"));
    join_readers(&bench, &login("other"));
    assert_eq!(ways(&bench, &deploy), "assume_role auth/approle/role/web/secret-id");
    assert!(bench.can_read(&login("app"), "app"));
}

#[test]
fn a_role_id_is_a_credential_if_no_secret_id_is_needed() {
    let (bench, path) = (bench(), "auth/approle/role/web/role-id");
    role(&bench, "web", "reader");
    let auth = holder(&bench, &rule("auth/approle/role/+/role-id", "read"));
    assert_eq!(ways(&bench, &auth), "");
    let open = json!({"bind_secret_id": false, "secret_id_bound_cidrs": "10.0.0.0/8"});
    bench.write("auth/approle/role/web", &open).unwrap();
    assert_eq!(ways(&bench, &auth), format!("assume_role {path}"));
    let id = parsed(bench.get_as(&client_token(&auth), path).unwrap().data);
    let mut login = bench.request_as(None, Operation::Write, "auth/approle/login", &id);
    login.client = Some([10, 0, 0, 1].into());
    assert!(bench.can_read(&parsed(bench.send(&login).unwrap().auth), "app"));
}

#[test]
fn writing_a_policy_that_a_token_role_allows_is_an_escalation() {
    let (bench, create) = (bench(), "auth/token/create/team");
    for (role, writable, name) in [
        (json!({"allowed_policies_glob": "team-*"}), "team-*", "team-a"),
        (json!({"allowed_policies_glob": "team-*"}), "te*", "team-a"),
        (json!({"allowed_policies_glob": "*-ro"}), "team-*", "team-a-ro"),
        (json!({"allowed_policies_glob": "team-*"}), "team-a", "team-a"),
        (json!({"allowed_policies": "team-a"}), "team-*", "team-a"),
        (json!({"disallowed_policies": "reader,held"}), "team-*", "team-a"),
        (json!({"allowed_policies_glob": "other-*"}), "team-*", ""),
        (json!({"allowed_policies_glob": "t*", "disallowed_policies_glob": "team*"}), "team-*", ""),
    ] {
        bench.delete("auth/token/roles/team").unwrap();
        bench.write("auth/token/roles/team", &role).unwrap();
        let write = rule(&format!("sys/policies/acl/{writable}"), "create update");
        assert_eq!(ways(&bench, &holder(&bench, &write)), "");
        let auth = holder(&bench, &(write + &rule(create, "update")));
        let row = token_row(&readers(&bench, "secret/app"), &auth);
        assert_eq!(row.is_null(), name.is_empty(), "{role} {writable}");
        if !name.is_empty() {
            assert_eq!(column(&row["escalations"], "role"), ["auth/token/roles/team"]);
            let (token, path) = (client_token(&auth), format!("sys/policies/acl/{name}"));
            bench.post_as(&token, &path, &json!({"policy": rule("secret/*", "read")})).unwrap();
            let created = bench.post_as(&token, create, &json!({"policies": name})).unwrap();
            assert!(bench.can_read(&parsed(created.auth), "app"));
            bench.delete(&path).unwrap();
        }
    }
}

#[test]
fn writing_the_policy_or_entity_of_a_usable_role_is_an_escalation() {
    for method in ["write_policy", "write_entity"] {
        let bench = bench();
        role(&bench, "web", "web");
        let id = entity_id(&approle_login(&bench, &bench.root_token, &json!({})));
        let (path, body) = match method {
            "write_policy" => {
                ("sys/policy/web".into(), json!({"policy": rule("secret/*", "read")}))
            }
            _ => (format!("identity/entity/id/{id}"), json!({"policies": "reader"})),
        };
        let text = rule(&path, "create update") + &rule("auth/approle/role/+/secret-id", "update");
        let auth = holder(&bench, &text);
        assert_eq!(ways(&bench, &auth), format!("{method} {path}"));
        bench.post_as(&client_token(&auth), &path, &body).unwrap();
        assert!(bench.can_read(&approle_login(&bench, &client_token(&auth), &json!({})), "app"));
    }
}

/// A cluster in which the role `web` of `namespace` trusts the root namespace's CA at `pki`.
fn certificate_bench(namespace: &str, policies: &str) -> LoginBench {
    let bench = Bench::new().with_engine(Arc::new(conclave_pki::engine()));
    let bench = LoginBench::on(bench.with_engine(Arc::new(conclave_cert::auth())));
    bench.reader_policy("reader", "app");
    bench.write("sys/namespaces/team", &json!({})).unwrap();
    let role = json!({"certificate": mount_ca(&bench, "", "pki"), "token_policies": policies});
    bench.write(&format!("{namespace}sys/auth/cert"), &json!({"type": "cert"})).unwrap();
    bench.write(&format!("{namespace}auth/cert/certs/web"), &role).unwrap();
    bench
}

fn certificate_login(bench: &Bench, auth: &Value, issue: &str, namespace: &str) -> Option<Value> {
    let body = json!({"common_name": "ada", "format": "der"});
    let issued = parsed(bench.post_as(&client_token(auth), issue, &body).unwrap().data);
    let der = |field: &str| BASE64_STANDARD.decode(issued[field].as_str().unwrap()).unwrap();
    let client =
        Client { certificates: vec![der("certificate"), der("issuing_ca")], ..Client::default() };
    let login = bench.request_as(
        None,
        Operation::Write,
        &format!("{namespace}auth/cert/login"),
        &json!({}),
    );
    let reply = finish(bench.core.serve(&ClientRequest::new(login, client), None));
    reply.ok().map(|reply| parsed(reply.response.auth))
}

#[test]
fn issuing_a_trusted_certificate_is_an_escalation() {
    let bench = certificate_bench("", "reader");
    // It has the name of the trusted CA, but another key.
    mount_ca(&bench, "", "other");
    mount_ca(&bench, "pki", "below");
    for path in ["pki/issue/web", "pki/issuer/main/issue/web", "below/issue/web", "other/issue/web"]
    {
        let auth = holder(&bench, &rule(path, "update"));
        let (listed, login) = (ways(&bench, &auth), certificate_login(&bench, &auth, path, ""));
        if path.starts_with("other") {
            assert!(listed.is_empty() && login.is_none());
        } else {
            assert_eq!(listed, format!("issue_certificate {path}"));
            assert!(bench.can_read(&login.unwrap(), "app"));
        }
    }
    let response = bench.post("sys/access/who-can", &json!({"path": "secret/app"})).unwrap();
    assert!(response.warnings.iter().any(|it| it.contains("certificate role")));
}

#[test]
fn a_certificate_leads_to_the_entity_of_its_name() {
    let bench = certificate_bench("", "");
    let auth = holder(&bench, &rule("pki/issue/web", "update"));
    let login = || certificate_login(&bench, &auth, "pki/issue/web", "").unwrap();
    let ada = login();
    assert_eq!(ways(&bench, &auth), "");
    join_readers(&bench, &ada);
    assert_eq!(ways(&bench, &auth), "issue_certificate pki/issue/web");
    assert!(bench.can_read(&login(), "app"));
}

#[test]
fn a_certificate_leads_into_a_child_namespace() {
    let bench = certificate_bench("team/", "mounts");
    bench.write("team/sys/policy/mounts", &json!({"policy": rule("sys/mounts", "read")})).unwrap();
    let auth = holder(&bench, &rule("pki/issue/web", "update"));
    let row = token_row(&readers(&bench, "team/sys/mounts"), &auth);
    assert_eq!(column(&row["escalations"], "role"), ["team/auth/cert/certs/web"]);
    let login = certificate_login(&bench, &auth, "pki/issue/web", "team/").unwrap();
    bench.get_as(&client_token(&login), "team/sys/mounts").unwrap();
}

#[test]
fn the_rights_of_several_credentials_are_combined() {
    let bench = bench();
    for name in ["first", "writer", "spare"] {
        bench
            .write(&format!("auth/token/roles/{name}"), &json!({"allowed_policies": name}))
            .unwrap();
    }
    let uses = |role: &str| rule(&format!("auth/token/create/{role}"), "update");
    let create = |auth: &Value, role: &str| {
        let path = format!("auth/token/create/{role}");
        parsed(bench.post_as(&client_token(auth), &path, &json!({})).unwrap().auth)
    };
    bench.write_policy("first", &uses("writer"));
    for policy in ["unrelated", "held", "spare"] {
        let (auth, path) =
            (holder(&bench, &(uses("first") + &uses("spare"))), format!("sys/policy/{policy}"));
        bench.write_policy("writer", &rule(&path, "create update"));
        let (listed, spare) = (ways(&bench, &auth), create(&auth, "spare"));
        let writer = client_token(&create(&create(&auth, "first"), "writer"));
        bench.post_as(&writer, &path, &json!({"policy": rule("secret/*", "read")})).unwrap();
        let helps = policy != "unrelated";
        assert_eq!(bench.can_read(&auth, "app") || bench.can_read(&spare, "app"), helps);
        assert_eq!(listed, if helps { "assume_role auth/token/create/first" } else { "" });
    }
}
