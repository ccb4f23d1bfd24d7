//! Credential chains, signatures, retries and errors, against scripted responses.

#![expect(clippy::unwrap_used, reason = "test helpers")]

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use conclave_cloud::{Cloud, Exchange, Transport, aws, azure, gcp};
use futures::future::{BoxFuture, FutureExt, ready};
use http::{Method, Request, Response};
use serde_json::json;

/// A transport without sockets, whose clock moves only while it sleeps.
#[derive(Clone, Default)]
struct Script(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    responses: VecDeque<(u16, String)>,
    requests: Vec<String>,
    slept: Duration,
}

impl Script {
    fn new(responses: &[(u16, &str)], environment: &[(&str, &str)]) -> (Self, Cloud) {
        let responses = responses.iter().map(|(status, body)| (*status, body.to_string()));
        let script = Self::default();
        script.0.lock().unwrap().responses = responses.collect();
        (script.clone(), Cloud::over(script).with_environment(environment.iter().copied()))
    }

    fn respond(&self, path: &str, request: &Request<Bytes>) -> Exchange<'_> {
        let mut state = self.0.lock().unwrap();
        state.requests.push(format!("{path}: {request:?}"));
        let (status, body) = state.responses.pop_front().expect("no further request");
        if status == NO_RESPONSE {
            return ready(Err(conclave_cloud::Error::other(body))).boxed();
        }
        let response = Response::builder().status(status).header("retry-after", "1");
        ready(Ok(response.body(body.into()).unwrap())).boxed()
    }

    #[track_caller]
    fn assert_sent(&self, index: usize, parts: &[&str]) {
        let request = &self.0.lock().unwrap().requests[index];
        assert!(parts.iter().all(|part| request.contains(part)), "{request}");
    }
}

impl Transport for Script {
    fn http(&self, request: Request<Bytes>) -> Exchange<'_> {
        self.respond("api", &request)
    }

    fn metadata(&self, request: Request<Bytes>) -> Exchange<'_> {
        self.respond("metadata", &request)
    }

    fn now_ms(&self) -> u64 {
        START_MS + self.0.lock().unwrap().slept.as_millis() as u64
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'_, ()> {
        self.0.lock().unwrap().slept += duration;
        ready(()).boxed()
    }
}

fn file(contents: &[u8]) -> (tempfile::NamedTempFile, String) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, contents).unwrap();
    let path = file.path().display().to_string();
    (file, path)
}

async fn ambient_key(cloud: &Cloud) -> String {
    let credentials = aws::Identity::new(aws::Source::Ambient).credentials(cloud).await;
    credentials.map_or_else(|error| error.message, |credentials| credentials.access_key)
}

fn session(action: &str) -> String {
    format!(
        "<{action}Response><{action}Result><Credentials><AccessKeyId>SESSION</AccessKeyId>\
         <SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken>\
         <Expiration>2015-08-30T13:36:00Z</Expiration></Credentials></{action}Result></{action}Response>"
    )
}

#[test]
fn signs_get_vanilla_of_the_aws_test_suite() {
    let service = aws::Service::new(&Script::new(&[], &[]).1, "service", "", LOCAL);
    let key = aws::Credentials::new("AKIDEXAMPLE", "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY", "");
    let mut request = Request::get("https://example.amazonaws.com/").body(Bytes::new()).unwrap();
    service.sign(&key, &mut request).unwrap();
    let signature = "5fa00fa31553b73ebf1942676e86291e8372ff2a2260956d9b8aae1d763fbf31";
    assert!(request.headers()["authorization"].to_str().unwrap().ends_with(signature));
    assert!(service.sign(&aws::Credentials::new("a\n", "b", ""), &mut request).is_err());
}

