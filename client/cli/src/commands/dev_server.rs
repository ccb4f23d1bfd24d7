//! `server -dev`, as Vault has it and as tests of its tools start it: one node on loopback, without
//! TLS, already unsealed, whose root token may be written down beforehand. `conclaved dev` runs it.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Parser;

use super::Failure;
use crate::environment::Environment;
use crate::token::Store;

/// Run a cluster of one node for trying things out; `conclaved dev` makes larger ones.
#[derive(Debug, Parser)]
#[command(name = "server", disable_help_subcommand = true)]
pub(super) struct DevServer {
    /// Not a node of a configuration, but one that is made now and gone at the end
    #[arg(long = "dev")]
    _dev: bool,
    /// The root token's text; without it, a random one [env: VAULT_DEV_ROOT_TOKEN_ID]
    #[arg(long, value_name = "TOKEN")]
    dev_root_token_id: Option<String>,
    /// Where it listens, on loopback [default: 127.0.0.1:8200] [env: VAULT_DEV_LISTEN_ADDRESS]
    #[arg(long, value_name = "ADDRESS")]
    dev_listen_address: Option<String>,
    /// With TLS, by an authority that is made now
    #[arg(long)]
    dev_tls: bool,
    /// Where to leave the authority's certificate, as vault-ca.pem
    #[arg(long, value_name = "FOLDER", requires = "dev_tls")]
    dev_tls_cert_dir: Option<PathBuf>,
    /// secret/ keeps no versions
    #[arg(long)]
    dev_kv_v1: bool,
    /// Taken for compatibility: every node can be one of several
    #[arg(long = "dev-ha")]
    _dev_ha: bool,
    /// Do not keep the root token for the next commands
    #[arg(long)]
    dev_no_store_token: bool,
    /// Taken and not heeded: the node writes its log to a file
    #[arg(long = "log-level", value_name = "LEVEL", hide = true)]
    _log_level: Option<String>,
}

impl DevServer {
    /// Whether these words ask for such a server.
    pub(super) fn is_meant(arguments: &[OsString]) -> bool {
        let signs = ["--dev", "--dev-tls", "--dev-kv-v1", "--dev-ha"];
        arguments.iter().any(|word| signs.iter().any(|sign| word == sign))
    }

    /// What `conclaved` is told.
    pub(super) fn words(&self, environment: &Environment) -> Result<Vec<OsString>, Failure> {
        let mut words: Vec<OsString> = vec!["dev".into(), "--nodes=1".into()];
        if !self.dev_tls {
            words.push("--plain-http".into());
        }
        if let Some(folder) = &self.dev_tls_cert_dir {
            words.extend(["--ca-copy".into(), folder.join("vault-ca.pem").into()]);
        }
        if self.dev_kv_v1 {
            words.push("--kv-v1".into());
        }
        let address = self.dev_listen_address.as_deref().or(environment.get("DEV_LISTEN_ADDRESS"));
        let address = address.unwrap_or(ADDRESS_DEFAULT);
        if let Some(port) = port_of(address)? {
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

/// The port of an address on loopback; none where any will do.
fn port_of(address: &str) -> Result<Option<u16>, Failure> {
    let parts = address.rsplit_once(':');
    let parts = parts.filter(|(host, _)| ["", "127.0.0.1", "localhost"].contains(host));
    let port = parts.and_then(|(_, port)| port.parse().ok()).ok_or_else(|| {
        Failure::local(format!(
            "{address:?} is not on loopback; write 127.0.0.1:PORT, or run a node with -config"
        ))
    })?;
    Ok((port != 0).then_some(port))
}

/// Not in the cluster's own spelling, which nobody else may choose.
fn random_token() -> Result<String, Failure> {
    let mut bytes = [0; 16];
    let filled = rustix::rand::getrandom(&mut bytes, rustix::rand::GetRandomFlags::empty());
    match filled {
        Ok(count) if count == bytes.len() => Ok(format!("dev-{}", hex::encode(bytes))),
        _ => {
            Err(Failure::local("the system gives no random bytes; write -dev-root-token-id".into()))
        }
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
        let expected =
            ["dev", "--nodes=1", "--plain-http", "--listen-base-port=8300", "--root-token=root"];
        assert_eq!(words(line, &nowhere).expect("valid"), expected);
        let named = Environment::of([
            ("VAULT_DEV_ROOT_TOKEN_ID", "mine"),
            ("VAULT_DEV_LISTEN_ADDRESS", "localhost:0"),
        ]);
        let told = words("server -dev-tls -dev-tls-cert-dir=a", &named).expect("valid");
        let expected = ["dev", "--nodes=1", "--ca-copy", "a/vault-ca.pem", "--root-token=mine"];
        assert_eq!(told, expected);
        let told = words("server -dev-ha -dev-kv-v1", &named).expect("valid");
        assert_eq!(told, ["dev", "--nodes=1", "--plain-http", "--kv-v1", "--root-token=mine"]);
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
    fn it_is_for_this_machine_only() {
        for address in ["0.0.0.0:8200", "192.0.2.1:1", "127.0.0.1", "127.0.0.1:x"] {
            let line = format!("server -dev -dev-listen-address={address}");
            let told = words(&line, &Environment::of([])).expect_err(address);
            assert!(told.contains("127.0.0.1:PORT"), "{told}");
        }
    }
}
