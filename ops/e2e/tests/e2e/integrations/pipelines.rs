//! The shell steps of the pipeline examples, with the variables that each CI system would set.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::thread;

use conclave_e2e::{Cluster, run};
use conclave_testkit::program;
use serde_json::{Value, json};

use crate::integrations::{PASSWORD, ROLE_ID, SECRET_ID, example, job, start};

#[test]
#[ignore = "needs openssl"]
fn each_pipeline_logs_in_deploys_and_leaves_no_token() {
    let cluster = start();
    let jwt = trusted_jwt(&cluster);
    let url = github_token_service(jwt.clone());
    let tokens = || cluster.api().ok("LIST", "auth/token/accessors", Value::Null)["data"].take();
    let before = tokens();
    run(job(&cluster, r#"cp "$EXAMPLES/secrets.env" .; echo "$0" >deploy.sh; chmod +x deploy.sh"#)
        .arg(DEPLOY));
    let bamboo = [("bamboo_conclave_role_id", ROLE_ID), ("bamboo_conclave_password", SECRET_ID)];
    let github =
        [("ACTIONS_ID_TOKEN_REQUEST_URL", &*url), ("ACTIONS_ID_TOKEN_REQUEST_TOKEN", "job")];
    for (file, variables) in [
        ("jenkins/Jenkinsfile", &[][..]),
        ("bamboo/bamboo.yml", &bamboo),
        ("github-actions/deploy.yml", &github),
        ("gitlab-ci/gitlab-ci.yml", &[("ID_TOKEN", &*jwt)]),
    ] {
        let text = example(file).replace("\\\n", "");
        let step = text.lines().find(|line| line.contains("conclave run")).unwrap();
        assert_eq!(run(job(&cluster, step).envs(variables.iter().copied())), "***,***,", "{file}");
        let deployed = fs::read_to_string(cluster.directory().join("deployed")).unwrap();
        assert_eq!(deployed, format!("{PASSWORD},a key,\n"));
    }
    assert_eq!(tokens(), before);
}

/// Signs a JWT that the mounts `github` and `gitlab` accept.
fn trusted_jwt(cluster: &Cluster) -> String {
    program("openssl");
    let key = run(&mut job(cluster, "openssl genrsa -out key 2048; openssl pkey -in key -pubout"));
    let (api, audience) = (cluster.api(), "https://conclave.example.com");
    let role = json!({
        "role_type": "jwt", "user_claim": "sub", "bound_audiences": audience, "token_policies": "deploy",
    });
    for mount in ["github", "gitlab"] {
        api.post(&format!("sys/auth/{mount}"), json!({"type": "jwt"}));
        api.post(&format!("auth/{mount}/config"), json!({"jwt_validation_pubkeys": [key]}));
        api.post(&format!("auth/{mount}/role/deploy"), role.clone());
    }
    let claims = json!({"sub": "job", "aud": audience, "iat": 1, "nbf": 1, "exp": u32::MAX});
    run(job(cluster, SIGN).env("CLAIMS", claims.to_string()))
}

/// Serves one ID token to the request that the GitHub Actions runner expects. Returns the URL.
fn github_token_service(jwt: String) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("http://{}/token?api-version=2.0", listener.local_addr().expect("a port"));
    let serve = move || {
        let (mut stream, _) = listener.accept()?;
        let lines = BufReader::new(&stream).lines().map_while(Result::ok);
        let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
        assert!(head[0].starts_with("GET /token?api-version=2.0&audience=https%3A%2F%2Fconclave"));
        assert!(head.contains(&"authorization: Bearer job".into()));
        write!(stream, "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{}", json!({"value": jwt}))
    };
    thread::Builder::new().spawn(serve).expect("a thread");
    url
}

/// The login's credentials must not reach the script.
const DEPLOY: &str = r#"#!/bin/sh
echo "$DEPLOY_PASSWORD,$(cat "$TLS_KEY_FILE"),$ID_TOKEN$bamboo_conclave_password" | tee deployed"#;

const SIGN: &str = r#"
encode() { openssl base64 -A | tr '+/' '-_' | tr -d =; }
signed=$(printf '{"alg":"RS256"}' | encode).$(printf %s "$CLAIMS" | encode)
echo "$signed.$(printf %s "$signed" | openssl dgst -sha256 -sign key | encode)""#;
