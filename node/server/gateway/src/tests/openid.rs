//! The OpenID Connect and OAuth 2.0 endpoints.

use super::support::{Server, body, status};

/// RFC 6749 §5.2 and RFC 6750 §3: each error has its own status and challenge.
#[tokio::test(start_paused = true)]
async fn errors_use_the_oauth_format() {
    let server = Server::new();
    for (line, code, challenge) in [
        ("POST token invalid_client", 401, "Basic realm=\"conclave\""),
        ("POST token invalid_grant", 400, ""),
        ("GET authorize invalid_client_id", 400, ""),
        (
            "GET userinfo invalid_token",
            401,
            "Bearer error=\"invalid_token\",error_description=\"what went wrong\"",
        ),
        ("GET userinfo access_denied", 403, ""),
    ] {
        let parts: Vec<_> = line.split(' ').collect();
        let request = format!("{} /v1/identity/oidc/provider/{}/{}", parts[0], parts[2], parts[1]);
        let response = server.send(&request, "", "").await;
        let expected =
            format!(r#"{{"error":"{}","error_description":"what went wrong"}}"#, parts[2]);
        assert_eq!((status(&response), body(&response)), (code, expected.as_str()), "{line}");
        let header = response.lines().find_map(|line| line.strip_prefix("www-authenticate: "));
        assert_eq!(header.unwrap_or_default(), challenge, "{line}");
    }
}

#[tokio::test(start_paused = true)]
async fn responses_have_no_envelope_and_public_ones_are_cacheable() {
    let server = Server::new();
    for (case, cache) in [
        ("GET .well-known/openid-configuration", "max-age=3600"),
        ("GET .well-known/keys", "max-age=60"),
        ("GET authorize", "no-store"),
        ("POST token", "no-store"),
        ("GET userinfo", "no-store"),
    ] {
        let (method, rest) = case.split_once(' ').unwrap();
        let line = format!("{method} /v1/identity/oidc/provider/fine/{rest}");
        let response = server.send(&line, "", "").await;
        assert!(response.contains(&format!("\r\ncache-control: {cache}\r\n")), "{response}");
        let echoed: serde_json::Value = serde_json::from_str(body(&response)).unwrap();
        assert!(echoed["path"].is_string() && echoed.get("request_id").is_none(), "{response}");
    }
}

/// Other endpoints ignore Basic credentials.
#[tokio::test(start_paused = true)]
async fn the_token_endpoint_accepts_basic_credentials() {
    let server = Server::new();
    let headers = "authorization: Basic YXBwOnNlY3JldA==";
    for (rest, expected) in [
        ("token", r#"{"client_id":"app","client_secret":"secret","code":"c"}"#),
        ("authorize", r#"{"code":"c"}"#),
    ] {
        let line = format!("POST /v1/identity/oidc/provider/fine/{rest}");
        let response = server.send(&line, headers, r#"{"code":"c"}"#).await;
        let echoed: serde_json::Value = serde_json::from_str(body(&response)).unwrap();
        assert_eq!(echoed["body"], expected);
    }
}
