//! The HTTP routes, mostly as golden transcripts.

use super::support::{Server, Transcript, body, status};

#[tokio::test(start_paused = true)]
async fn logical_responses_have_the_envelope() {
    let server = Server::new();
    let mut transcript = Transcript::default();
    let token = "x-vault-token: hvs.t";
    transcript.send(&server, "GET /v1/secret/data/app", token, "").await;
    transcript.send(&server, "PUT /v1/secret/data/app", token, r#"{"data":{"a":"b"}}"#).await;
    transcript.send(&server, "DELETE /v1/secret/data/app", token, "").await;
    transcript.send(&server, "LIST /v1/secret/metadata", token, "").await;
    transcript.send(&server, "GET /v1/secret/metadata/?list=true", token, "").await;
    transcript.send(&server, "GET /v1/secret/data/missing", token, "").await;
    transcript.send(&server, "GET /v1/secret/data/deleted", token, "").await;
    transcript.send(&server, "POST /v1/warn/me", token, "{}").await;
    transcript.send(&server, "GET /v1/sys/mounts", token, "").await;
    transcript.send(&server, "PUT /v1/sys/seal", token, "").await;
    transcript.send(&server, "GET /v1/sys/metrics?format=prometheus", token, "").await;
    transcript.check("logical");
}

#[tokio::test(start_paused = true)]
async fn http_requests_are_translated_to_core_requests() {
    let server = Server::new();
    let mut transcript = Transcript::default();
    let both = "x-vault-token: first\nauthorization: Bearer second";
    transcript.send(&server, "GET /v1/echo/a%20b%C3%A9?version=2&x=%2f+y", both, "").await;
    transcript.send(&server, "GET /v1/echo/a", "authorization: bearer second", "").await;
    transcript
        .send(&server, "GET /v1/echo/a", "authorization: Basic eDp5\nx-vault-token:", "")
        .await;
    let namespace = "x-vault-namespace: team/\nx-vault-request: true";
    transcript.send(&server, "POST /v1/echo/a?ignored=1", namespace, r#"{"a":1}"#).await;
    transcript
        .send(&server, "GET /v1/echo/a", "x-vault-namespace:\nx-conclave-revision: 9", "")
        .await;
    transcript.send(&server, "GET /v1/echo/a", "x-vault-index: 10", "ignored").await;
    let patch = "content-type: application/merge-patch+json; charset=utf-8";
    transcript.send(&server, "PATCH /v1/echo/a", patch, r#"{"a":null}"#).await;
    let forwarded =
        "x-forwarded-for: 10.0.0.1\nforwarded: for=10.0.0.1\nx-http-method-override: DELETE";
    transcript.send(&server, "GET /v1/echo/a", forwarded, "").await;
    transcript.send(&server, "GET https://conclave/v1/echo/absolute", "", "").await;
    transcript.check("translation");
}

/// Clients and OpenAPI code generators expect `help` and `openapi` at the top level.
#[tokio::test(start_paused = true)]
async fn help_and_openapi_have_no_envelope() {
    let server = Server::new();
    let help = "{\"help\":\"Helps.\",\"see_also\":null,\"openapi\":{}}\n";
    // This includes lists, streams and the routes that the node serves itself.
    for line in [
        "GET /v1/secret/data/app?help=1",
        "DELETE /v1/secret/data/app?help=1",
        "PUT /v1/sys/seal?help=1",
        "GET /v1/secret/metadata?help=1&list=true",
        "HELP /v1/secret/data/app",
        "GET /v1/sys/mounts?help=true",
        "GET /v1/sys/init?help=1",
        "GET /v1/sys/health?help=1",
        "GET /v1/sys/metrics?help=1",
        "GET /v1/sys/storage/raft/snapshot?help=1",
        "GET /v1/sys/generate-root/attempt?help=1",
    ] {
        let response = server.send(line, "x-vault-token: hvs.t", "").await;
        assert_eq!((status(&response), body(&response)), (200, help), "{line}");
    }
    for line in ["GET /v1/sys/internal/specs/openapi", "POST /v1/sys/internal/specs/openapi"] {
        let response = server.send(line, "", "").await;
        assert_eq!(
            (status(&response), body(&response)),
            (200, "{\"openapi\":\"3.0.2\"}\n"),
            "{line}"
        );
    }
    let response = server.send("GET /v1/sys/init?help=", "", "").await;
    assert!(body(&response).contains("initialized"), "{response}");
}

#[tokio::test(start_paused = true)]
async fn put_is_post_and_list_is_get_with_list() {
    let server = Server::new();
    for (one, other) in [
        ("PUT /v1/echo/a", "POST /v1/echo/a"),
        ("LIST /v1/echo/a", "GET /v1/echo/a?list=true"),
        ("LIST /v1/echo/a", "GET /v1/echo/a?list=True"),
        ("LIST /v1/echo/a", "GET /v1/echo/a?list=1"),
        ("LIST /v1/echo/a", "LIST /v1/echo/a?list=true"),
        ("GET /v1/echo/a", "GET /v1/echo/a?list=false"),
    ] {
        let (one, other) = (server.send(one, "", "").await, server.send(other, "", "").await);
        assert_eq!(one, other);
        assert_eq!(status(&one), 200);
    }
}

/// `curl -d` sends the form media type for any body.
#[tokio::test(start_paused = true)]
async fn a_form_is_equivalent_to_its_json_object() {
    let server = Server::new();
    let form = "content-type: application/x-www-form-urlencoded; charset=utf-8";
    let json = server.send("POST /v1/echo/a", "", r#"{"a b":"c&d","e":["1","2"]}"#).await;
    let sent = server.send("POST /v1/echo/a", form, "e=1&a+b=c%26d&e=2").await;
    assert_eq!((status(&sent), body(&sent)), (200, body(&json)));
    for (headers, sent) in [(form, r#"{"a":1}"#), (form, ""), ("content-type: text/plain", "{}")] {
        let plain = server.send("PUT /v1/echo/a", "", sent).await;
        assert_eq!(
            body(&server.send("PUT /v1/echo/a", headers, sent).await),
            body(&plain),
            "{sent}"
        );
    }
    let nothing = server.send("PUT /v1/echo/a", "", "").await;
    assert_eq!(body(&server.send("PUT /v1/echo/a", "", "null\n").await), body(&nothing));
    let unseal = server.send("POST /v1/sys/unseal", form, "key=0102FF").await;
    assert_eq!(status(&unseal), 200, "{unseal}");
    for (headers, sent) in [("", "a=b"), (form, "a=%zz"), (form, "[1]")] {
        assert_eq!(server.status_of("POST /v1/echo/a", headers, sent).await, 400, "{sent}");
    }
}

#[tokio::test(start_paused = true)]
async fn node_endpoints_have_no_envelope() {
    let server = Server::new();
    let mut transcript = Transcript::default();
    transcript.send(&server, "GET /v1/sys/health", "", "").await;
    transcript.send(&server, "HEAD /v1/sys/health", "", "").await;
    transcript.send(&server, "GET /v1/sys/seal-status", "", "").await;
    transcript.send(&server, "GET /v1/sys/leader", "", "").await;
    transcript.send(&server, "GET /v1/sys/init", "", "").await;
    let shares = r#"{"secret_shares":5,"secret_threshold":"3","pgp_keys":null}"#;
    transcript.send(&server, "PUT /v1/sys/init", "", shares).await;
    let unused = r#"{"secret_shares":1,"recovery_shares":2,"stored_shares":1,"pgp_key":"a"}"#;
    transcript.send(&server, "PUT /v1/sys/init", "", unused).await;
    transcript
        .send(&server, "PUT /v1/sys/init", "", r#"{"secret_shares":1,"secret_threshold":2}"#)
        .await;
    transcript.send(&server, "PUT /v1/sys/init", "", r#"{"secret_shares":300}"#).await;
    transcript.send(&server, "PUT /v1/sys/init", "", r#"{"pgp_keys":["canary"]}"#).await;
    transcript.send(&server, "PUT /v1/sys/unseal", "", r#"{"key":"0102FF"}"#).await;
    transcript.send(&server, "POST /v1/sys/unseal", "", r#"{"key":"AQL/","migrate":false}"#).await;
    transcript.send(&server, "POST /v1/sys/unseal", "", r#"{"key":"AQL/","migrate":true}"#).await;
    transcript.send(&server, "PUT /v1/sys/unseal", "", r#"{"reset":"true"}"#).await;
    transcript.send(&server, "PUT /v1/sys/unseal", "", r#"{"key":"canary!"}"#).await;
    transcript.send(&server, "PUT /v1/sys/unseal", "", "").await;
    let join =
        r#"{"join_token":"jt","leader_cluster_addr":"two:8201","non_voter":true,"retry":true}"#;
    transcript.send(&server, "POST /v1/sys/storage/raft/join", "", join).await;
    for url in ["https://two:8200", "https://[::1]/", "two:8200", "https://two:65535"] {
        let join = format!(r#"{{"leader_api_addr":"{url}","leader_ca_cert":"pem"}}"#);
        transcript.send(&server, "POST /v1/sys/storage/raft/join", "", &join).await;
    }
    transcript.check("node");
    let calls = server.fake.call_log.lock().unwrap().join("\n");
    assert_eq!(
        calls,
        "init 5 3\ninit 1 0\ninit 1 2\nunseal [1, 2, 255] false\nunseal [1, 2, 255] false\nunseal [] true\n\
         join Some(\"two:8201\") Some(\"jt\") true\njoin Some(\"two:8201\") None false\n\
         join Some(\"[::1]:8201\") None false"
    );
}

#[tokio::test(start_paused = true)]
async fn no_request_forwarding_redirects_to_the_leader() {
    let server = Server::new();
    let no_forwarding = "x-vault-no-request-forwarding: true";
    assert_eq!(server.status_of("PUT /v1/echo/a", no_forwarding, "{}").await, 200, "it leads");
    server.fake.set(|status| status.leader_id = 2);
    let response = server.send("PUT /v1/echo/a?b=c%20d", no_forwarding, "{}").await;
    assert_eq!(status(&response), 307);
    assert!(
        response.contains("\r\nlocation: https://two:8200/v1/echo/a?b=c%20d\r\n"),
        "{response}"
    );
    assert_eq!(server.status_of("GET /v1/echo/a", no_forwarding, "").await, 200, "each node reads");
    for headers in ["", "x-vault-no-request-forwarding:"] {
        assert_eq!(server.status_of("PUT /v1/echo/a", headers, "{}").await, 200, "{headers}");
    }
}

/// Ignoring the headers would run the request with the wrong identity.
#[tokio::test(start_paused = true)]
async fn inline_authentication_is_rejected() {
    let server = Server::new();
    let inline = "x-vault-inline-auth-path: auth/userpass/login/a\nx-vault-token: hvs.t";
    let response = server.send("GET /v1/echo/a", inline, "").await;
    assert!(status(&response) == 400 && response.contains("X-Vault-Inline-Auth-*"), "{response}");
}

#[tokio::test(start_paused = true)]
async fn node_endpoints_reflect_the_node_state() {
    let server = Server::new();
    for (path, expected) in [("seal-status", 200), ("leader", 200), ("health", 400), ("init", 400)]
    {
        let line = format!("GET /v1/sys/{path}");
        assert_eq!(
            server.status_of(&line, "x-vault-namespace: team", "").await,
            expected,
            "{path}"
        );
    }
    server.fake.set(|status| {
        status.leads_since = "2026-11-25T00:00:00Z".into();
        status.seal_type = "static".into();
    });
    let response = server.send("GET /v1/sys/leader", "", "").await;
    assert!(response.contains(r#""active_time":"2026-11-25T00:00:00Z""#), "{response}");
    let response = server.send("PUT /v1/sys/init", "", r#"{"recovery_shares":1}"#).await;
    let expected = concat!(
        r#"{"keys":[],"keys_base64":[],"recovery_keys":["0102ff"],"recovery_keys_base64":["AQL/"],"#,
        r#""root_token":"hvs.root"}"#,
        "\n"
    );
    assert_eq!(body(&response), expected);
}

#[tokio::test(start_paused = true)]
async fn a_removed_node_reports_the_reason() {
    let server = Server::new();
    server.fake.set(|status| {
        (status.sealed, status.quarantined, status.leader_id) = (true, true, 0);
        status.removed = true;
        status.reason = "the cluster goes on without this node: rejoin it".into();
    });
    let mut transcript = Transcript::default();
    transcript.send(&server, "GET /v1/sys/health", "", "").await;
    transcript.send(&server, "GET /v1/sys/health?removedcode=200", "", "").await;
    transcript.send(&server, "GET /v1/sys/seal-status", "", "").await;
    transcript.check("removed");
}

#[tokio::test(start_paused = true)]
async fn health_codes_reflect_each_state_and_can_be_overridden() {
    let server = Server::new();
    let health =
        async |query: &str| server.status_of(&format!("GET /v1/sys/health{query}"), "", "").await;
    assert_eq!(health("").await, 200);
    assert_eq!(health("?activecode=204").await, 204);
    assert_eq!(health("?standbycode=299").await, 200);
    server.fake.set(|status| status.leader_id = 2);
    assert_eq!(health("").await, 429);
    assert_eq!(health("?standbyok=true").await, 200);
    assert_eq!(health("?standbyok").await, 200);
    assert_eq!(health("?perfstandbyok=1&activecode=202").await, 202);
    assert_eq!(health("?standbyok=false&standbycode=299").await, 299);
    server.fake.set(|status| status.leader_id = 0);
    assert_eq!(health("").await, 474);
    assert_eq!(health("?haunhealthycode=503").await, 503);
    for leader in [1, 2] {
        server.fake.set(|status| (status.leader_id, status.has_quorum) = (leader, false));
        assert_eq!(health("?standbyok=true").await, 474);
        let response = server.send("GET /v1/sys/leader", "", "").await;
        assert!(body(&response).contains("\"is_self\":false"), "{response}");
    }
    server.fake.set(|status| status.quarantined = true);
    assert_eq!(health("").await, 503);
    server.fake.set(|status| *status = crate::NodeStatus { sealed: true, ..status.clone() });
    assert_eq!(health("?sealedcode=204").await, 204);
    server.fake.set(|status| status.initialized = false);
    assert_eq!(health("").await, 501);
    assert_eq!(health("?uninitcode=200").await, 200);
    for bad in ["?uninitcode=100", "?uninitcode=600", "?uninitcode=x", "?uninitcode=-1"] {
        assert_eq!(health(bad).await, 400, "{bad}");
    }
}

#[tokio::test(start_paused = true)]
async fn unauthenticated_metrics_are_served_in_both_formats() {
    let server = Server::with(|config, _| config.unauthenticated_metrics = true);
    for (line, accepted) in [
        ("GET /v1/sys/metrics?format=prometheus", ""),
        ("GET /v1/sys/metrics", "accept: text/plain;version=0.0.4;q=0.3,*/*;q=0.1"),
        ("GET /v1/sys/metrics", "accept: application/openmetrics-text;version=1.0.0"),
        ("GET /v1/sys/metrics", "accept: prometheus/telemetry"),
    ] {
        assert_eq!(body(&server.send(line, accepted, "").await), "open_metric 1\n");
    }
    for accepted in ["", "accept: application/json, text/plain, */*"] {
        let summary = server.send("GET /v1/sys/metrics", accepted, "").await;
        assert!(body(&summary).starts_with("{\"Timestamp\":"), "{summary}");
    }
    assert_eq!(server.status_of("GET /v1/sys/metrics?format=xml", "", "").await, 400);
    assert_eq!(server.fake.calls.load(std::sync::atomic::Ordering::SeqCst), 0);
}

#[tokio::test(start_paused = true)]
async fn every_response_has_the_security_headers() {
    for tls in [true, false] {
        let server = Server::with(|config, _| config.tls = tls);
        for line in
            ["GET /v1/secret/data/app", "GET /", "GET /v1/a//b", "DELETE /v1/secret/data/app"]
        {
            let response = server.send(line, "", "").await;
            assert!(response.contains("\r\ncache-control: no-store\r\n"), "{response}");
            assert!(response.contains("\r\nx-content-type-options: nosniff\r\n"), "{response}");
            assert_eq!(response.contains("\r\nstrict-transport-security: "), tls, "{response}");
            let json = response.contains("\r\ncontent-type: application/json\r\n");
            assert_eq!(json, status(&response) != 204, "{response}");
        }
    }
}
