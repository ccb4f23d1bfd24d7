//! What Moto cannot show: other accounts, odd responses, paging, outages and unsigned STS calls.

use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use conclave_cloud::Cloud;
use conclave_cloud::aws::Credentials;
use conclave_fakes::Fake;
use conclave_provider::testing::{assert_fails, log_in};
use serde_json::{Value, json};

use super::iam_login::signed;
use super::mount;

fn xml(action: &str, result: &str) -> Value {
    json!(format!("<{action}Response><{action}Result>{result}</{action}Result></{action}Response>"))
}

#[tokio::test]
async fn a_namesake_or_an_embedded_identity_does_not_log_in() {
    let caller = |account: u8, id: &str| {
        let arn = format!("arn:aws:sts::{account}:assumed-role/web/job");
        xml("GetCallerIdentity", &format!("<Arn>{arn}</Arn><UserId>{id}:job</UserId>"))
    };
    let aws = Fake::start(caller(1, "ID"), |caller, request| match request.get("Action") {
        "GetRole" => (200, xml("GetRole", ROLE)),
        _ => (200, caller.clone()),
    });
    let mut mount = mount(crate::auth(), &aws.url);
    mount.write("config/client", &json!({"access_key": "a", "secret_key": "b"})).await.unwrap();
    let arns = ["arn:aws:iam::1:role/prod/*", "arn:aws:iam::2:role/prod/*"];
    mount.write("role/app", &json!({"bound_iam_principal_arn": arns})).await.unwrap();
    let cloud = Cloud::new(mount.services.network.clone(), mount.services.ports.clone());
    let request = signed(&cloud, &Credentials::new("a", "b", ""), None);
    log_in(&mut mount, &request).await.unwrap();
    let presigned = json!({"role": "app", "iam_http_request_method": "GET",
        "iam_request_url": BASE64_STANDARD.encode(PRESIGNED), "iam_request_headers": {}});
    log_in(&mut mount, &presigned).await.unwrap();
    for (response, expected) in [
        (caller(2, "ID"), "no access to account 2"),
        (caller(3, "ID"), "bound_iam_principal_arn"),
        (caller(1, "OTHER"), "replaced"),
        (json!({"subject": caller(1, "ID")}), "did not return"),
        (json!(caller(1, "ID").to_string()), "did not return"),
    ] {
        *aws.state() = response;
        assert_fails(log_in(&mut mount, &request).await, expected);
    }
}

#[tokio::test]
async fn a_federated_mount_reads_every_page_and_falls_back_to_another_region() {
    let aws = Fake::start(Vec::<String>::new(), |seen, request| {
        let (action, marker) = (request.get("Action"), request.get("Marker"));
        let result = match action {
            "ListAttachedGroupPolicies" => format!(
                "<AttachedPolicies><member><PolicyArn>p{marker}</PolicyArn></member></AttachedPolicies>\
                 <IsTruncated>{}</IsTruncated><Marker>2</Marker>",
                marker.is_empty()
            ),
            "ListGroupPolicies" => "<PolicyNames/>".into(),
            "AssumeRole" if !request.get("authorization").contains("/eu-west-1/") => {
                return (503, Value::Null);
            }
            _ => SESSION.into(),
        };
        let fields = ["WebIdentityToken", "PolicyArns.member.2.arn", "DurationSeconds"];
        seen.extend(
            fields.map(|name| request.get(name).to_owned()).into_iter().filter(|v| !v.is_empty()),
        );
        (200, xml(action, &result))
    });
    let mut mount = mount(crate::engine(), &aws.url);
    mount.is_tenant = true;
    let role = json!({"credential_type": "assumed_role", "role_arns": "r", "iam_groups": "g"});
    mount.write("roles/app", &role).await.unwrap();
    assert_fails(mount.read("sts/app").await, "only the root namespace");
    let config = json!({"identity_token_audience": "sts", "role_arn": "r", "region": "us-east-1",
        "sts_fallback_regions": "eu-west-1", "max_retries": "0"});
    mount.write("config/root", &config).await.unwrap();
    mount.write("sts/app", &json!({"ttl": "15m"})).await.unwrap();
    assert_eq!(*aws.state(), ["identity-token:sts:3600", "p2", "900"]);
    let key = json!({"access_key": "a", "secret_key": "b"});
    assert_fails(mount.write("config/root", &key).await, "only one of");
}