#[test]
fn endpoints_follow_the_partition() {
    let cloud = Script::new(&[], &[]).1;
    for (name, region, expected) in [
        ("kms", "eu-west-1", "eu-west-1 https://kms.eu-west-1.amazonaws.com"),
        ("iam", "eu-west-1", "us-east-1 https://iam.amazonaws.com"),
        ("iam", "us-gov-east-1", "us-gov-west-1 https://iam.us-gov.amazonaws.com"),
        ("iam", "cn-northwest-1", "cn-north-1 https://iam.cn-north-1.amazonaws.com.cn"),
        ("kms", "eusc-de-east-1", "eusc-de-east-1 https://kms.eusc-de-east-1.amazonaws.eu"),
        ("iam", "eusc-de-east-1", "eusc-de-east-1 https://iam.eusc-de-east-1.amazonaws.eu"),
        ("sts", "us-iso-west-1", "us-iso-west-1 https://sts.us-iso-west-1.c2s.ic.gov"),
        ("iam", "us-iso-west-1", "us-iso-east-1 https://iam.us-iso-east-1.c2s.ic.gov"),
        ("iam", "us-isob-west-1", "us-isob-east-1 https://iam.us-isob-east-1.sc2s.sgov.gov"),
        ("s3", "eu-isoe-west-1", "eu-isoe-west-1 https://s3.eu-isoe-west-1.cloud.adc-e.uk"),
        ("iam", "us-isof-east-1", "us-isof-south-1 https://iam.us-isof-south-1.csp.hci.ic.gov"),
        ("sts", "aws-global", "us-east-1 https://sts.us-east-1.amazonaws.com"),
        ("iam", "aws-cn-global", "cn-north-1 https://iam.cn-north-1.amazonaws.com.cn"),
        ("iam", "fips-us-east-2", "us-east-1 https://iam-fips.amazonaws.com"),
        ("sts", "us-gov-east-1-fips", "us-gov-east-1 https://sts.us-gov-east-1.amazonaws.com"),
    ] {
        let service = aws::Service::new(&cloud, name, region, "");
        assert_eq!(format!("{} {}", service.region, service.endpoint), expected);
    }
}

#[test]
fn the_environment_selects_fips_endpoints() {
    let cloud = Script::new(&[], &[("AWS_USE_FIPS_ENDPOINT", "true")]).1;
    let kms = aws::Service::new(&cloud, "kms", "us-gov-west-1", "");
    assert_eq!(kms.endpoint, "https://kms-fips.us-gov-west-1.amazonaws.com");
}

#[tokio::test]
async fn a_proxys_page_does_not_prove_a_deletion() {
    let gone = "<ErrorResponse><Error><Code>NoSuchEntity</Code></Error></ErrorResponse>";
    for (response, is_deleted) in [
        ((200, "<DeleteUserResponse/>"), true),
        ((404, gone), true),
        ((200, "<html>Sign in</html>"), false),
        ((404, "<html>Not Found</html>"), false),
    ] {
        let iam = aws::Service::new(&Script::new(&[response], &[]).1, "iam", "", LOCAL);
        let key = aws::Credentials::new("a", "b", "");
        let outcome = iam.query::<serde::de::IgnoredAny>(&key, "DeleteUser", &[]).await;
        assert_eq!(outcome.or_else(conclave_cloud::Error::ignore_not_found).is_ok(), is_deleted);
    }
}

#[tokio::test]
async fn instance_credentials_are_cached_until_they_near_expiry() {
    let responses =
        ["imds-token", "web\n", "imds-token", ROLE_CREDENTIALS].map(|body| (200, body)).repeat(2);
    let (script, cloud) = Script::new(&responses, &[("AWS_EC2_METADATA_SERVICE_ENDPOINT", LOCAL)]);
    let identity = aws::Identity::new(aws::Source::Ambient);
    for (minutes, requests) in [(0, 4), (50, 4), (9, 8)] {
        script.sleep(Duration::from_mins(minutes)).await;
        assert_eq!(identity.credentials(&cloud).await.unwrap().access_key, "ROLE");
        assert_eq!(script.0.lock().unwrap().requests.len(), requests);
    }
    script.assert_sent(3, &["metadata:", "security-credentials/web,", "imds-token"]);
}

