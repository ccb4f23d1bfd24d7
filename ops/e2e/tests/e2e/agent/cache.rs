//! The persistent cache, and the cache of static secrets.

use conclave_e2e::Api;

use super::*;

const PROXY: &str = r#"
api_proxy { use_auto_auth_token = true }
listener "tcp" { address = "127.0.0.1:0" tls_disable = true }
"#;

fn client(agent: &Agent) -> Api {
    Api::new(&format!("http://{}", agent.address()), "", None)
}

#[test]
#[ignore = "needs postgres"]
fn the_token_and_its_leases_survive_a_restart_in_an_encrypted_file() {
    let cluster = cluster(1);
    let _postgres = rotation::database(&cluster, 3600);
    let [account, file] =
        ["account", "conclave-agent-cache"].map(|it| cluster.directory().join(it));
    fs::write(&account, "canary-jwt").unwrap();
    let contents =
        "{{ with secret `database/creds/app` }}{{ .LeaseID }} {{ .Data.password }}{{ end }}";
    let start = |settings: &str| {
        let persist =
            format!(r#"path = ".." service_account_token_file = "../account" {settings}"#);
        let cache = format!("cache {{ persist \"kubernetes\" {{ {persist} }} }}\n");
        Agent::start(&cluster, &[AUTH, PROXY, &cache, &template("out", contents, "")].concat())
    };
    let secrets = |settings: &str| {
        let agent = start(settings);
        let proxied = client(&agent).get("database/creds/app")["data"]["password"].take();
        [agent.next("token", ""), agent.next("out", ""), proxied.as_str().unwrap().to_owned()]
    };
    let keep = "keep_after_import = true";
    let first = secrets(keep);
    let stored = String::from_utf8_lossy(&fs::read(&file).unwrap()).into_owned();
    let mut words = first.iter().flat_map(|it| it.split(' ')).chain(["canary", "database"]);
    assert!(words.all(|word| !stored.contains(word)));
    assert_eq!(secrets(keep), first);

    let lease = first[1].split(' ').next().unwrap();
    cluster.api().post("sys/leases/revoke", json!({"lease_id": lease, "sync": true}));
    let second = secrets(keep);
    assert_eq!([0, 1, 2].map(|index| second[index] == first[index]), [true, false, true]);

    cluster.api().post("auth/token/revoke", json!({"token": first[0]}));
    let third = secrets(keep);
    assert!(third.iter().all(|secret| !second.contains(secret)));

    fs::write(&account, "another-jwt").unwrap();
    assert_eq!(start("exit_on_err = true").exit_code(), 1);
    let fourth = secrets("");
    assert_ne!(fourth[0], third[0]);
    assert_eq!(secrets(""), fourth);
    assert!(!file.exists(), "the file is deleted after its import");
}

#[test]
#[ignore = "needs postgres"]
fn a_proxy_that_starts_during_an_outage_keeps_its_leases() {
    let cluster = cluster(1);
    let _postgres = rotation::database(&cluster, 3600);
    fs::write(cluster.directory().join("account"), "jwt").unwrap();
    let cache = r#"cache { persist "kubernetes" {
        path = ".." service_account_token_file = "../account"
    } }
    "#;
    let config = [AUTH, PROXY, cache].concat();
    let earlier = Agent::start(&cluster, &config);
    let token = earlier.next("token", "");
    let read = |agent: &Agent| {
        let client = client(agent).with_token(&token);
        let (status, mut response) = client.request("GET", "database/creds/app", Value::Null);
        (status == 200).then(|| response["data"]["password"].take())
    };
    let first = read(&earlier).unwrap();
    drop(earlier);
    cluster.api().post("sys/seal", json!({}));
    let agent = Agent::start(&cluster, &config);
    assert_eq!(read(&agent), None);
    cluster.nodes[0].unseal(&cluster.unseal_keys());
    assert_eq!(wait_for("the credential", || read(&agent)), first);
}

