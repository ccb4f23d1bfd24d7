//! `conclave ssh`: gets a certificate or a one-time password, then runs `ssh` with it.

use std::net::ToSocketAddrs;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use clap::{Args, ValueEnum};
use conclave_agent::child;
use conclave_sdk::ErrorCode;
use serde_json::{Value, json};
use tokio::process::Command;

use crate::{Api, Context, Failure, Output, Response, path};

#[derive(Debug, Args)]
pub(crate) struct Ssh {
    /// Credential type [default: the role's type if the token may read it, otherwise otp]
    #[arg(long, value_enum, ignore_case = true)]
    mode: Option<Mode>,
    /// Role to use [default: the only OTP role that allows the host]
    #[arg(long, value_name = "NAME", required_if_eq("mode", "ca"))]
    role: Option<String>,
    /// Path of the SSH secrets engine
    #[arg(long, value_name = "PATH", default_value = "ssh")]
    mount_point: String,
    /// Print the credential instead of connecting
    #[arg(long)]
    no_exec: bool,
    /// With -no-exec, print only this field
    #[arg(long, value_name = "FIELD")]
    field: Option<String>,
    /// Private key [default: ~/.ssh/id_rsa, id_ecdsa or id_ed25519]
    #[arg(long, value_name = "FILE")]
    private_key_path: Option<String>,
    /// Public key to sign [default: the private key's path with .pub]
    #[arg(long, value_name = "FILE")]
    public_key_path: Option<String>,
    /// Comma-separated principals of the certificate [default: the remote user]
    #[arg(long, value_name = "NAMES")]
    valid_principals: Option<String>,
    /// Verify the host's certificate with the CA of this SSH secrets engine
    #[arg(long, value_name = "PATH", env = "VAULT_SSH_HOST_KEY_MOUNT_POINT")]
    host_key_mount_point: Option<String>,
    /// Host patterns that this CA is trusted for
    #[arg(
        long,
        value_name = "PATTERNS",
        default_value = "*",
        env = "VAULT_SSH_HOST_KEY_HOSTNAMES"
    )]
    host_key_hostnames: String,
    /// Value of ssh's StrictHostKeyChecking option
    #[arg(long, value_name = "VALUE", env = "VAULT_SSH_STRICT_HOST_KEY_CHECKING")]
    strict_host_key_checking: Option<String>,
    /// Value of ssh's UserKnownHostsFile option
    #[arg(long, value_name = "FILE", env = "VAULT_SSH_USER_KNOWN_HOSTS_FILE")]
    user_known_hosts_file: Option<PathBuf>,
    /// The OpenSSH client to run
    #[arg(long, value_name = "PROGRAM", default_value = "ssh", env = "VAULT_SSH_EXECUTABLE")]
    ssh_executable: String,
    /// Arguments for ssh: the destination, then any options and a command
    #[arg(value_name = "USER@HOST", required = true, trailing_var_arg = true)]
    arguments: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Mode {
    Ca,
    Otp,
}

/// Where `ssh` will connect, after it has read its configuration.
struct Destination {
    user: String,
    host: String,
    port: String,
}

