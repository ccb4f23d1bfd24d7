//! `server -dev`, with Vault's flags: one unsealed node, by default on loopback and without TLS.
//! `conclaved dev` runs it.

use std::ffi::OsString;
use std::net::{Ipv4Addr, SocketAddr, ToSocketAddrs as _};
use std::path::PathBuf;

use clap::Parser;

use super::Failure;
use crate::environment::Environment;
use crate::token::Store;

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
    pub(super) fn is_meant(arguments: &[OsString]) -> bool {
        let signs = ["--dev", "--dev-tls", "--dev-kv-v1", "--dev-ha"];
        arguments.iter().any(|word| signs.iter().any(|sign| word == sign))
    }

    /// Returns the arguments for `conclaved`, and stores the root token.
    pub(super) fn words(&self, environment: &Environment) -> Result<Vec<OsString>, Failure> {
        let mut words: Vec<OsString> = vec!["dev".into(), "--nodes=1".into(), "--relaxed".into()];
        if !self.dev_tls {
            words.push("--plain-http".into());
        }
        if let Some(folder) = &self.dev_tls_cert_dir {
            words.extend(["--ca-copy".into(), folder.join("vault-ca.pem").into()]);
        }
        if self.dev_kv_v1 {
            words.push("--kv-v1".into());
        }
        if self.dev_no_kv {
            words.push("--no-kv".into());
        }
        words.extend(self.dev_tls_san.iter().map(|name| format!("--tls-san={name}").into()));
        words.extend(self.config.iter().flat_map(|path| ["--config".into(), path.into()]));
        for (flag, value) in
            [("level", &self.log_level), ("format", &self.log_format), ("file", &self.log_file)]
        {
            words.extend(value.as_ref().map(|value| format!("--log-{flag}={value}").into()));
        }
        let address = self.dev_listen_address.as_deref().or(environment.get("DEV_LISTEN_ADDRESS"));
        let address = address.unwrap_or(ADDRESS_DEFAULT);
        let bound = parse_address(address)?;
        let (ip, port) = (bound.ip(), bound.port());
        if ip != Ipv4Addr::LOCALHOST {
            words.push(format!("--listen-ip={ip}").into());
        }
        if port != 0 {
            words.push(format!("--listen-base-port={port}").into());
        }
        let token = match self.root_token(environment) {
            Some(token) => token.to_owned(),
            None => random_token()?,
        };
        if !self.dev_no_store_token
            && let Some(store) = Store::of(environment)?
        {
            let scheme = if self.dev_tls { "https" } else { "http" };
            store.put(&format!("{scheme}://{address}"), &token)?;
        }
        words.push(format!("--root-token={token}").into());
        Ok(words)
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

    fn words(line: &str, variables: &Environment) -> Result<Vec<String>, String> {
        let words = crate::flags::rewrite(line.split(' ').map(OsString::from).collect());
        assert!(DevServer::is_meant(&words[1..]), "{line}");
        let server = DevServer::try_parse_from(words).map_err(|error| error.to_string())?;
        let words = server.words(variables).map_err(|failure| failure.to_string())?;
        Ok(words.into_iter().map(|word| word.into_string().expect("text")).collect())
    }

    #[test]
    fn a_server_is_started_as_tests_of_other_tools_do() {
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
        assert_eq!(words(line, &nowhere).expect("valid"), expected);
        let named = Environment::of([
            ("VAULT_DEV_ROOT_TOKEN_ID", "mine"),
            ("VAULT_DEV_LISTEN_ADDRESS", "localhost:0"),
        ]);
        let told = words("server -dev-tls -dev-tls-cert-dir=a", &named).expect("valid");
        let expected =
            ["dev", "--nodes=1", "--relaxed", "--ca-copy", "a/vault-ca.pem", "--root-token=mine"];
        assert_eq!(told, expected);
        let told = words("server -dev-ha -dev-kv-v1", &named).expect("valid");
        assert_eq!(
            told,
            ["dev", "--nodes=1", "--relaxed", "--plain-http", "--kv-v1", "--root-token=mine"]
        );
    }

    #[test]
    fn its_token_is_kept_for_the_next_command() {
        let home = tempfile::tempdir().expect("a folder");
        let variables = Environment::of([("HOME", home.path().to_str().expect("text"))]);
        let kept = || std::fs::read_to_string(home.path().join(".vault-token"));
        words("server -dev -dev-no-store-token", &variables).expect("valid");
        assert!(kept().is_err());
        let told = words("server -dev", &variables).expect("valid");
        let kept = kept().expect("kept");
        assert_eq!(told.last(), Some(&format!("--root-token={kept}")));
        assert!(kept.len() > 30, "{kept}");
    }

    #[test]
    fn it_listens_on_any_valid_address() {
        for address in ["0.0.0.0:8200", ":8200"] {
            let line = format!("server -dev -dev-listen-address={address}");
            let told = words(&line, &Environment::of([])).expect(address);
            assert!(told.contains(&"--listen-ip=0.0.0.0".to_owned()), "{told:?}");
        }
        for address in ["127.0.0.1", "127.0.0.1:x"] {
            let line = format!("server -dev -dev-listen-address={address}");
            let told = words(&line, &Environment::of([])).expect_err(address);
            assert!(told.contains("HOST:PORT"), "{told}");
        }
    }
}