fn refusal(status: u16, code: &str) -> (u16, Value) {
    (status, json!(format!("<Error><Code>{code}</Code></Error>")))
}

#[tokio::test]
async fn a_principal_is_looked_up_in_its_own_partition() {
    let aws = Fake::start(String::new(), |seen, request| {
        *seen = format!("{} {}", request.get("host"), request.get("authorization"));
        (200, xml("GetRole", &ROLE.replace("arn:aws:", "arn:aws-eusc:")))
    });
    let mut mount = mount(crate::auth(), &aws.url);
    mount.write("config/client", &json!({"access_key": "a", "secret_key": "b"})).await.unwrap();
    let role = json!({"bound_iam_principal_arn": "arn:aws-eusc:iam::1:role/web"});
    mount.write("role/app", &role).await.unwrap();
    let seen = aws.state().clone();
    assert!(
        seen.starts_with("iam.eusc-de-east-1.amazonaws.eu ")
            && seen.contains("/eusc-de-east-1/iam/")
    );
}

#[tokio::test]
async fn a_denied_revocation_succeeds_only_if_the_user_is_gone() {
    let aws = Fake::start((), |(), request| match request.get("Action") {
        "ListUsers" => {
            let user =
                "<member><Arn>arn:aws:iam::1:user/leased/kept</Arn><UserId>ID</UserId></member>";
            (200, xml("ListUsers", &format!("<Users>{user}</Users>")))
        }
        _ => refusal(403, "AccessDenied"),
    });
    let mut mount = mount(crate::engine(), &aws.url);
    mount.write("config/root", &json!({"access_key": "a", "secret_key": "b"})).await.unwrap();
    let [gone, kept] = ["gone", "kept"].map(|name| mount.lease("", name.into(), Duration::ZERO));
    mount.revoke(&gone).await.unwrap();
    assert_fails(mount.revoke(&kept).await, "AccessDenied");
}

#[tokio::test]
async fn a_user_that_added_a_password_and_an_mfa_device_is_revoked() {
    let aws = Fake::start(vec!["DeleteLoginProfile", "DeactivateMFADevice"], |needed, request| {
        let action = request.get("Action");
        needed.retain(|step| *step != action);
        match action {
            "DeleteUser" if !needed.is_empty() => refusal(409, "DeleteConflict"),
            "ListMFADevices" => {
                let device =
                    "<member><UserName>u</UserName><SerialNumber>1</SerialNumber></member>";
                (200, xml(action, &format!("<MFADevices>{device}</MFADevices>")))
            }
            "ListSSHPublicKeys" => refusal(403, "AccessDenied"),
            _ => (200, xml(action, "<Groups/>")),
        }
    });
    let mut mount = mount(crate::engine(), &aws.url);
    mount.write("config/root", &json!({"access_key": "a", "secret_key": "b"})).await.unwrap();
    let lease = mount.lease("", "u".into(), Duration::ZERO);
    mount.revoke(&lease).await.unwrap();
    assert!(aws.state().is_empty());
}

const PRESIGNED: &str = "https://sts.amazonaws.com/?Action=GetCallerIdentity&X-Amz-Signature=0\
    &X-Amz-Credential=a%2F20260101%2Fus-east-1%2Fsts%2Faws4_request&X-Amz-SignedHeaders=host";
const ROLE: &str = "<Role><Arn>arn:aws:iam::1:role/prod/web</Arn><RoleId>ID</RoleId></Role>";
const SESSION: &str = "<Credentials><AccessKeyId>a</AccessKeyId><SecretAccessKey>b</SecretAccessKey>\
    <SessionToken>c</SessionToken><Expiration>2100-01-01T00:00:00Z</Expiration></Credentials>";