impl Ssh {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        context.refuse_wrapping()?;
        let (format, api) = (context.format()?, context.api().await?);
        let (mount, destination) = (path::clean(&self.mount_point)?, self.destination().await?);
        let mode = self.mode(&api, &mount).await;
        let credential = match mode {
            Mode::Ca => self.sign(&api, &mount, &destination).await?,
            Mode::Otp => self.password(&api, &mount, &destination).await?,
        };
        if self.no_exec {
            return credential.show(format, self.field.as_deref());
        }
        let directory = tempfile::tempdir().map_err(cannot("create a temporary directory"))?;
        let mut command = match mode {
            Mode::Ca => self.with_certificate(&credential, directory.path())?,
            Mode::Otp => self.with_password(&credential, &destination).await,
        };
        command.args(self.host_options(&api, directory.path()).await?).args(&self.arguments);
        let mut signals = child::Signals::listen().map_err(cannot("handle signals"))?;
        let mut process = command.spawn().map_err(cannot("run ssh"))?;
        let code = child::wait(&mut process, &mut signals).await.map_err(cannot("wait for ssh"))?;
        // An unused password must not stay valid.
        if !credential.lease_id.is_empty() {
            let lease = json!({"lease_id": credential.lease_id});
            if api.write("revoking the password", "sys/leases/revoke", &lease).await.is_err()
                && code != 0
            {
                eprintln!(
                    "The password could not be revoked. If unused, it is valid until its lease expires."
                );
            }
        }
        Ok(Output::silent().with_code(code))
    }

    async fn destination(&self) -> Result<Destination, Failure> {
        let mut command = Command::new(&self.ssh_executable);
        let output = command.arg("-G").args(&self.arguments).stdin(Stdio::null()).output().await;
        let output = output.map_err(cannot(&format!("run {}", self.ssh_executable)))?;
        let [settings, errors] =
            [&output.stdout, &output.stderr].map(|out| String::from_utf8_lossy(out));
        let setting = |name: &str| {
            let value =
                settings.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
            value.map(str::to_owned).ok_or_else(|| {
                Failure::local(format!("ssh refused the arguments: {}", errors.trim()))
            })
        };
        Ok(Destination {
            user: setting("user")?,
            host: setting("hostname")?,
            port: setting("port")?,
        })
    }

    async fn mode(&self, api: &Api, mount: &str) -> Mode {
        let (None, Some(role)) = (self.mode, &self.role) else {
            return self.mode.unwrap_or(Mode::Otp);
        };
        match api.read(&format!("{mount}/roles/{role}"), &Default::default()).await {
            Ok(Some(role)) if role.data["key_type"] == "ca" => Mode::Ca,
            _ => Mode::Otp,
        }
    }

    /// Requests OpenSSH's usual permissions, and falls back to the role's default extensions.
    async fn sign(&self, api: &Api, mount: &str, to: &Destination) -> Result<Response, Failure> {
        let file = self
            .public_key_path
            .as_deref()
            .map_or_else(|| self.private_key().with_added_extension("pub"), expand_home);
        let key = crate::input::file(&file).map_err(cannot(&format!("read {}", file.display())))?;
        let permissions =
            ["X11-forwarding", "agent-forwarding", "port-forwarding", "pty", "user-rc"];
        let mut body = json!({
            "public_key": key,
            "valid_principals": self.valid_principals.as_ref().unwrap_or(&to.user),
            "extensions": Value::from_iter(permissions.map(|name| (format!("permit-{name}"), ""))),
        });
        let path = format!("{mount}/sign/{}", self.role.as_deref().unwrap_or_default());
        match api.write("signing the public key", &path, &body).await {
            Err(failure) if failure.code() == Some(ErrorCode::InvalidRequest) => {
                body["extensions"] = json!({});
                api.write("signing the public key", &path, &body).await
            }
            signed => signed,
        }
    }

    async fn password(
        &self,
        api: &Api,
        mount: &str,
        to: &Destination,
    ) -> Result<Response, Failure> {
        let addresses = (to.host.as_str(), 0)
            .to_socket_addrs()
            .map_err(cannot(&format!("resolve {}", to.host)))?;
        // IPv4 sorts first.
        let ip = addresses.map(|address| address.ip()).min();
        let role = match &self.role {
            Some(role) => role.clone(),
            None => {
                let found = api
                    .write("finding a role", &format!("{mount}/lookup"), &json!({"ip": ip}))
                    .await?;
                match found.data["roles"].as_array().map(Vec::as_slice) {
                    Some([Value::String(role)]) => role.clone(),
                    _ => {
                        return Err(Failure::local(format!(
                            "no single role allows {}; set -role",
                            to.host
                        )));
                    }
                }
            }
        };
        let body = json!({"ip": ip, "username": to.user});
        api.write("generating a password", &format!("{mount}/creds/{role}"), &body).await
    }

    fn with_certificate(&self, signed: &Response, directory: &Path) -> Result<Command, Failure> {
        let file = directory.join("key-cert.pub");
        std::fs::write(&file, text(signed, "signed_key"))
            .map_err(cannot("save the certificate"))?;
        let mut command = Command::new(&self.ssh_executable);
        command.arg("-i").arg(self.private_key()).arg(file_option("CertificateFile", &file));
        Ok(command)
    }

    /// `sshpass` types the password if it is installed.
    async fn with_password(&self, password: &Response, to: &Destination) -> Command {
        let mut command = Command::new("sshpass");
        if Command::new("sshpass").arg("-V").output().await.is_ok() {
            command.args(["-e", &self.ssh_executable]).env("SSHPASS", text(password, "key"));
        } else {
            eprintln!("One-time password: {}", text(password, "key"));
            command = Command::new(&self.ssh_executable);
        }
        if to.port == "22" {
            command.arg("-p").arg(password.data["port"].to_string());
        }
        command
    }

    async fn host_options(&self, api: &Api, directory: &Path) -> Result<Vec<String>, Failure> {
        let (mut strict, mut file) =
            (self.strict_host_key_checking.as_deref(), self.user_known_hosts_file.clone());
        if let Some(mount) = &self.host_key_mount_point {
            let path = format!("{}/public_key", path::clean(mount)?);
            let ca = api
                .read(&path, &Default::default())
                .await?
                .ok_or_else(|| Failure::no_value(&path))?;
            let line = format!(
                "@cert-authority {} {}",
                self.host_key_hostnames,
                ca.data.as_str().unwrap_or_default()
            );
            std::fs::write(file.insert(directory.join("known_hosts")), line)
                .map_err(cannot("save the host CA"))?;
            strict = Some("yes");
        }
        let strict = strict.map(|value| format!("-oStrictHostKeyChecking={value}"));
        Ok(strict
            .into_iter()
            .chain(file.map(|file| file_option("UserKnownHostsFile", &file)))
            .collect())
    }

    fn private_key(&self) -> PathBuf {
        let beside_public = || self.public_key_path.as_deref()?.strip_suffix(".pub");
        let defaults = ["~/.ssh/id_rsa", "~/.ssh/id_ecdsa", "~/.ssh/id_ed25519"];
        let existing = || defaults.into_iter().find(|key| expand_home(key).exists());
        expand_home(
            self.private_key_path
                .as_deref()
                .or_else(beside_public)
                .or_else(existing)
                .unwrap_or(defaults[2]),
        )
    }
}

/// Shells do not expand `~` in `-flag=~/file`.
fn expand_home(path: &str) -> PathBuf {
    let below_home = path.strip_prefix("~/").zip(std::env::home_dir());
    below_home.map_or_else(|| path.into(), |(rest, home)| home.join(rest))
}

fn file_option(name: &str, file: &Path) -> String {
    let escaped = file.to_string_lossy().replace('\\', r"\\").replace('"', "\\\"");
    format!("-o{name}=\"{escaped}\"")
}

fn text<'a>(response: &'a Response, field: &str) -> &'a str {
    response.data[field].as_str().unwrap_or_default()
}

fn cannot(action: &str) -> impl FnOnce(std::io::Error) -> Failure {
    move |error| Failure::local(format!("cannot {action}: {error}"))
}
