//! The loopback servers that the configured engines and auth methods talk to.

use std::path::Path;
use std::process::Command;

use anyhow::Result;
use conclave_e2e::run;
use conclave_fakes::{Azure, Fake, Google, Request};
use conclave_testkit::{Postgres, Slapd, program};
use serde_json::{Value, json};

pub(super) struct Services {
    postgres: Postgres,
    slapd: Slapd,
    aws: Fake<()>,
    azure: Fake<Azure>,
    google: Fake<Google>,
    kubernetes: Fake<()>,
    /// PostgreSQL's certificate. Resources that need any valid certificate use it too.
    certificate: String,
    /// The certificate and key to which the second apply changes.
    other: (String, String),
}

impl Services {
    pub(super) fn start(directory: &Path) -> Result<Self> {
        let (certificate, key) = self_signed(directory, "server")?;
        let files = [("server.crt", certificate.as_str()), ("server.key", &key)];
        let postgres = Postgres::start_with(&["ssl=on"], &files);
        postgres.query("CREATE ROLE app LOGIN").map_err(anyhow::Error::msg)?;
        let token = |(): &mut (), _: &Request| (201, json!({"status": {"token": "example"}}));
        Ok(Self {
            postgres,
            slapd: Slapd::start(directory),
            aws: Fake::start((), aws),
            azure: Azure::start(),
            google: Google::start(),
            kubernetes: Fake::start((), token),
            certificate,
            other: self_signed(directory, "other")?,
        })
    }

    /// The users that the database engine has created and not dropped.
    pub(super) fn leased_users(&self) -> Result<String> {
        let query = "SELECT rolname FROM pg_roles WHERE rolname LIKE 'v-%'";
        self.postgres.query(query).map_err(anyhow::Error::msg)
    }

    /// The node's environment. No field of Azure's mounts sets these addresses.
    pub(super) fn environment(&self) -> [(&str, &str); 3] {
        ["AZURE_AUTHORITY_HOST", "AZURE_GRAPH_ENDPOINT", "AZURE_RESOURCE_MANAGER_ENDPOINT"]
            .map(|name| (name, self.azure.url.as_str()))
    }

    /// The value of the configuration's variable `services`.
    pub(super) fn variables(&self) -> Value {
        json!({
            "aws": self.aws.url,
            "azure": self.azure.url,
            "certificate": self.certificate,
            "google": self.google.url,
            "google_key": self.google.state().key_file(&self.google.url),
            "kubernetes": self.kubernetes.url,
            "ldap": self.slapd.url,
            "ldap_password": Slapd::PASSWORD,
            "other_certificate": self.other.0,
            "other_key": self.other.1,
            "postgres": self.postgres.connection_url(),
            "postgres_password": Postgres::PASSWORD,
        })
    }
}

/// A certificate for the loopback address, and its key.
fn self_signed(directory: &Path, name: &str) -> Result<(String, String)> {
    let request = format!(
        "req -x509 -newkey rsa:2048 -nodes -subj /CN={name} -keyout {name}.key -out {name}.crt \
         -addext subjectAltName=IP:127.0.0.1"
    );
    run(Command::new(program("openssl")).args(request.split(' ')).current_dir(directory));
    let read = |extension| std::fs::read_to_string(directory.join(name).with_extension(extension));
    Ok((read("crt")?, read("key")?))
}

/// Grants every IAM and STS request. Moto would need a signed login, which Terraform cannot make.
fn aws((): &mut (), request: &Request) -> (u16, Value) {
    let user = "<Arn>arn:aws:iam::123456789012:user/job</Arn><UserId>AIDAEXAMPLE</UserId>";
    let key = "<AccessKeyId>AKIAEXAMPLE</AccessKeyId><SecretAccessKey>example</SecretAccessKey>";
    let action = request.get("Action");
    let result = match action {
        "GetCallerIdentity" => format!("{user}<Account>123456789012</Account>"),
        "GetUser" => format!("<User>{user}</User>"),
        "ListAccessKeys" => "<AccessKeyMetadata/>".to_owned(),
        "CreateAccessKey" => format!("<AccessKey>{key}</AccessKey>"),
        "AssumeRole" | "AssumeRoleWithWebIdentity" => format!(
            "<Credentials>{key}<SessionToken>example</SessionToken>\
             <Expiration>2099-01-01T00:00:00Z</Expiration></Credentials>"
        ),
        _ => String::new(),
    };
    let result = format!("<{action}Result>{result}</{action}Result>");
    (200, json!(format!("<{action}Response>{result}</{action}Response>")))
}
