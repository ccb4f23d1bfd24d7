//! Logins that another server verifies: AWS IAM and LDAP.

use std::path::PathBuf;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use conclave_fakes::Fake;
use conclave_testkit::Slapd;
use serde_json::{Value, json};

use crate::cluster::{Cluster, Tuning};
use crate::http::Repeat;
use crate::load::{self, Mode};
use crate::openbao::OpenBao;
use crate::rounds::{Goal, Rounds, Schedule};

/// `conclave-benches aws-login` and `ldap-login`
#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    schedule: Schedule,
    /// Concurrent clients.
    #[arg(long, default_value_t = 32, value_parser = crate::rounds::positive)]
    clients: usize,
    /// Alternate with three nodes of this Vault program.
    #[arg(long, value_name = "PATH")]
    vault: Option<PathBuf>,
}

/// STS is a loopback stub, because an emulator would be slower than either server.
pub(crate) async fn aws(arguments: Arguments) -> anyhow::Result<()> {
    let sts = Fake::start((), |_, _| (200, IDENTITY.into()));
    let url = &sts.url;
    let config = json!({
        "access_key": "id", "secret_key": "secret", "sts_region": "us-east-1",
        "endpoint": url, "iam_endpoint": url, "sts_endpoint": url,
    });
    let arn = "arn:aws:iam::123456789012:user/bench";
    let role = json!({"bound_iam_principal_arn": arn, "resolve_aws_unique_ids": false});
    let setup = [
        ("sys/auth/aws", json!({"type": "aws"})),
        ("auth/aws/config/client", config),
        ("auth/aws/role/bench", role),
    ];
    run(arguments, "AWS", &setup, "auth/aws/login", login_body(url)).await
}

/// Each login searches OpenLDAP for the user, binds, and finds two groups.
pub(crate) async fn ldap(arguments: Arguments) -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let slapd = Slapd::start(directory.path());
    let setup = [
        ("sys/auth/ldap", json!({"type": "ldap"})),
        ("auth/ldap/config", slapd.config()),
        ("auth/ldap/groups/engineers", json!({"policies": "default"})),
    ];
    let body = json!({"password": Slapd::PASSWORD}).to_string();
    run(arguments, "LDAP", &setup, "auth/ldap/login/alice", body.into()).await
}

/// Measures logins at the leader, with a file audit device.
async fn run(
    Arguments { schedule, clients, vault }: Arguments,
    method: &str,
    setup: &[(&str, Value)],
    path: &'static str,
    body: Bytes,
) -> anyhow::Result<()> {
    let vault = OpenBao::start_vault_if(vault.as_deref())?;
    let cluster = Cluster::start_audited(Tuning::default())?;
    let mut systems = vec![(format!("{method} login"), cluster.target()?)];
    systems.extend(vault.iter().map(|vault| (format!("Vault: {method} login"), vault.target())));
    for (_, target) in &systems {
        for (path, body) in setup {
            target.api().post(path, body.clone());
        }
    }
    let mut rounds = Rounds::new(&schedule);
    let series = rounds.alternate(&systems, async |(name, target)| {
        let client = |connection| Repeat { connection, method: "PUT", path, body: body.clone() };
        let workers = target.nodes[0].with_token("").workers(clients, client).await?;
        load::run(name, workers, Mode::ClosedLoop, schedule.duration(), &target.pids).await
    });
    if let [ours, theirs] = &series.await?[..] {
        let ratio = ours.rate_ratio_to(theirs);
        let title = format!("{method} logins/s, relative to Vault");
        rounds.add_ratio(&title, clients, ratio, Goal::AtLeast(1.0));
    }
    drop(vault);
    cluster.stop()?;
    rounds.finish()
}

fn login_body(url: &str) -> Bytes {
    let signature = "AWS4-HMAC-SHA256 Credential=id/20260101/us-east-1/sts/aws4_request, \
                     SignedHeaders=host, Signature=00";
    let headers = json!({"Authorization": [signature]});
    let body = json!({
        "role": "bench",
        "iam_http_request_method": "POST",
        "iam_request_url": BASE64_STANDARD.encode(format!("{url}/")),
        "iam_request_headers": BASE64_STANDARD.encode(headers.to_string()),
        "iam_request_body": BASE64_STANDARD.encode("Action=GetCallerIdentity&Version=2011-06-15"),
    });
    body.to_string().into()
}

const IDENTITY: &str = "<GetCallerIdentityResponse><GetCallerIdentityResult>\
    <Arn>arn:aws:iam::123456789012:user/bench</Arn><UserId>AIDABENCH</UserId>\
    <Account>123456789012</Account></GetCallerIdentityResult></GetCallerIdentityResponse>";
