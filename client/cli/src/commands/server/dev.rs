//! `server -dev`, with Vault's flags: one unsealed node, by default on loopback and without TLS.
//! `conclaved dev` runs it.

use std::ffi::OsString;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _};
use std::path::PathBuf;

use clap::Parser;

use crate::token_store::Store;
use crate::{Environment, Failure};

/// Start a one-node development server. Use `conclaved dev` for a larger cluster.
#[derive(Debug, Parser)]
#[command(name = "server", disable_help_subcommand = true, args_override_self = true)]
pub(super) struct DevServer {
    /// Start an unsealed node whose data is deleted when it stops
    #[arg(long = "dev")]
    _dev: bool,
    /// Root token; random by default [env: VAULT_DEV_ROOT_TOKEN_ID]
    #[arg(long, value_name = "TOKEN")]
    dev_root_token_id: Option<String>,
    /// Address to listen on [default: 127.0.0.1:8200] [env: VAULT_DEV_LISTEN_ADDRESS]
    #[arg(long, value_name = "ADDRESS")]
    dev_listen_address: Option<String>,
    /// Serve TLS with a generated CA and certificate
    #[arg(long)]
    dev_tls: bool,
    /// Directory to write the CA certificate to, as vault-ca.pem
    #[arg(long, value_name = "DIR", requires = "dev_tls")]
    dev_tls_cert_dir: Option<PathBuf>,
    /// Additional host name or IP address for the certificate; can be repeated
    #[arg(long, value_name = "NAME", requires = "dev_tls")]
    dev_tls_san: Vec<String>,
    /// Mount KV version 1 at secret/
    #[arg(long)]
    dev_kv_v1: bool,
    /// Do not mount secret/
    #[arg(long)]
    dev_no_kv: bool,
    /// Use this plugin directory, and register its programs under their file names
    #[arg(long, value_name = "DIR")]
    dev_plugin_dir: Option<PathBuf>,
    /// Same as -dev
    #[arg(long = "dev-ha")]
    _dev_ha: bool,
    /// Do not save the root token for later commands
    #[arg(long)]
    dev_no_store_token: bool,
    /// Additional configuration file or directory; can be repeated
    #[arg(long, value_name = "PATH")]
    config: Vec<PathBuf>,
    /// Log level: trace, debug, info, warn or error
    #[arg(long, value_name = "LEVEL")]
    log_level: Option<String>,
    /// Log format: standard or json
    #[arg(long, value_name = "FORMAT")]
    log_format: Option<String>,
    /// Also append the log to this file
    #[arg(long, value_name = "FILE")]
    log_file: Option<String>,
}

impl DevServer {
    /// Whether the arguments select a development server.
    pub(super) fn is_selected(arguments: &[OsString]) -> bool {
        let flags = ["--dev", "--dev-tls", "--dev-kv-v1", "--dev-ha"];
        arguments.iter().any(|argument| flags.iter().any(|flag| argument == flag))
    }

    /// Returns the arguments for `conclaved`, and stores the root token.
    pub(super) fn arguments(&self, environment: &Environment) -> Result<Vec<OsString>, Failure> {
        let mut arguments: Vec<OsString> =
            vec!["dev".into(), "--nodes=1".into(), "--relaxed".into()];
        if !self.dev_tls {
            arguments.push("--plain-http".into());
        }
        if let Some(folder) = &self.dev_tls_cert_dir {
            arguments.extend(["--ca-copy".into(), folder.join("vault-ca.pem").into()]);
        }
        if let Some(directory) = &self.dev_plugin_dir {
            arguments.extend(["--plugin-dir".into(), directory.into()]);
        }
        if self.dev_kv_v1 {
            arguments.push("--kv-v1".into());
        }
        if self.dev_no_kv {
            arguments.push("--no-kv".into());
        }
        arguments.extend(self.dev_tls_san.iter().map(|name| format!("--tls-san={name}").into()));
        arguments.extend(self.config.iter().flat_map(|path| ["--config".into(), path.into()]));
        for (flag, value) in
            [("level", &self.log_level), ("format", &self.log_format), ("file", &self.log_file)]
        {
            arguments.extend(value.as_ref().map(|value| format!("--log-{flag}={value}").into()));
        }
        let address = self.dev_listen_address.as_deref().or(environment.get("DEV_LISTEN_ADDRESS"));
        let address = address.unwrap_or(ADDRESS_DEFAULT);
        let bound = parse_address(address)?;
        let (ip, port) = (bound.ip(), bound.port());
        if ip != Ipv4Addr::LOCALHOST {
            arguments.push(format!("--listen-ip={ip}").into());
        }
        if port != 0 {
            arguments.push(format!("--listen-base-port={port}").into());
        }
        let token = match self.root_token(environment) {
            Some(token) => token.to_owned(),
            None => random_token()?,
        };
        let scheme = if self.dev_tls { "https" } else { "http" };
        if let Some(file) = environment.get("DEV_ADDR_FILE") {
            store_address(file, scheme, bound);
        }
        if !self.dev_no_store_token
            && let Some(store) = Store::of(environment)?
        {
            store.put(&format!("{scheme}://{address}"), &token)?;
        }
        arguments.push(format!("--root-token={token}").into());
        Ok(arguments)
    }

    fn root_token<'a>(&'a self, environment: &'a Environment) -> Option<&'a str> {
        let given = self.dev_root_token_id.as_deref().filter(|token| !token.is_empty());
        given.or(environment.get("DEV_ROOT_TOKEN_ID"))
    }
}

