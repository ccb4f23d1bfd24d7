//! Roles, configurations, system objects, mounts and namespaces.

use std::sync::Arc;

use conclave_core::testing::client_token;
use conclave_mount::testing::Inline;

use super::*;
use crate::cheap_hashes;

fn bench() -> Bench {
    let bench = Bench::new()
        .with_engine(Arc::new(conclave_auth::AppRole::new()))
        .with_engine(Arc::new(cheap_hashes::userpass(Arc::new(Inline))))
        .with_engine(Arc::new(conclave_jwt::jwt()))
        .with_engine(Arc::new(conclave_kubernetes::auth()))
        .with_engine(Arc::new(conclave_pki::engine()))
        .with_engine(Arc::new(conclave_ssh::engine()))
        .with_engine(Arc::new(conclave_totp::engine()));
    for path in [
        "auth/approle",
        "auth/userpass",
        "auth/jwt",
        "auth/kubernetes",
        "mounts/pki",
        "mounts/ssh",
        "mounts/totp",
    ] {
        post(&bench, &format!("sys/{path}"), json!({"type": path.rsplit('/').next()}));
    }
    bench
}

/// Objects whose settings depend on `n`.
fn objects(n: u64) -> Vec<(&'static str, Value)> {
    let (ttl, name) = (n * 600, format!("n{n}"));
    let password = format!("length = 2{n}\nrule \"charset\" {{ charset = \"abcdefgh\" }}");
    vec![
        ("auth/approle/role/ci", json!({"token_ttl": ttl, "role_id": "ci"})),
        ("auth/userpass/users/ada", json!({"token_ttl": ttl, "password": name})),
        (
            "auth/jwt/role/ci",
            json!({"role_type": "jwt", "user_claim": "sub", "bound_subject": "s", "token_ttl": ttl}),
        ),
        (
            "auth/kubernetes/role/ci",
            json!({"bound_service_account_names": "a", "bound_service_account_namespaces": "b", "token_ttl": ttl}),
        ),
        ("auth/token/roles/ci", json!({"token_period": ttl})),
        ("pki/roles/web", json!({"ttl": ttl})),
        ("pki/config/urls", json!({"ocsp_servers": format!("https://{name}.example.com")})),
        ("ssh/roles/ops", json!({"key_type": "ca", "allow_user_certificates": true, "ttl": ttl})),
        ("totp/keys/vpn", json!({"key": "JBSWY3DPEHPK3PXPJBSWY3DPEHPK3PXP", "issuer": name})),
        ("secret/config", json!({"max_versions": n})),
        (
            "sys/policies/acl/a/b",
            json!({"policy": format!("path {name:?} {{ capabilities = [\"read\"] }}")}),
        ),
        ("sys/policies/password/db", json!({"policy": password})),
        ("identity/entity/name/ada", json!({"metadata": {"n": name}})),
        ("identity/group/name/ops", json!({"metadata": {"n": name}})),
        ("identity/oidc/scope/team", json!({"description": name})),
        ("identity/oidc/role/ci", json!({"key": "default", "ttl": ttl})),
        ("sys/mounts/ssh/tune", json!({"description": name, "default_lease_ttl": ttl})),
    ]
}

fn settings(bench: &Bench, path: &str) -> Value {
    let mut read = bench.read(path).unwrap();
    let counters = ["version", "modify_index", "modified", "last_update_time"];
    read.as_object_mut().unwrap().retain(|name, _| !counters.contains(&name.as_str()));
    read
}

#[test]
fn new_and_changed_objects_are_restored_as_they_were() {
    for existed in [false, true] {
        let east = bench();
        let write =
            |n| objects(n).into_iter().for_each(|(path, body)| drop(post(&east, path, body)));
        let secret_id = |bench| post(bench, "auth/approle/role/ci/secret-id", json!({}));
        let earlier = existed.then(|| {
            write(1);
            secret_id(&east)
        });
        let west = east.fork();
        write(2);
        let (report, offered) = (west.repair_from(&east), paths(&west));
        for (path, _) in objects(2) {
            assert!(offered.contains(&path.to_owned()), "{path}: {}", report["findings"]);
            west.read(&route("show", path)).unwrap();
            if existed {
                assert_invalid(restore(&west, path));
            }
            follow(&west, path);
            assert_eq!(settings(&west, path), settings(&east, path), "{path}");
        }
        let id = earlier.unwrap_or_else(|| secret_id(&west));
        post(&west, "auth/approle/login", json!({"role_id": "ci", "secret_id": id["secret_id"]}));
        post(&west, "auth/userpass/login/ada", json!({"password": "n2"}));
    }
}

#[test]
fn a_new_connection_returns_with_its_role() {
    let east = Bench::new().with_engine(Arc::new(conclave_database::engine()));
    post(&east, "sys/mounts/db", json!({"type": "database"}));
    let connect = |path, roles| {
        let body = json!({"plugin_name": "postgresql-database-plugin", "allowed_roles": roles,
            "connection_url": "postgres://{{username}}:{{password}}@db.invalid/app",
            "username": "admin", "password": "secret", "verify_connection": false});
        post(&east, path, body)
    };
    let west = east.fork();
    connect("db/config/new", "web");
    post(&east, "db/roles/web", json!({"db_name": "new", "creation_statements": "SELECT 1"}));
    west.repair_from(&east);
    for path in ["db/config/new", "db/roles/web"] {
        assert_eq!(west.read(&route("show", path)).unwrap(), east.read(path).unwrap());
        restore(&west, path).unwrap();
        assert_eq!(settings(&west, path), settings(&east, path));
    }
}

