//! Cloud logins with the CLI and the agent, and cloud credentials, against Moto and loopback fakes.

mod hostile;

use conclave_e2e::{Api, Cluster, run};
use conclave_fakes::{Azure, Fake, Google};
use conclave_testkit::{Moto, program, wait_for};
use serde_json::{Value, json};

fn enable(cluster: &Cluster, kind: &str) -> Api {
    let api = cluster.api();
    api.post(&format!("sys/auth/{kind}"), json!({"type": kind}));
    api.post(&format!("sys/mounts/{kind}"), json!({"type": kind}));
    api
}

/// Runs `conclave login`, renews the token and returns its metadata.
#[track_caller]
fn log_in(cluster: &Cluster, arguments: &str, environment: &[(&str, &str)]) -> Value {
    let mut login = cluster.cli(&["login", "-token-only"]);
    let token = run(login.args(arguments.split(' ')).envs(environment.iter().copied()));
    let renewed = cluster.api().with_token(&token).post("auth/token/renew-self", json!({}));
    renewed["auth"]["metadata"].clone()
}

fn revoke(api: &Api, secret: &Value) {
    api.post("sys/leases/revoke", json!({"lease_id": secret["lease_id"], "sync": true}));
}

fn aws_config(moto: &Moto) -> Value {
    json!({
        "access_key": moto.access_key, "secret_key": moto.secret_key,
        "iam_endpoint": moto.endpoint, "sts_endpoint": moto.endpoint,
    })
}

#[test]
#[ignore = "needs moto"]
fn an_issued_aws_key_logs_in_until_the_next_leader_revokes_it() {
    let mut cluster = Cluster::start(3);
    let moto = Moto::start(cluster.directory());
    enable(&cluster, "aws");
    let api = cluster.follower();
    api.post("aws/config/root", aws_config(&moto));
    let rotated = api.post("aws/config/rotate-root", json!({}));
    assert_eq!(rotated["data"]["access_key"], api.get("aws/config/root")["data"]["access_key"]);
    api.post("aws/roles/app", json!({"credential_type": "iam_user"}));
    let issued = api.get("aws/creds/app");
    let [id, secret] =
        ["access_key", "secret_key"].map(|name| issued["data"][name].as_str().unwrap());
    let key = [("AWS_ACCESS_KEY_ID", id), ("AWS_SECRET_ACCESS_KEY", secret)];

    api.post("auth/aws/config/client", aws_config(&moto));
    api.post("auth/aws/config/client", json!({"iam_server_id_header_value": "prod"}));
    api.post(
        "auth/aws/role/app",
        json!({"bound_iam_principal_arn": "arn:aws:iam::123456789012:user/vault-*"}),
    );
    let arguments = "-method=aws role=app header_value=prod";
    assert_eq!(log_in(&cluster, arguments, &key)["account_id"], "123456789012");
    let config = json!({"exit_after_auth": true, "auto_auth": {
        "method": [{"type": "aws", "exit_on_err": true,
            "config": {"type": "iam", "role": "app", "header_value": "prod"}}],
        "sink": [{"type": "file", "config": {"path": "token"}}],
    }});
    std::fs::write(cluster.directory().join("agent.json"), config.to_string()).unwrap();
    run(cluster.cli(&["agent", "-config=agent.json"]).envs(key));
    let token = std::fs::read_to_string(cluster.directory().join("token")).unwrap();
    assert_eq!(
        api.with_token(&token).get("auth/token/lookup-self")["data"]["path"],
        "auth/aws/login"
    );

    cluster.kill_leader();
    cluster.api().retrying(&[503]).wait_for_status("aws/roles/app", 200);
    revoke(&cluster.api(), &issued);
    let refused = cluster.cli(&["login"]).args(arguments.split(' ')).envs(key).output().unwrap();
    assert!(
        String::from_utf8_lossy(&refused.stderr).contains("InvalidClientTokenId"),
        "{refused:?}"
    );
    assert!(!cluster.log().contains(secret) && !cluster.log().contains(&moto.secret_key));
}

#[test]
#[ignore = "needs openssl"]
fn an_ec2_instance_logs_in_with_its_identity_document() {
    let cluster = Cluster::shared();
    let api = enable(&cluster, "aws");
    let file = |name| cluster.directory().join(name);
    let document = json!({"accountId": "1", "region": "us-east-1", "instanceId": "i-1",
        "imageId": "ami-1", "pendingTime": "2026-01-01T00:00:00Z"});
    std::fs::write(file("document"), document.to_string()).unwrap();
    let openssl = |line: &str| run(cluster.command(program("openssl")).args(line.split(' ')));
    openssl("req -x509 -newkey rsa:2048 -nodes -subj /CN=aws -keyout key -out certificate");
    openssl(
        "cms -sign -stream -binary -outform DER -signer certificate -inkey key -in document -out signed",
    );
    let aws = Fake::start(openssl("base64 -in signed"), |signed, request| match &*request.path {
        "latest/api/token" => (200, json!("session")),
        "latest/dynamic/instance-identity/rsa2048" => (200, json!(signed)),
        _ => (200, json!(RUNNING_INSTANCE)),
    });
    let certificate = std::fs::read_to_string(file("certificate")).unwrap();
    api.post("auth/aws/config/certificate/test", json!({"aws_public_cert": certificate}));
    api.post(
        "auth/aws/config/client",
        json!({"access_key": "id", "secret_key": "secret",
        "endpoint": aws.url, "iam_endpoint": aws.url, "sts_endpoint": aws.url}),
    );
    api.post("auth/aws/role/web", json!({"auth_type": "ec2", "bound_account_id": "1"}));
    let metadata = [METADATA_ON, ("AWS_EC2_METADATA_SERVICE_ENDPOINT", &aws.url)];
    for _ in 0..2 {
        let login = log_in(&cluster, "-method=aws type=ec2 role=web nonce=mine", &metadata);
        assert_eq!(login["auth_type"], "ec2");
    }
}

