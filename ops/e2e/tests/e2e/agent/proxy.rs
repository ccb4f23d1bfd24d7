//! The API proxy, its cache and its listeners.

use conclave_e2e::Api;

use super::*;

const HEADER: &str = "-HX-Vault-Request: true";
const BROWSER: &str = "-HOrigin: https://example.test";

#[test]
#[ignore = "needs curl, postgres, vault"]
fn the_proxy_adds_its_token_and_caches_leases_until_they_are_revoked() {
    let mut cluster = cluster(3);
    let _postgres = rotation::database(&cluster, 3600);
    let leader = cluster.leader();
    cluster.nodes.swap(0, leader);
    let config = AUTH.to_owned()
        + r#"api_proxy { use_auto_auth_token = true }
        cache {}
        listener "tcp" { address = "127.0.0.1:0" tls_disable = true }
        listener "unix" { address = "socket" }"#;
    let agent = Agent::new(&cluster, &built("conclave"), "proxy", &config).spawn();
    let proxy = Api::new(&format!("http://{}", agent.address()), "", None);
    for value in ["one", "two"] {
        proxy.post("secret/data/app", json!({"data": {"key": value}}));
        for program in [program("vault"), built("conclave")] {
            let mut get = cluster.command(program);
            get.env_remove("VAULT_TOKEN").env("VAULT_AGENT_ADDR", &proxy.address);
            assert_eq!(run(get.args(["kv", "get", "-field=key", "secret/app"])), value);
        }
    }
    assert_eq!(proxy.request("GET", "secret/data/denied", Value::Null).0, 403);
    assert_eq!(proxy.get("auth/token/lookup%2Dself")["data"]["id"], "");
    assert_eq!(proxy.post("auth/token/renew-self", json!({}))["auth"]["client_token"], "");

    let lease = |api: &Api| api.get("database/creds/app")["lease_id"].take();
    let [first, concurrent] = std::thread::scope(|scope| {
        [(); 2].map(|()| scope.spawn(|| lease(&proxy))).map(|thread| thread.join().unwrap())
    });
    assert_eq!(first, concurrent);
    assert_eq!(proxy.with_token("wrong").request("GET", "database/creds/app", Value::Null).0, 403);
    proxy.post("sys/leases/revoke", json!({"lease_id": first}));
    let second = lease(&proxy);
    assert_ne!(second, first);
    let clear = r#"-d{"type": "request_path", "value": "/v1/database"}"#;
    assert_eq!(agent.curl("socket", "/proxy/v1/cache-clear", &[HEADER, clear]).0, 200);
    assert_ne!(lease(&proxy), second);

    let credentials = json!({"role_id": "app", "secret_id": "canary-id"});
    let log_in = || proxy.post("auth/approle/login", credentials.clone())["auth"].take();
    let auth = log_in();
    let user = proxy.with_token(auth["client_token"].as_str().unwrap());
    assert_eq!((log_in(), lease(&user)), (auth.clone(), lease(&user)));
    assert_ne!(lease(&user), lease(&proxy));
    proxy.post("auth/token/revoke-accessor", json!({"accessor": auth["accessor"]}));
    assert_eq!(user.request("GET", "database/creds/app", Value::Null).0, 403);
    assert_ne!(log_in(), auth);

    let short = || proxy.post("auth/token/create", json!({"ttl": 2, "explicit_max_ttl": 2}));
    let expiring = short();
    wait_for("the entry to expire", || (short() != expiring).then_some(()));

    cluster.kill_leader();
    assert_eq!(proxy.get("secret/data/app")["data"]["data"]["key"], "two");
}

#[test]
#[ignore = "needs curl"]
fn listeners_check_the_peer_and_the_request_header() {
    let cluster = cluster(1);
    let user = cluster.directory().metadata().unwrap().uid();
    let config = format!(
        r#"{AUTH}
        api_proxy {{ use_auto_auth_token = "force" }}
        listener "unix" {{ address = "mine" allowed_users = [{user}] agent_api {{ enable_quit = true }} }}
        listener "unix" {{ address = "other" allowed_users = [{}] }}
        listener "unix" {{ address = "strict" require_request_header = true max_request_size = 4 }}
        listener "unix" {{ address = "metrics" role = "metrics_only" }}"#,
        user + 1
    );
    let mut agent = Agent::start(&cluster, &config);
    let lookup = "/v1/auth/token/lookup-self";
    for (socket, path, arguments, status) in [
        ("mine", lookup, &["-HX-Vault-Token: replaced"][..], 200),
        ("other", lookup, &[], 403),
        ("strict", lookup, &[], 412),
        ("strict", lookup, &[HEADER], 200),
        ("strict", lookup, &[HEADER, "-d12345"], 413),
        ("strict", "/agent/v1/quit", &[HEADER, "-XPOST"], 404),
        ("metrics", lookup, &[], 404),
        ("mine", "/agent/v1/quit", &[BROWSER, "-XPOST"], 412),
        ("mine", "/agent/v1/quit", &[HEADER], 405),
        ("mine", "/agent/v1/cache-clear", &[BROWSER, r#"-d{"type":"all"}"#], 412),
        ("mine", "/agent/v1/cache-clear", &[r#"-d{"type":"all"}"#], 200),
        ("mine", "/agent/v1/cache-clear", &[HEADER, "-d{"], 400),
    ] {
        assert_eq!(agent.curl(socket, path, arguments).0, status, "{socket} {path} {arguments:?}");
    }
    let metrics = agent.curl("metrics", "/agent/v1/metrics?format=prometheus", &[]).1;
    assert!(metrics.as_str().unwrap().contains("\nconclave_agent_proxy_requests_total 2\n"));
    assert_eq!([agent.mode("mine"), agent.mode("strict")], [0o666, 0o600]);
    assert_eq!(agent.curl("mine", "/agent/v1/quit", &["-XPOST"]).0, 200);
    assert_eq!(agent.exit_code(), 0);
    assert!(!agent.path("mine").exists());
}