#[tokio::test]
async fn a_lost_metadata_token_names_the_hop_limit() {
    let environment = [("AWS_EC2_METADATA_SERVICE_ENDPOINT", LOCAL)];
    for (status, is_named) in [(NO_RESPONSE, true), (403, false)] {
        let (_, cloud) = Script::new(&[(status, "timed out")], &environment);
        assert_eq!(ambient_key(&cloud).await.contains("hop limit"), is_named);
    }
    assert!(!ambient_key(&Script::new(&[], &[]).1).await.contains("hop limit"));
}

#[tokio::test]
async fn web_identity_uses_the_sts_of_its_region_and_partition() {
    let (_file, path) = file(b"pod-token");
    for (partition, region, host) in [
        ("aws", "eu-west-1", "//sts.eu-west-1.amazonaws.com/"),
        ("aws-cn", "cn-northwest-1", "//sts.cn-northwest-1.amazonaws.com.cn/"),
        ("aws-us-gov", "", "//sts.us-gov-west-1.amazonaws.com/"),
    ] {
        let role_arn = format!("arn:{partition}:iam::1:role/node");
        let environment = [("AWS_WEB_IDENTITY_TOKEN_FILE", &*path), ("AWS_ROLE_ARN", &role_arn)];
        let configured = aws::Source::WebIdentity {
            role_arn: role_arn.clone(),
            session_name: String::new(),
            token: conclave_cloud::Assertion::File(path.clone()),
            endpoint: String::new(),
        };
        for source in [configured, aws::Source::Ambient] {
            let response = session("AssumeRoleWithWebIdentity");
            let (script, cloud) = Script::new(&[(200, &response)], &environment);
            aws::Identity::new(source).in_region(region).credentials(&cloud).await.unwrap();
            script.assert_sent(0, &[host]);
        }
    }
}

#[tokio::test]
async fn the_region_is_the_profiles_or_the_instances() {
    let (_file, path) = file(b"[default]\nregion = eu-north-1");
    for (config, expected) in [(&*path, "eu-north-1"), ("", "eu-west-3")] {
        let environment =
            [("AWS_EC2_METADATA_SERVICE_ENDPOINT", LOCAL), ("AWS_CONFIG_FILE", config)];
        let (_, cloud) = Script::new(&[(200, "imds-token"), (200, "eu-west-3")], &environment);
        assert_eq!(aws::discover_region(&cloud).await.unwrap(), expected);
    }
}

#[tokio::test]
async fn a_custom_backoff_leaves_time_for_its_retries() {
    let (_, cloud) = Script::new(&[(429, ""), (429, ""), (429, ""), (200, "7")], &[]);
    let cloud = cloud.with_backoff(Duration::from_secs(4), Duration::from_mins(1));
    assert_eq!(cloud.json(Method::GET, LOCAL, "", None).await, Ok(json!(7)));
}

#[tokio::test]
async fn pods_use_their_token_files() {
    let (_file, path) = file(b"pod-token\n");
    let container = [
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", LOCAL),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", &path),
    ];
    let (script, cloud) = Script::new(&[(200, ROLE_CREDENTIALS)], &container);
    assert_eq!(ambient_key(&cloud).await, "ROLE");
    script.assert_sent(0, &["metadata:", "\"pod-token\""]);

    let web = [("AWS_WEB_IDENTITY_TOKEN_FILE", &*path), ("AWS_ROLE_ARN", "r"), ENDPOINT];
    let (script, cloud) = Script::new(&[(200, &session("AssumeRoleWithWebIdentity"))], &web);
    assert_eq!(ambient_key(&cloud).await, "SESSION");
    script.assert_sent(0, &["api:", "WebIdentityToken=pod-token\""]);

    let (script, cloud) = Script::new(&[(200, TOKEN)], &[("AZURE_FEDERATED_TOKEN_FILE", &path)]);
    let identity = azure::Identity::new(LOCAL, "tenant", "app", azure::Source::Ambient);
    identity.token(&cloud, "api").await.unwrap();
    script.assert_sent(0, &["/tenant/oauth2/v2.0/token", "client_assertion=pod-token"]);

    let account = json!({"type": "external_account", "audience": "pool", "token_url": LOCAL,
        "credential_source": {"file": path}});
    let environment = [("GOOGLE_CREDENTIALS", &*account.to_string())];
    let (script, cloud) = Script::new(&[(200, TOKEN)], &environment);
    gcp::Identity::new(gcp::Source::Ambient).token(&cloud).await.unwrap();
    script.assert_sent(0, &["subject_token=pod-token&audience=pool"]);
}

