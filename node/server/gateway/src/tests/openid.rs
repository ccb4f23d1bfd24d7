//! What is read by the standards of OpenID Connect and OAuth 2.0.

use super::support::{Bench, body, status};

/// RFC 6749 §5.2 and RFC 6750 §3: the words of the core, with the status and the challenge that go with
/// them.
#[tokio::test(start_paused = true)]
async fn errors_are_told_as_applications_read_them() {
    let bench = Bench::new();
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
        let words: Vec<_> = line.split(' ').collect();
        let asked = format!("{} /v1/identity/oidc/provider/{}/{}", words[0], words[2], words[1]);
        let answer = bench.ask(&asked, "", "").await;
        let said = format!(r#"{{"error":"{}","error_description":"what went wrong"}}"#, words[2]);
        assert_eq!((status(&answer), body(&answer)), (code, said.as_str()), "{line}");
        let told = answer.lines().find_map(|line| line.strip_prefix("www-authenticate: "));
        assert_eq!(told.unwrap_or_default(), challenge, "{line}");
    }
}

#[tokio::test(start_paused = true)]
async fn answers_stand_alone_and_public_ones_may_be_kept() {
    let bench = Bench::new();
    for (asked, cache) in [
        ("GET .well-known/openid-configuration", "max-age=3600"),
        ("GET .well-known/keys", "max-age=60"),
        ("GET authorize", "no-store"),
        ("POST token", "no-store"),
        ("GET userinfo", "no-store"),
    ] {
        let (method, rest) = asked.split_once(' ').unwrap();
        let line = format!("{method} /v1/identity/oidc/provider/fine/{rest}");
        let answer = bench.ask(&line, "", "").await;
        assert!(answer.contains(&format!("\r\ncache-control: {cache}\r\n")), "{answer}");
        let said: serde_json::Value = serde_json::from_str(body(&answer)).unwrap();
        assert!(said["path"].is_string() && said.get("request_id").is_none(), "{answer}");
    }
}

/// Elsewhere a name and a password mean nothing, as before.
#[tokio::test(start_paused = true)]
async fn an_application_may_name_itself_in_a_header_where_it_redeems_a_code() {
    let bench = Bench::new();
    let headers = "authorization: Basic YXBwOnNlY3JldA==";
    for (rest, expected) in [
        ("token", r#"{"client_id":"app","client_secret":"secret","code":"c"}"#),
        ("authorize", r#"{"code":"c"}"#),
    ] {
        let line = format!("POST /v1/identity/oidc/provider/fine/{rest}");
        let answer = bench.ask(&line, headers, r#"{"code":"c"}"#).await;
        let said: serde_json::Value = serde_json::from_str(body(&answer)).unwrap();
        assert_eq!(said["body"], expected);
    }
}