#[test]
fn azure_works_with_identity_tokens_instead_of_a_secret() {
    let azure = Azure::start();
    let endpoints =
        ["AZURE_AUTHORITY_HOST", "AZURE_GRAPH_ENDPOINT", "AZURE_RESOURCE_MANAGER_ENDPOINT"];
    let cluster =
        Cluster::start_in(&endpoints.map(|name| (name, &*azure.url)), 1, &["--plain-http"], "");
    let api = enable(&cluster, "azure");
    let mut config =
        json!({"tenant_id": "tenant", "client_id": "root", "identity_token_audience": "entra"});
    api.post("azure/config", config.clone());
    config["resource"] = json!("https://management.azure.com/");
    api.post("auth/azure/config", config);
    api.post("auth/azure/role/web", json!({"bound_locations": "westeurope"}));
    let metadata = [METADATA_ON, ("AZURE_POD_IDENTITY_AUTHORITY_HOST", &azure.url)];
    assert_eq!(log_in(&cluster, "-method=azure role=web", &metadata)["vm_name"], "web");
    assert_eq!(azure.state().assertion.split('.').count(), 3);

    let before = azure.state().objects.clone();
    let roles = json!([{"role_name": "Reader", "scope": "/subscriptions/sub"}]).to_string();
    api.post("azure/roles/app", json!({"azure_roles": roles, "permanently_delete": true}));
    let issued = api.get("azure/creds/app");
    let [id, secret] =
        ["client_id", "client_secret"].map(|name| issued["data"][name].as_str().unwrap());
    assert!(azure.state().accepts(id, secret));
    revoke(&api, &issued);
    assert_eq!(azure.state().objects, before);

    azure.state().failure = Some(("addPassword", 403, "Authorization_RequestDenied"));
    assert_eq!(api.request("GET", "azure/creds/app", Value::Null).0, 400);
    wait_for("the clean-up", || (azure.state().objects == before).then_some(()));
    api.get("azure/creds/app");
    api.ok("DELETE", "sys/mounts/azure", Value::Null);
    wait_for("the revocation", || (azure.state().objects == before).then_some(()));
}

#[test]
fn gcp_accounts_and_instances_log_in_and_keys_are_leased() {
    let (google, cluster) = (Google::start(), Cluster::shared());
    let (api, url) = (enable(&cluster, "gcp"), google.url.as_str());
    let key = google.state().key_file(url);
    let services = ["api", "iam", "iamcredentials", "crm", "compute", "oauth2", "sts"];
    let config = json!({"credentials": key, "custom_endpoint": services.map(|name| format!("{name}={url}"))});
    api.post("auth/gcp/config", config.clone());
    api.post("auth/gcp/role/job", json!({"type": "iam", "bound_service_accounts": Google::ROOT}));
    api.post("auth/gcp/role/web", json!({"type": "gce", "bound_labels": "env:prod"}));
    let signing =
        [("GOOGLE_CREDENTIALS", &*key), ("CLOUDSDK_API_ENDPOINT_OVERRIDES_IAMCREDENTIALS", url)];
    for arguments in ["-method=gcp role=job", "-method=gcp role=job service_account=1"] {
        assert_eq!(log_in(&cluster, arguments, &signing)["service_account_email"], Google::ROOT);
    }
    let metadata = [METADATA_ON, ("GCE_METADATA_HOST", url.trim_start_matches("http://"))];
    assert_eq!(log_in(&cluster, "-method=gcp role=web", &metadata)["instance_name"], "web");

    api.post("gcp/config", config);
    api.post(
        "gcp/roleset/app",
        json!({"project": "app", "secret_type": "service_account_key",
        "bindings": r#"resource "projects/app" { roles = ["roles/viewer"] }"#}),
    );
    let issued = api.post("gcp/roleset/app/key", json!({"ttl": "1h"}));
    assert_eq!((issued["lease_duration"].as_u64(), google.state().keys.len()), (Some(3600), 2));
    revoke(&api, &issued);
    assert_eq!(google.state().keys.len(), 1);
}

/// Used only together with the address of a fake metadata service.
const METADATA_ON: (&str, &str) = ("CONCLAVE_CLOUD_METADATA", "on");

const RUNNING_INSTANCE: &str = "<DescribeInstancesResponse><reservationSet><item>\
    <ownerId>1</ownerId><instancesSet><item><instanceId>i-1</instanceId>\
    <instanceState><name>running</name></instanceState></item></instancesSet>\
    </item></reservationSet></DescribeInstancesResponse>";