#[tokio::test]
async fn profiles_are_read_in_every_encoding() {
    let text = "\u{feff}[default]\r\n; old\r\naws_access_key_id = BASE # mine\r\n\
        aws_secret_access_key=s\r\n[profile admin]\nrole_arn = r\nsource_profile = default\n\
        [loop]\nsource_profile = loop";
    for bytes in [text.into(), Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes))] {
        let (_file, path) = file(&bytes);
        for (name, expected) in
            [("", "BASE"), ("admin", "SESSION"), ("loop", "cycle"), ("typo", "does not exist")]
        {
            let environment = [("AWS_CONFIG_FILE", &*path), ("AWS_PROFILE", name), ENDPOINT];
            let (_, cloud) = Script::new(&[(200, &session("AssumeRole"))], &environment);
            assert!(ambient_key(&cloud).await.ends_with(expected), "{name}");
        }
    }
}

#[tokio::test]
async fn one_variable_switches_every_metadata_service_off() {
    for switch in ["on", "off"] {
        let environment = [
            ("CONCLAVE_CLOUD_METADATA", switch),
            ("AWS_CONTAINER_CREDENTIALS_FULL_URI", LOCAL),
            ("AZURE_POD_IDENTITY_AUTHORITY_HOST", LOCAL),
            ("GCE_METADATA_HOST", "localhost"),
        ];
        let responses = [(200, ROLE_CREDENTIALS), (200, TOKEN), (200, TOKEN)];
        let (script, cloud) = Script::new(&responses, &environment);
        let azure = azure::Identity::new(LOCAL, "", "", azure::Source::Ambient);
        let found = [
            ambient_key(&cloud).await == "ROLE",
            azure.token(&cloud, "api").await.is_ok(),
            gcp::Identity::new(gcp::Source::Ambient).token(&cloud).await.is_ok(),
            !script.0.lock().unwrap().requests.is_empty(),
        ];
        assert_eq!(found, [switch == "on"; 4]);
    }
}

#[tokio::test]
async fn throttling_is_retried_but_a_failed_post_is_not() {
    let throttled = (400, "<Error><Code>Throttling</Code></Error>");
    let (_, cloud) = Script::new(&[throttled, (429, ""), (200, "7"), (500, "")], &[]);
    assert_eq!(cloud.json(Method::POST, LOCAL, "", None).await, Ok(json!(7)));
    assert_eq!(cloud.now_ms() - START_MS, 2000);
    assert_eq!(cloud.json(Method::POST, LOCAL, "", None).await.unwrap_err().status, 500);
    let (_, cloud) = Script::new(&[(503, ""); 5], &[]);
    assert_eq!(cloud.json(Method::GET, LOCAL, "", None).await.unwrap_err().status, 503);
}

#[tokio::test]
async fn errors_have_the_code_and_no_secret() {
    let secret = "a-bearer-token/of+some.length";
    for body in [
        "<Error><Code>Denied</Code><Message>bad SECRET.\nx-token:SECRET</Message></Error>",
        r#"{"__type": "kms#Denied", "message": "bad SECRET."}"#,
        r#"{"error": {"code": "Denied", "message": "bad SECRET."}}"#,
        r#"{"error": {"code": 403, "status": "Denied", "message": "bad SECRET."}}"#,
        r#"{"error": {"code": 403, "errors": [{"reason": "Denied"}], "message": "bad SECRET."}}"#,
        r#"{"error": "Denied", "error_description": "bad SECRET."}"#,
    ] {
        let (_, cloud) = Script::new(&[(403, &body.replace("SECRET", secret))], &[]);
        let error = cloud.json(Method::GET, LOCAL, secret, None).await.unwrap_err();
        assert_eq!(error.to_string(), "localhost returned 403 Denied: bad [redacted]");
    }
}

