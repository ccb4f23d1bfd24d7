//! Logins with cloud identities, against loopback fakes of AWS STS and Azure.

use anyhow::{Context, ensure};
use conclave_fakes::{Azure, Fake, Request};
use conclave_testkit::Response;
use data_encoding::BASE64;
use serde_json::{Value, json};

use super::TestCase;
use crate::response::ResponseExt;

/// CVE-2025-11621 and CVE-2025-59048: a role name was trusted without its account. CVE-2020-16250:
/// a caller chose the STS action, and so the response. CVE-2025-3879: a caller chose the location.
pub(super) async fn cloud_login_trusts_only_the_provider(case: &TestCase) -> anyhow::Result<()> {
    aws(case).await.context("AWS")?;
    azure(case).await.context("Azure")
}

async fn aws(case: &TestCase) -> anyhow::Result<()> {
    let sts = Fake::start(Sts::default(), Sts::respond);
    let mount = enable(case, "aws").await?;
    let config = json!({
        "access_key": "key", "secret_key": "secret", "max_retries": 0,
        "endpoint": sts.url, "iam_endpoint": sts.url, "sts_endpoint": sts.url,
    });
    case.set_up(&format!("{mount}/config/client"), &config).await?;
    let role = json!({
        "auth_type": "iam", "resolve_aws_unique_ids": false,
        "bound_iam_principal_arn": format!("arn:aws:iam::{OWN_ACCOUNT}:role/app"),
    });
    case.set_up(&format!("{mount}/role/app"), &role).await?;
    let log_in = async |account: &str, body: &str| {
        let authorization = format!(
            "AWS4-HMAC-SHA256 Credential={account}/20300101/us-east-1/sts/aws4_request, \
             SignedHeaders=host, Signature=00"
        );
        let login = json!({
            "role": "app", "iam_http_request_method": "POST",
            "iam_request_url": BASE64.encode(format!("{}/", sts.url).as_bytes()),
            "iam_request_body": BASE64.encode(body.as_bytes()),
            "iam_request_headers": {"Authorization": authorization},
        });
        case.anonymous().post(&format!("{mount}/login"), &login).await
    };
    log_in(OWN_ACCOUNT, IDENTIFY).await?.check_ok("the bound role")?;
    check_refused(log_in("222222222222", IDENTIFY).await?, "bound_iam_principal_arn")?;

    let sent = sts.state().requests;
    for body in ["Action=AssumeRoleWithWebIdentity".into(), format!("{IDENTIFY}&Action=AssumeRole")]
    {
        check_refused(log_in(OWN_ACCOUNT, &body).await?, "must be a GetCallerIdentity")?;
    }
    ensure!(sts.state().requests == sent, "another action was sent to STS");
    sts.state().nests_response = true;
    check_refused(log_in(OWN_ACCOUNT, IDENTIFY).await?, "did not return a GetCallerIdentity")
}

/// Every caller is the role `app`, in the account that its access key names.
#[derive(Default)]
struct Sts {
    requests: usize,
    /// Whether the identity is only a part of another response.
    nests_response: bool,
}

impl Sts {
    fn respond(&mut self, request: &Request) -> (u16, Value) {
        self.requests += 1;
        let account = request.get("authorization").split(['=', '/']).nth(1).unwrap_or_default();
        let identity = format!(
            "<GetCallerIdentityResponse><GetCallerIdentityResult>\
             <Arn>arn:aws:sts::{account}:assumed-role/app/job</Arn><UserId>AROA:job</UserId>\
             </GetCallerIdentityResult></GetCallerIdentityResponse>"
        );
        let body =
            if self.nests_response { format!("<Other>{identity}</Other>") } else { identity };
        (200, body.into())
    }
}

async fn azure(case: &TestCase) -> anyhow::Result<()> {
    let azure = case.shared.azure.as_ref().context("the nodes have no Azure endpoint")?;
    let mount = enable(case, "azure").await?;
    let config = json!({
        "tenant_id": "tenant", "client_id": "root", "client_secret": "first-secret",
        "resource": "https://management.azure.com/",
    });
    case.set_up(&format!("{mount}/config"), &config).await?;
    case.set_up(&format!("{mount}/role/web"), &json!({"bound_locations": "westeurope"})).await?;
    let abroad = Azure::VM.replace("web", "abroad");
    let machine = json!({"location": "eastus", "identity": {"principalId": "web-id"}});
    azure.state().objects.insert(abroad[1..].into(), machine);
    let log_in = async |resource: &str, vm_name: &str| {
        let mut claims = Azure::claims();
        claims["xms_az_rid"] = json!(resource);
        let jwt = azure.state().signer.sign(&claims);
        let login = json!({"role": "web", "jwt": jwt, "vm_name": vm_name});
        case.anonymous().post(&format!("{mount}/login"), &login).await
    };
    log_in(Azure::VM, "web").await?.check_ok("a machine in the bound location")?;
    check_refused(log_in(&abroad, "abroad").await?, "bound_locations")?;
    check_refused(log_in(&abroad, "web").await?, "'vm_name' does not match")
}

/// Enables an auth method, and returns its path.
async fn enable(case: &TestCase, kind: &str) -> anyhow::Result<String> {
    let mount = format!("auth/{}", case.named(kind));
    case.set_up(&format!("sys/{mount}"), &json!({"type": kind})).await?;
    Ok(mount)
}

fn check_refused(response: Response, cause: &str) -> anyhow::Result<()> {
    let response = response.check_4xx(cause)?;
    ensure!(
        response.text().contains(cause),
        "refused for another cause than {cause:?}: {response}"
    );
    Ok(())
}

const OWN_ACCOUNT: &str = "111111111111";
const IDENTIFY: &str = "Action=GetCallerIdentity&Version=2011-06-15";
