//! IAM logins.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use conclave_cloud::Cloud;
use conclave_cloud::aws::{Credentials, Service, assume_role};
use conclave_provider::testing::{assert_fails, log_in, merged};
use serde_json::{Value, json};

use super::{ACCOUNT, Aws, text};
use crate::auth::principal::Principal;

/// A login for the role `app`.
pub(super) fn signed(cloud: &Cloud, key: &Credentials, server_id: Option<&str>) -> Value {
    let sts = Service::new(cloud, "sts", "us-east-1", "sts.amazonaws.com");
    let mut request = sts.query_request("GetCallerIdentity", &[]).unwrap();
    if let Some(id) = server_id {
        request.headers_mut().insert("x-vault-aws-iam-server-id", id.parse().unwrap());
    }
    sts.sign(key, &mut request).unwrap();
    let headers =
        request.headers().iter().map(|(name, value)| (name.as_str(), value.to_str().unwrap()));
    json!({
        "role": "App",
        "iam_http_request_method": "POST",
        "iam_request_url": BASE64_STANDARD.encode(request.uri().to_string()),
        "iam_request_body": BASE64_STANDARD.encode(request.body()),
        "iam_request_headers": headers.collect::<Value>(),
    })
}

pub(super) async fn roles_admit_only_their_principals(aws: &Aws) {
    let mut mount = aws.mount(crate::auth(), "config/client", &aws.admin).await;
    let arn = aws.create_role("/team/", "worker").await;
    let session = assume_role(&aws.service("sts"), &aws.admin, &arn, "job", "").await.unwrap();
    let request = signed(&aws.cloud, &session, None);
    let bind = |arn: &str| json!({"bound_iam_principal_arn": arn, "policies": "app", "alias_metadata": "team=a"});
    for (resource, admits) in [
        ("user/admin", false),
        ("role/work*", false),
        ("role/other/*", false),
        ("role/team/*", true),
        ("*", true),
        ("role/team/worker", true),
    ] {
        mount.write("role/app", &bind(&format!("{ACCOUNT}:{resource}"))).await.unwrap();
        let outcome = log_in(&mut mount, &request).await;
        assert_eq!(outcome.is_ok(), admits, "{resource}: {outcome:?}");
    }
    mount.write("config/identity", &json!({"iam_alias": "canonical_arn"})).await.unwrap();
    let login = log_in(&mut mount, &request).await.unwrap();
    assert_eq!(mount.login.alias_custom_metadata["team"], "a");
    assert_eq!(login.alias, format!("{ACCOUNT}:role/worker"));
    assert_eq!(mount.renew_login(&login).await.unwrap().fields.policies, ["app"]);
    // An imported token has neither the path nor the session.
    let unique_id = conclave_provider::decode::<Principal>(&mount.login.private).unwrap().unique_id;
    mount.login.private = crate::import::iam_login(&login.alias, &unique_id, "").unwrap().into();
    mount.write("role/app", &bind(&format!("{ACCOUNT}:role/team/*"))).await.unwrap();
    mount.renew_login(&login).await.unwrap();
    mount.write("role/app", &bind("arn:aws:iam::999999999999:role/team/*")).await.unwrap();
    assert_fails(mount.renew_login(&login).await, "bound_iam_principal_arn");
    // The mount's own account has a role of this name, which must not stand in for it.
    let foreign = bind("arn:aws:iam::999999999999:role/worker");
    assert_fails(mount.write("role/app", &foreign).await, "config/sts/999999999999");
    mount.write("config/sts/123456789012", &json!({"sts_role": arn})).await.unwrap();
    mount.write("role/app", &bind(&arn)).await.unwrap();
    log_in(&mut mount, &request).await.unwrap();
}

pub(super) async fn only_a_plain_request_for_this_server_is_sent(aws: &Aws) {
    let mut mount = aws.mount(crate::auth(), "config/client", &aws.admin).await;
    let config = json!({"iam_server_id_header_value": "prod", "use_sts_region_from_client": true});
    mount.write("config/client", &config).await.unwrap();
    let role = json!({"bound_iam_principal_arn": format!("{ACCOUNT}:user/admin")});
    mount.write("role/app", &role).await.unwrap();
    let good = signed(&aws.cloud, &aws.admin, Some("prod"));
    log_in(&mut mount, &good).await.unwrap();

    let field =
        |name: &str, value: &str| merged(&good, json!({name: BASE64_STANDARD.encode(value)}));
    let header = |login: &Value, name: &str, value: &str| {
        let headers = merged(&login["iam_request_headers"], json!({name: value}));
        merged(login, json!({"iam_request_headers": headers}))
    };
    let authorization = text(&good["iam_request_headers"]["authorization"]);
    let unsigned = signed(&aws.cloud, &aws.admin, None);
    let wrong_key = Credentials::new(&aws.admin.access_key, "wrong", "");
    for (login, expected) in [
        (signed(&aws.cloud, &wrong_key, Some("prod")), "SignatureDoesNotMatch"),
        (signed(&aws.cloud, &aws.admin, Some("staging")), "Server-ID"),
        (header(&unsigned, "X-Vault-AWS-IAM-Server-ID", "prod"), "Server-ID"),
        (header(&good, "X-Vault-AWS-IAM-Server-ID", "prod"), "one value"),
        (header(&good, "X-Amz-Target", "Other"), "allowed_sts_header_values"),
        (
            header(&good, "authorization", &format!("{authorization}, SignedHeaders=a")),
            "exactly one",
        ),
        (header(&good, "authorization", &authorization.replace("/us-", "/s3-us-")), "exactly one"),
        (field("iam_request_body", "Action=AssumeRoleWithWebIdentity"), "GetCallerIdentity"),
        (
            field("iam_request_url", "https://localhost/?Action=GetCallerIdentity"),
            "GetCallerIdentity",
        ),
        (field("iam_request_url", "https://localhost/"), "not an STS URL"),
        (json!({}), "supply either"),
    ] {
        assert_fails(log_in(&mut mount, &login).await, expected);
    }
}
