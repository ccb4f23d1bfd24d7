//! A tenant whose services repeat credentials, send oversized documents or stall.

use std::io::{self, Read as _};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use conclave_e2e::{Api, Cluster};
use conclave_fakes::Fake;
use serde_json::{Value, json};

const TOKEN: &str = "Jq81LmZx04TtPw7vKd3Rn5YcB2hs9GfA";

#[test]
fn a_tenants_services_cannot_hurt_the_node_or_reveal_its_credentials() {
    let cluster = Cluster::start(1);
    let api = cluster.api();
    api.post("sys/namespaces/a", json!({}));
    for kind in ["aws", "kubernetes"] {
        api.post(&format!("a/sys/mounts/{kind}"), json!({"type": kind}));
    }
    for kind in ["cert", "jwt"] {
        api.post(&format!("a/sys/auth/{kind}"), json!({"type": kind}));
    }
    a_repeated_token_is_redacted(&api);
    hostile_documents_are_errors(&api);
    assert!(!cluster.log().contains(&TOKEN[..12]));
}

fn a_repeated_token_is_redacted(api: &Api) {
    let server = Fake::start((), |(), request| {
        let header = request.get("authorization");
        let message = format!("bad {:.19} or {}", header, BASE64_STANDARD.encode(header));
        (401, json!({"kind": "Status", "message": message}))
    });
    let error = kubernetes_error(api, &server.url);
    assert!(error.contains("bad Bearer [redacted] or [redacted]"), "{error}");
}

fn hostile_documents_are_errors(api: &Api) {
    let server = Fake::start(String::new(), |body, _| (200, body.as_str().into()));
    let url = &server.url;
    let aws =
        json!({"access_key": "a", "secret_key": "s", "sts_endpoint": url, "iam_endpoint": url});
    api.post("a/aws/config/root", aws);
    api.post("a/aws/roles/app", json!({"credential_type": "assumed_role", "role_arns": "r"}));
    api.post("a/sys/auth/github", json!({"type": "github"}));
    for (body, cause) in [
        ("[".repeat(100_000), ""),
        ("<a>".repeat(100_000), ""),
        ("\x30\x7f".repeat(100_000), ""),
        (format!("[{}0]", r#"{"":0},"#.repeat(100_000)), "64 MiB of memory"),
        ("x".repeat(5 << 20), "larger than 4 MiB"),
    ] {
        *server.state() = body;
        let mut errors = vec![kubernetes_error(api, url)];
        for (path, body) in [
            ("a/aws/sts/app", json!({})),
            ("a/auth/jwt/config", json!({"jwks_url": url})),
            ("a/auth/jwt/config", json!({"oidc_discovery_url": url})),
            ("a/auth/cert/crls/list", json!({"url": url})),
            ("a/auth/github/config", json!({"organization": "o", "base_url": url})),
        ] {
            errors.push(error(api, path, body));
        }
        assert!(errors.iter().all(|error| error.contains(cause)), "{cause}: {errors:#?}");
    }
    *server.state() = json!({"keys": vec![json!({}); 1001]}).to_string();
    assert!(error(api, "a/auth/jwt/config", json!({"jwks_url": url})).contains("1000 keys"));
}

/// A namespace has 64 connections, so some of 200 requests must give up waiting. On a slow machine,
/// the first ones may time out before that, so the limit is checked at the server.
#[test]
fn stalled_servers_use_only_the_tenants_connections() {
    let cluster = Cluster::start(1);
    let api = cluster.api();
    for tenant in ["a", "b"] {
        api.post(&format!("sys/namespaces/{tenant}"), json!({}));
        api.post(&format!("{tenant}/sys/auth/github"), json!({"type": "github"}));
    }
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let url = format!("http://{}", silent.local_addr().expect("a bound address"));
    api.post(
        "a/auth/github/config",
        json!({"organization": "o", "organization_id": 1, "base_url": url}),
    );
    let healthy = Fake::start((), |(), _| (200, json!({"id": 1})));
    let (sender, responses) = mpsc::channel();
    std::thread::scope(|scope| {
        for sender in vec![sender; 200] {
            let log_in = || api.request("POST", "a/auth/github/login", json!({"token": TOKEN}));
            scope.spawn(move || sender.send(log_in()));
        }
        let refusal = responses.iter().find(|(_, body)| !body.to_string().contains("timed out"));
        let (status, refusal) = refusal.expect("a request is refused");
        assert!(status == 429 && refusal.to_string().contains("outbound connections"), "{refusal}");
        let connections = open_connections(&silent);
        assert!(connections.len() <= 64, "{} connections are open", connections.len());
        api.post("b/auth/github/config", json!({"organization": "o", "base_url": healthy.url}));
        drop((silent, connections));
    });
    assert!(!cluster.log().contains(&TOKEN[..12]));
}

/// Accepts the pending connections, and returns those that the client has not closed. All are
/// accepted before any is read, so the returned ones were open at the same time.
fn open_connections(listener: &TcpListener) -> Vec<TcpStream> {
    listener.set_nonblocking(true).expect("a socket");
    let mut connections = Vec::from_iter(listener.incoming().map_while(Result::ok));
    connections.retain_mut(|stream| {
        stream.set_nonblocking(true).expect("a socket");
        let read = stream.read_to_end(&mut Vec::new());
        read.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    });
    connections
}

fn kubernetes_error(api: &Api, url: &str) -> String {
    let config =
        json!({"kubernetes_host": url, "service_account_jwt": TOKEN, "disable_local_ca_jwt": true});
    api.post("a/kubernetes/config", config);
    let role = json!({"allowed_kubernetes_namespaces": "n", "service_account_name": "s"});
    api.post("a/kubernetes/roles/app", role);
    error(api, "a/kubernetes/creds/app", json!({"kubernetes_namespace": "n"}))
}

#[track_caller]
fn error(api: &Api, path: &str, body: Value) -> String {
    let (status, response) = api.request("POST", path, body);
    assert!([400, 500].contains(&status), "{path}: {status} {response}");
    response["errors"].to_string()
}