#[test]
fn a_revoked_lease_that_cannot_be_renewed_is_not_restored() {
    let cluster = cluster(1);
    let api = cluster.api();
    api.post("sys/mounts/pki", json!({"type": "pki"}));
    api.post("pki/root/generate/internal", json!({"common_name": "root", "key_type": "ec"}));
    let role =
        json!({"allow_any_name": true, "key_type": "ec", "generate_lease": true, "ttl": "1h"});
    api.post("pki/roles/web", role);
    fs::write(cluster.directory().join("account"), "jwt").unwrap();
    let cache = r#"cache { persist "kubernetes" {
        path = ".." service_account_token_file = "../account" keep_after_import = true
    } }
    "#;
    let contents = "{{ (secret `pki/issue/web` `common_name=web`).LeaseID }}";
    let config = [AUTH, cache, &template("out", contents, "")].concat();
    let lease = || Agent::start(&cluster, &config).next("out", "");
    let first = lease();
    assert_eq!(lease(), first);
    api.post("sys/leases/revoke", json!({"lease_id": first, "sync": true}));
    assert_ne!(lease(), first);
}

#[test]
fn static_secrets_are_cached_until_they_change() {
    let mut cluster = cluster(1);
    let api = cluster.api();
    let config = [AUTH, PROXY, "cache { cache_static_secrets = true }"].concat();
    api.post("sys/namespaces/team", json!({}));
    api.post("team/sys/mounts/old", json!({"type": "kv"}));
    api.post("team/old/a", json!({"key": "0"}));
    for name in ["a", "denied"] {
        put(&cluster, name, json!({"key": "0"}));
    }
    let agent = Agent::new(&cluster, &built("conclave"), "proxy", &config).spawn();
    let proxy = client(&agent);
    let read = |client: &Api, path: &str| {
        let reply = client.send_raw("GET", path, &[], b"").unwrap();
        let data = reply.json()["data"].take();
        let value =
            data.get("data").unwrap_or(&data)["key"].as_str().unwrap_or_default().to_owned();
        format!("{} {value}", reply.header("x-cache").unwrap_or_default())
    };
    let expect = |path: &str, expected: &str| {
        wait_for(expected, || (read(&proxy, path) == expected).then_some(()));
    };
    expect("team/old/a", "HIT 0");
    api.post("team/old/a", json!({"key": "1"}));
    expect("team/old/a", "HIT 1");
    api.ok("DELETE", "team/sys/mounts/old", Value::Null);
    expect("team/old/a", "MISS ");

    expect("secret/data/a", "HIT 0");
    put(&cluster, "a", json!({"key": "1"}));
    expect("secret/data/a", "HIT 1");
    proxy.post("secret/data/a", json!({"data": {"key": "2"}}));
    assert_eq!(read(&proxy, "secret/data/a"), "MISS 2");

    let token = api.post("auth/token/create", json!({"policies": ["root"]}))["auth"].take();
    let user = proxy.with_token(token["client_token"].as_str().unwrap());
    assert_eq!(read(&proxy.with_token("wrong"), "secret/data/a"), "MISS ");
    // The proxy's own token would see no events of this secret.
    assert_eq!([(); 2].map(|()| read(&user, "secret/data/denied")), ["MISS 0", "MISS 0"]);
    wait_for("a hit", || (read(&user, "secret/data/a") == "HIT 2").then_some(()));
    user.post("auth/token/revoke-self", json!({}));
    assert_eq!(read(&user, "secret/data/a"), "MISS ");

    let create = |body| {
        let auth = api.post("auth/token/create", body)["auth"].take();
        proxy.with_token(auth["client_token"].as_str().unwrap())
    };
    let limited = create(json!({"num_uses": 2}));
    assert_eq!([(); 3].map(|()| read(&limited, "secret/data/a")), ["MISS 2", "MISS 2", "MISS "]);
    let revoked = create(json!({}));
    wait_for("a hit", || (read(&revoked, "secret/data/a") == "HIT 2").then_some(()));
    api.post("auth/token/revoke", json!({"token": revoked.token()}));
    wait_for("a refusal", || (read(&revoked, "secret/data/a") == "MISS ").then_some(()));

    expect("secret/data/a", "HIT 2");
    cluster.stop().unwrap();
    assert_eq!(read(&proxy, "secret/data/a"), "HIT 2");
}