#[tokio::test]
async fn errors_have_no_short_truncated_or_encoded_secret() {
    let refusal = |code: &str, text: &str| json!({"error": code, "error_description": text});
    for quoted in ["k9~Qx2.w&7Lp", "k9~Qx2.w", "k9~Qx2.w%267Lp", "azl+UXgyLncmN0xw"] {
        let body = refusal(quoted, &format!("bad {quoted}")).to_string();
        let (_, cloud) = Script::new(&[(401, &body)], &[]);
        let source = azure::Source::Secret("k9~Qx2.w&7Lp".into());
        let error = azure::Identity::new(LOCAL, "t", "c", source).token(&cloud, "api").await.err();
        assert_eq!(error.unwrap().message, "localhost returned 401 [redacted]: bad [redacted]");
    }
    let (_, cloud) = Script::new(&[(400, &refusal("", "bad 726f6f742d6b6579").to_string())], &[]);
    let key = json!({"plaintext": "cm9vdC1rZXk="});
    let error = cloud.json(Method::POST, LOCAL, "", Some(&key)).await.unwrap_err();
    assert!(error.message.ends_with("bad [redacted]"), "{error}");
}

#[tokio::test]
async fn deep_documents_and_huge_tokens_are_errors() {
    let xml = "<a>".repeat(60_000) + &"</a>".repeat(60_000);
    assert!(aws::parse_xml::<serde_json::Value>(xml.as_bytes()).is_err());
    assert!(aws::parse_xml::<aws::Session>(xml.as_bytes()).is_err());
    let huge = json!({"access_token": "t".repeat(33 << 10)}).to_string();
    for (body, cause) in [("[".repeat(60_000), "not JSON"), (huge, "32 KiB")] {
        let (_, cloud) = Script::new(&[(200, &body)], &[]);
        let identity = azure::Identity::new(LOCAL, "t", "c", azure::Source::Secret("s".into()));
        assert!(identity.token(&cloud, "api").await.err().unwrap().message.contains(cause));
    }
}

#[tokio::test]
async fn transient_failures_with_a_client_error_status_are_retried() {
    let limited = r#"{"error": {"status": "PERMISSION_DENIED",
        "errors": [{"reason": "rateLimitExceeded"}]}}"#;
    let responses = [(403, limited), (200, "7"), (404, ""), (410, ""), (200, TOKEN)];
    let (_, cloud) = Script::new(&responses, &[("AZURE_POD_IDENTITY_AUTHORITY_HOST", LOCAL)]);
    assert_eq!(cloud.json(Method::POST, LOCAL, "", None).await, Ok(json!(7)));
    let token = azure::managed_identity_token(&cloud, "api", ("client_id", "")).await.unwrap();
    assert_eq!(*token.value, "token");
}

#[test]
fn a_credential_in_place_of_a_path_is_not_quoted() {
    for setting in ["c2VjcmV0".repeat(40), "\u{feff}{\"private_key\": \"c2VjcmV0\"}".into()] {
        let error = gcp::Source::from_setting(&setting).err().unwrap();
        assert!(!error.message.contains("c2VjcmV0"), "{error}");
    }
}

/// 2015-08-30T12:36:00Z.
const START_MS: u64 = 1_440_938_160_000;
const NO_RESPONSE: u16 = 0;
const LOCAL: &str = "http://localhost";
const ENDPOINT: (&str, &str) = ("AWS_ENDPOINT_URL", LOCAL);
const TOKEN: &str = r#"{"access_token": "token", "expires_in": "3600"}"#;
const ROLE_CREDENTIALS: &str = r#"{"AccessKeyId": "ROLE", "SecretAccessKey": "s", "Token": "t",
    "Expiration": "2015-08-30T13:36:00Z"}"#;