/// `host:port` or `:port`, which means every interface. IPv4 is preferred for a host name.
fn parse_address(address: &str) -> Result<SocketAddr, Failure> {
    let host = if address.starts_with(':') { "0.0.0.0" } else { "" };
    let found = format!("{host}{address}").to_socket_addrs().ok();
    found.and_then(|found| found.min_by_key(SocketAddr::is_ipv6)).ok_or_else(|| {
        Failure::local("-dev-listen-address must be HOST:PORT, such as 127.0.0.1:8200".into())
    })
}

/// Makes the server the default of later commands. In a container, `docker exec` sees the image's
/// variables, but none that the entry point sets.
fn store_address(file: &str, scheme: &str, mut bound: SocketAddr) {
    if bound.ip().is_unspecified() {
        let is_ipv4 = bound.is_ipv4();
        bound.set_ip(if is_ipv4 { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() });
    }
    if let Err(error) = std::fs::write(file, format!("{scheme}://{bound}\n")) {
        eprintln!("warning: cannot store the server's address in {file}: {error}");
    }
}

/// The prefix differs from that of generated tokens, which a custom token ID may not use.
fn random_token() -> Result<String, Failure> {
    let mut bytes = [0; 16];
    match getrandom::fill(&mut bytes) {
        Ok(()) => Ok(format!("dev-{}", hex::encode(bytes))),
        _ => Err(Failure::local("cannot generate a random token; set -dev-root-token-id".into())),
    }
}

const ADDRESS_DEFAULT: &str = "127.0.0.1:8200";

#[cfg(test)]
mod tests {
    use super::*;

    fn arguments(line: &str, variables: &Environment) -> Result<Vec<String>, String> {
        let arguments = crate::testing::arguments(line);
        assert!(DevServer::is_selected(&arguments[1..]), "{line}");
        let server = DevServer::try_parse_from(arguments).map_err(|error| error.to_string())?;
        let arguments = server.arguments(variables).map_err(|failure| failure.to_string())?;
        Ok(arguments.into_iter().map(|argument| argument.into_string().expect("text")).collect())
    }

    #[test]
    fn vault_dev_flags_become_conclaved_arguments() {
        let nowhere = Environment::of([]);
        let line = "server -dev -dev-root-token-id=root -dev-listen-address 127.0.0.1:8300 \
                    -log-level=debug";
        let expected = [
            "dev",
            "--nodes=1",
            "--relaxed",
            "--plain-http",
            "--log-level=debug",
            "--listen-base-port=8300",
            "--root-token=root",
        ];
        assert_eq!(arguments(line, &nowhere).expect("valid"), expected);
        let named = Environment::of([
            ("VAULT_DEV_ROOT_TOKEN_ID", "mine"),
            ("VAULT_DEV_LISTEN_ADDRESS", "localhost:0"),
        ]);
        let actual = arguments("server -dev-tls -dev-tls-cert-dir=a", &named).expect("valid");
        let expected =
            ["dev", "--nodes=1", "--relaxed", "--ca-copy", "a/vault-ca.pem", "--root-token=mine"];
        assert_eq!(actual, expected);
        let actual = arguments("server -dev-ha -dev-kv-v1", &named).expect("valid");
        assert_eq!(
            actual,
            ["dev", "--nodes=1", "--relaxed", "--plain-http", "--kv-v1", "--root-token=mine"]
        );
    }

    #[test]
    fn the_root_token_is_stored_for_later_commands() {
        let home = tempfile::tempdir().expect("a folder");
        let variables = Environment::of([("HOME", home.path().to_str().expect("text"))]);
        let kept = || std::fs::read_to_string(home.path().join(".vault-token"));
        arguments("server -dev -dev-no-store-token", &variables).expect("valid");
        assert!(kept().is_err());
        let actual = arguments("server -dev", &variables).expect("valid");
        let kept = kept().expect("kept");
        assert_eq!(actual.last(), Some(&format!("--root-token={kept}")));
        assert!(kept.len() > 30, "{kept}");
    }

    #[test]
    fn the_stored_address_is_one_that_clients_can_connect_to() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let path = file.path().to_str().expect("text");
        for (flags, expected) in [
            ("-dev -dev-listen-address=0.0.0.0:1234", "http://127.0.0.1:1234\n"),
            ("-dev-tls -dev-listen-address=[::]:8200", "https://[::1]:8200\n"),
        ] {
            let variables = Environment::of([("CONCLAVE_DEV_ADDR_FILE", path)]);
            arguments(&format!("server {flags}"), &variables).expect(flags);
            assert_eq!(std::fs::read_to_string(path).expect("stored"), expected);
        }
    }

    #[test]
    fn it_listens_on_any_valid_address() {
        for address in ["0.0.0.0:8200", ":8200"] {
            let line = format!("server -dev -dev-listen-address={address}");
            let actual = arguments(&line, &Environment::of([])).expect(address);
            assert!(actual.contains(&"--listen-ip=0.0.0.0".to_owned()), "{actual:?}");
        }
        for address in ["127.0.0.1", "127.0.0.1:x"] {
            let line = format!("server -dev -dev-listen-address={address}");
            let actual = arguments(&line, &Environment::of([])).expect_err(address);
            assert!(actual.contains("HOST:PORT"), "{actual}");
        }
    }
}
