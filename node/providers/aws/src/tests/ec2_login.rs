//! EC2 logins. OpenSSL signs the identity documents in EC2's formats.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use conclave_cloud::aws::assume_role;
use conclave_mount::Router;
use conclave_mount::testing::Harness;
use conclave_provider::testing::{assert_fails, log_in, merged};
use conclave_testkit::program;
use serde_json::{Value, json};

use super::iam_login::signed;
use super::{ACCOUNT, Aws, text};

pub(super) async fn instances_log_in(aws: &Aws, directory: &Path) {
    let mut mount = aws.mount(crate::auth(), "config/client", &aws.admin).await;
    let (arn, profile) = (aws.create_role("/", "web").await, ("InstanceProfileName", "web"));
    aws.call("iam", "CreateInstanceProfile", &[profile]).await;
    aws.call("iam", "AddRoleToInstanceProfile", &[profile, ("RoleName", "web")]).await;
    // Moto loads EC2 at its first use, which can exceed the time limit of our own client.
    let launch = json!({"ImageId": "ami-1", "MinCount": 1, "MaxCount": 1, "IamInstanceProfile": {"Name": "web"}});
    let launched: Value =
        aws.moto.call("ec2", "run_instances", &launch.to_string()).parse().unwrap();
    let id = text(&launched["Instances"][0]["InstanceId"]);
    let role = json!({"auth_type": "ec2", "bound_ami_id": "ami-1", "bound_iam_role_arn": arn,
        "bound_iam_instance_profile_arn": format!("{ACCOUNT}:instance-profile/*"), "policies": "a,b"});
    mount.write("role/ami-1", &role).await.unwrap();

    let request = each_signature_needs_its_certificate(&mut mount, directory, id).await;
    let stolen = merged(&request, json!({"nonce": null}));
    assert_fails(log_in(&mut mount, &stolen).await, "client nonce mismatch");
    for bound in [
        "account_id",
        "ami_id",
        "ec2_instance_id",
        "iam_instance_profile_arn",
        "iam_role_arn",
        "region",
        "subnet_id",
        "vpc_id",
    ] {
        let other = json!({"auth_type": "ec2", format!("bound_{bound}"): "other"});
        mount.write(&format!("role/{bound}"), &other).await.unwrap();
        let outcome = log_in(&mut mount, &merged(&request, json!({"role": bound}))).await;
        assert_fails(outcome, &format!("'bound_{bound}'"));
    }
    assert!(mount.advance(Duration::from_hours(36 * 24)).await.is_empty());
    let nonce = log_in(&mut mount, &stolen).await.unwrap().metadata["nonce"].clone();
    assert_eq!(
        mount.read(&format!("identity-whitelist/{id}")).await.unwrap()["client_nonce"],
        nonce
    );
    tags_narrow_a_role(aws, &mut mount, id, &merged(&request, json!({"nonce": nonce}))).await;

    let inferred = json!({"auth_type": "iam", "inferred_entity_type": "ec2_instance", "inferred_aws_region": "us-east-1"});
    mount.write("role/app", &merged(&role, inferred)).await.unwrap();
    let session = assume_role(&aws.service("sts"), &aws.admin, &arn, id, "").await.unwrap();
    let login = log_in(&mut mount, &signed(&aws.cloud, &session, None)).await.unwrap();
    aws.call("ec2", "StopInstances", &[("InstanceId.1", id)]).await;
    assert_fails(mount.renew_login(&login).await, "not running");
}

/// Returns a valid login.
async fn each_signature_needs_its_certificate(
    mount: &mut Harness<Router>,
    directory: &Path,
    id: &str,
) -> Value {
    let openssl = |line: &str| {
        let mut openssl = Command::new(program("openssl"));
        let output = openssl.current_dir(directory).args(line.split(' ')).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        BASE64_STANDARD.encode(output.stdout)
    };
    let document = json!({"accountId": "123456789012", "region": "us-east-1", "instanceId": id,
        "imageId": "ami-1", "pendingTime": "2026-01-01T00:00:00Z"})
    .to_string();
    std::fs::write(directory.join("document"), &document).unwrap();
    openssl("dsaparam -out parameters 1024");
    let mut request = Value::Null;
    for (key, hash, field) in [
        ("dsa:parameters", "sha1", "pkcs7"),
        ("rsa:2048", "sha256", "pkcs7"),
        ("rsa:1024", "sha256", "identity"),
    ] {
        let generate =
            format!("req -x509 -nodes -subj /CN=aws -keyout key -out cert -newkey {key}");
        let [other, own] = [(); 2].map(|()| {
            openssl(&generate);
            json!({"aws_public_cert": openssl("x509 -in cert"), "type": field})
        });
        let sign = "cms -sign -stream -binary -outform DER -signer cert -inkey key -in document";
        request = match field {
            "pkcs7" => json!({"nonce": "mine", "pkcs7": openssl(&format!("{sign} -md {hash}"))}),
            _ => json!({"nonce": "mine", "identity": BASE64_STANDARD.encode(&document),
                "signature": openssl("dgst -sha256 -sign key document")}),
        };
        mount.write("config/certificate/aws", &other).await.unwrap();
        assert_fails(log_in(mount, &request).await, "no certificate");
        mount.write("config/certificate/aws", &own).await.unwrap();
        log_in(mount, &request).await.unwrap();

        let mut bytes = BASE64_STANDARD.decode(text(&request[field])).unwrap();
        let year = bytes.windows(5).position(|window| window == b"2026-").unwrap();
        bytes[year] = b'3';
        for bytes in [&bytes[..], &bytes[..year], &b"\x30\x80".repeat(20_000)[..]] {
            let altered = merged(&request, json!({field: BASE64_STANDARD.encode(bytes)}));
            assert_fails(log_in(mount, &altered).await, field);
        }
    }
    request
}

async fn tags_narrow_a_role(aws: &Aws, mount: &mut Harness<Router>, id: &str, request: &Value) {
    let attach = async |tag: &str| {
        let tag = [("ResourceId.1", id), ("Tag.1.Key", "Role"), ("Tag.1.Value", tag)];
        aws.call("ec2", "CreateTags", &tag).await
    };
    mount.write("role/ami-1", &json!({"role_tag": "Role"})).await.unwrap();
    assert_fails(log_in(mount, request).await, "no role tag");
    assert_fails(mount.write("role/ami-1/tag", &json!({"policies": "c"})).await, "subset");
    let tag =
        mount.write("role/ami-1/tag", &json!({"policies": "a", "max_ttl": 60})).await.unwrap();
    let tag = text(&tag["tag_value"]);
    attach(&tag.replace("p=a", "p=b")).await;
    assert_fails(log_in(mount, request).await, "not issued");
    attach(tag).await;
    let login = log_in(mount, request).await.unwrap();
    assert!(login.policies == ["a"] && login.explicit_max_ttl_ms == 60_000);
    mount.renew_login(&login).await.unwrap();

    // An imported tag has standard base64, and an imported token has no role ID.
    let (fields, signature) = tag.rsplit_once(':').unwrap();
    let padded = format!("{fields}:{}=", signature.replace('-', "+").replace('_', "/"));
    attach(&padded).await;
    let mut login = log_in(mount, request).await.unwrap();
    login.metadata.remove("role_id");
    mount.login.private = crate::import::ec2_login("123456789012", "us-east-1", id).into();
    mount.renew_login(&login).await.unwrap();

    mount.write(&format!("roletag-denylist/{tag}"), &Value::Null).await.unwrap();
    for variant in [padded.as_str(), tag] {
        attach(variant).await;
        assert_fails(log_in(mount, request).await, "denied");
    }
}