#[test]
fn a_person_returns_with_alias_and_membership() {
    let east = bench();
    post(&east, "identity/group/name/ops", json!({}));
    let west = east.fork();
    let id = east.create("identity/entity", &json!({"name": "Ada"}));
    let alias = json!({"name": "ada", "canonical_id": id, "mount_accessor": east.auth_accessor("userpass")});
    let alias = east.create("identity/entity-alias", &alias);
    post(&east, "identity/group/name/ops", json!({"member_entity_ids": [id]}));
    west.repair_from(&east);
    for path in ["entity/name/ada", &format!("entity-alias/id/{alias}"), "group/name/ops"] {
        post(&west, &route("restore", &format!("identity/{path}")), json!({"overwrite": true}));
    }
    let [ours, theirs] = [&west, &east].map(|it| it.read("identity/entity/name/ada").unwrap());
    assert_eq!([&ours["id"], &ours["group_ids"]], [&theirs["id"], &theirs["group_ids"]]);
    assert_eq!(ours["aliases"][0]["name"], "ada");
}

#[test]
fn mounts_and_namespaces_of_the_old_half_return_whole() {
    let east = bench();
    let west = east.fork();
    let mount = |bench, namespace: &str, path: &str| {
        post(bench, &format!("{namespace}sys/mounts/{path}"), json!({"type": "kv"}));
    };
    for path in ["sys/namespaces/team", "team/sys/namespaces/inner", "sys/namespaces/unwanted"] {
        post(&east, path, json!({}));
    }
    let mounts =
        [("", "shop"), ("team/", "kv"), ("team/inner/", "kv"), ("", "junk"), ("unwanted/", "kv")];
    mounts.iter().for_each(|(namespace, path)| mount(&east, namespace, path));
    let write = |name| {
        for (namespace, path) in mounts {
            post(&east, &format!("{namespace}{path}/{name}"), json!({"v": 1}));
        }
    };
    for namespace in ["", "team/"] {
        post(&east, &format!("{namespace}sys/auth/staff"), json!({"type": "userpass"}));
        post(&east, &format!("{namespace}auth/staff/users/ada"), json!({"password": "p"}));
    }
    mount(&east, "", "empty");
    mount(&west, "", "shop");
    post(&east, "secret/data/a", json!({"data": {"v": 1}}));
    west.delete("sys/mounts/secret").unwrap();
    west.maintain(3);
    write("a");
    west.repair_from(&east.freeze());
    for path in ["junk", "unwanted"] {
        post(&west, &route("purge", path), json!({}));
    }
    west.maintain(8);
    write("b");
    let findings = west.repair_from(&east)["findings"].to_string();
    assert!(!findings.contains("shards") && !findings.contains("restore junk"), "{findings}");
    west.maintain(8);
    assert_eq!(paths(&west), ["auth/staff", "empty", "shop", "team"]);
    west.read("team/kv/a").unwrap_err();
    assert_eq!(west.read(&route("show", "shop")).unwrap()["type"], "kv");
    assert_invalid(restore(&west, "shop"));
    post(&west, &route("restore", "shop"), json!({"to": "shop-east"}));
    for path in ["auth/staff", "empty", "team"] {
        restore(&west, path).unwrap();
    }
    post(&west, "team/sys/lost-writes/restore/inner", json!({}));
    west.wait_ms(10);
    west.maintain(8);
    for path in ["shop-east/", "team/kv/", "team/inner/kv/"] {
        assert_eq!(west.keys(path), ["a", "b"]);
    }
    for namespace in ["", "team/"] {
        let login =
            west.post(&format!("{namespace}auth/staff/login/ada"), &json!({"password": "p"}));
        let token = client_token(&parsed(login.unwrap().auth));
        west.get_as(&token, &format!("{namespace}auth/token/lookup-self")).unwrap();
    }
}

#[test]
fn a_mount_of_both_halves_names_the_conflict_and_its_passwords() {
    let east = Bench::new().with_engine(Arc::new(conclave_database::engine()));
    let west = east.fork();
    for (half, password) in [(&east, "east"), (&west, "west")] {
        post(half, "sys/mounts/db", json!({"type": "database"}));
        let body = json!({"plugin_name": "postgresql-database-plugin", "username": "admin",
            "connection_url": "postgres://{{username}}:{{password}}@db.invalid/app",
            "password": password, "verify_connection": false});
        post(half, "db/config/c", body);
    }
    assert_eq!(finding(&west.repair_from(&east), "db/config/c")["severity"], "critical");
    follow(&west, "db");
    west.read("db-old/config/c").unwrap();
    assert!(!finding(&west.lost_writes(), "db").to_string().contains("lacks"));
}

#[test]
fn no_command_undoes_a_newer_change_and_a_first_login_is_no_warning() {
    let (east, user) = (bench(), "auth/userpass/users/ada");
    post(&east, user, json!({"password": "p", "token_policies": "a,b"}));
    post(&east, "secret/data/a", json!({"data": {"v": 1}}));
    let west = east.fork();
    post(&east, "auth/userpass/login/ada", json!({"password": "p"}));
    post(&east, user, json!({"password": "q"}));
    post(&west, user, json!({"token_policies": "a"}));
    east.delete("secret/metadata/a").unwrap();
    post(&west, "secret/data/a", json!({"data": {"v": 2}}));
    let report = west.repair_from(&east);
    let findings = report["findings"].as_array().unwrap().iter();
    let open = findings.filter(|it| it["severity"] != "info" && it["status"] != "repaired");
    let merge = format!(
        "CONCLAVE_NAMESPACE=root conclave operator region lost-writes restore -merge {user}"
    );
    let commands = Vec::from_iter(open.map(|it| it["command"].as_str().unwrap()));
    assert_eq!(
        commands,
        [merge.as_str(), "CONCLAVE_NAMESPACE=root conclave kv get secret/a"],
        "{report:#}"
    );
}
