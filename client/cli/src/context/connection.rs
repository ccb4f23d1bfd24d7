//! Builds the SDK's configuration: addresses, TLS, proxy, headers, retries and timeouts.

use std::path::PathBuf;
use std::time::Duration;

use conclave_sdk::{Address, ClientCertificate, Config, ConnectOptions, Header};

use super::Context;
use crate::flags::is_true;
use crate::{Failure, Style, duration};

impl Context {
    /// For commands with slow requests, such as writing a large group. Call it before connecting.
    pub(crate) fn allow_long_requests(&self) {
        self.default_timeout.get_or_init(|| LONG_TIMEOUT);
    }

    /// For a command that can continue without the cluster. Call it before connecting.
    pub(crate) fn give_up_early(&self) {
        self.default_timeout.get_or_init(|| SHORT_TIMEOUT);
    }

    /// The first address, for commands that act on a single node.
    pub(crate) fn node_address(&self) -> Result<String, Failure> {
        let first = self.endpoints().into_iter().next();
        first.ok_or_else(|| Failure::local("no address specified; use -address".into()))
    }

    /// Where requests go: the agent if there is one, else the nodes, with Vault's default ports
    /// wherever the address was written for Vault.
    pub(super) fn endpoints(&self) -> Vec<String> {
        let (addresses, flagged, variable) =
            match self.global.agent_address.as_deref().or(self.environment.get("AGENT_ADDR")) {
                Some(agent) => {
                    (vec![agent.to_owned()], self.global.agent_address.is_some(), "AGENT_ADDR")
                }
                None => (self.addresses(), !self.global.address.is_empty(), "ADDR"),
            };
        let name = self.environment.name_of(variable).filter(|_| !flagged);
        if self.style == Style::Conclave && name.is_none_or(|name| name.starts_with("CONCLAVE")) {
            return addresses;
        }
        let as_url = |text: String| match (Address::from_url(&text), text.parse::<Address>()) {
            (Ok(url), Ok(own)) if url != own => url.to_string(),
            _ => text,
        };
        addresses.into_iter().map(as_url).collect()
    }

    pub(super) fn config(&self, token: Option<String>) -> Result<Config, Failure> {
        self.refuse_srv_lookup()?;
        let mut config = Config::new(self.endpoints());
        if let Some(token) = token {
            config = config.with_token(token);
        }
        if let Some(file) = self.ca_file() {
            config = config.with_ca_file(file);
        } else if let Some(pem) = self.environment.get("CACERT_BYTES") {
            config = config.with_ca_pem(pem);
        }
        config.client_certificate = self.client_certificate()?;
        for (name, value) in self.headers()? {
            config.headers.push(Header::new(name, value)?);
        }
        config.namespace = self.namespace().to_owned();
        let name = self.global.tls_server_name.as_deref();
        config.server_name = name.or(self.environment.get("TLS_SERVER_NAME")).map(str::to_owned);
        config.danger_accept_invalid_certs = self.skip_verify();
        // Use only the given addresses; any node forwards writes. One command is not worth a
        // session, so a write whose response is lost is reported instead of retried.
        config.discover = false;
        config.request_ids = false;
        config.retry.pause_min = PAUSE_MIN;
        config.retry.pause_max = PAUSE_MAX;
        config.retry.attempts_max = self.attempts_max()?;
        if let Some(timeout) = self.timeout()? {
            config.timeouts.request = timeout;
            config.timeouts.attempt = timeout;
        }
        if config.addresses.len() == 1 || config.retry.attempts_max == 1 {
            // There is no other node to fail over to.
            config.timeouts.connect = config.timeouts.attempt;
        }
        Ok(config)
    }

    pub(super) fn options(&self) -> Result<ConnectOptions, Failure> {
        let options =
            match self.environment.get("PROXY_ADDR").or(self.environment.get("HTTP_PROXY")) {
                Some(url) => ConnectOptions::default().with_proxy(url),
                None => ConnectOptions::default().with_proxy_from_environment(),
            };
        let options = options.with_seen_epoch(self.seen_epoch());
        Ok(options.with_read_level(self.read_level()?).with_last_write(self.last_write()))
    }

    /// The names and values of `-header`. A name may repeat.
    pub(super) fn headers(&self) -> Result<Vec<(&str, &str)>, Failure> {
        let pairs = self.global.header.iter().map(|header| header.split_once('='));
        let pairs: Option<_> = pairs.collect();
        pairs.ok_or_else(|| Failure::local("invalid -header; use -header=NAME=VALUE".into()))
    }

    /// A PEM file, or a directory of them.
    pub(super) fn ca_file(&self) -> Option<PathBuf> {
        let file = self.path_setting(&self.global.ca_cert, "CACERT");
        file.or_else(|| self.path_setting(&self.global.ca_path, "CAPATH"))
    }

    fn attempts_max(&self) -> Result<u32, Failure> {
        let Some(text) = self.environment.get("MAX_RETRIES") else { return Ok(ATTEMPTS_MAX) };
        let retries: u32 = text.parse().map_err(|_| invalid_variable("MAX_RETRIES", "number"))?;
        Ok(retries.saturating_add(1))
    }

    /// A timeout of zero means no limit.
    fn timeout(&self) -> Result<Option<Duration>, Failure> {
        let Some(text) = self.environment.get("CLIENT_TIMEOUT") else {
            return Ok(self.default_timeout.get().copied());
        };
        let timeout = duration::parse(text)
            .ok_or_else(|| invalid_variable("CLIENT_TIMEOUT", "duration such as 90 or 2m"))?;
        Ok(Some(if timeout.is_zero() { TIMEOUT_MAX } else { timeout.min(TIMEOUT_MAX) }))
    }

    fn skip_verify(&self) -> bool {
        let from_environment = || self.environment.get("SKIP_VERIFY").is_some_and(is_true);
        self.global.tls_skip_verify.unwrap_or_else(from_environment)
    }

    fn client_certificate(&self) -> Result<Option<ClientCertificate>, Failure> {
        let chain = self.path_setting(&self.global.client_cert, "CLIENT_CERT");
        match (chain, self.path_setting(&self.global.client_key, "CLIENT_KEY")) {
            (Some(chain), Some(key)) => Ok(Some(ClientCertificate { chain, key })),
            (None, None) => Ok(None),
            _ => Err(Failure::local(
                "-client-cert and -client-key must be specified together".into(),
            )),
        }
    }

    fn path_setting(&self, flag: &Option<PathBuf>, variable: &str) -> Option<PathBuf> {
        flag.clone().or_else(|| self.environment.get(variable).map(PathBuf::from))
    }

    /// Ignoring the variable would send the token to a different host or port than intended.
    fn refuse_srv_lookup(&self) -> Result<(), Failure> {
        let is_enabled = self.environment.get("SRV_LOOKUP").is_some_and(is_true);
        match self.environment.name_of("SRV_LOOKUP").filter(|_| is_enabled) {
            None => Ok(()),
            Some(name) => Err(Failure::local(format!(
                "{name} is not supported; unset it and list the nodes in -address"
            ))),
        }
    }
}

fn invalid_variable(name: &str, expected: &str) -> Failure {
    Failure::local(format!("the {name} variable must be a {expected}"))
}

/// With the backoff this is about five seconds, enough for an election.
const ATTEMPTS_MAX: u32 = 10;
/// Stands for no timeout, without overflowing a clock.
const TIMEOUT_MAX: Duration = Duration::from_secs(365 * 24 * 3600);
/// A node's default `max_request_duration`.
const LONG_TIMEOUT: Duration = Duration::from_secs(90);
const SHORT_TIMEOUT: Duration = Duration::from_secs(5);
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flags::Global;
    use crate::{Environment, Format};

    fn context<const N: usize>(variables: [(&str, &str); N]) -> Context {
        Context::new(Global::default(), Environment::of(variables), Style::Conclave)
    }

    #[test]
    fn variables_apply_where_flags_are_unset() {
        let given = context([
            ("VAULT_ADDR", "https://a:1, https://b:2"),
            ("BAO_NAMESPACE", "team"),
            ("CONCLAVE_FORMAT", "JSON"),
            ("VAULT_SKIP_VERIFY", "true"),
            ("VAULT_MAX_RETRIES", "0"),
            ("VAULT_CLIENT_TIMEOUT", "7s"),
        ]);
        let config = given.config(None).expect("a valid configuration");
        assert_eq!(config.addresses, ["https://a:1", "https://b:2"]);
        assert_eq!(config.namespace, "team");
        assert!(config.danger_accept_invalid_certs);
        assert_eq!(config.retry.attempts_max, 1);
        assert_eq!(config.timeouts.request, Duration::from_secs(7));
        assert_eq!(given.format().expect("a known format"), Format::Json);
    }

    #[test]
    fn the_token_flag_wins_then_the_variable_then_the_file() {
        let home = tempfile::tempdir().unwrap();
        std::fs::write(home.path().join(".vault-token"), "file\n").unwrap();
        for (flag, variable, expected) in [("a", "b", "a"), ("", "b", "b"), ("", "", "file")] {
            let mut given =
                context([("HOME", home.path().to_str().unwrap()), ("BAO_TOKEN", variable)]);
            given.global.token = Some(flag.into());
            assert_eq!(given.token().unwrap().as_deref(), Some(expected));
        }
        assert_eq!(context([("HOME", "/nowhere")]).token().unwrap(), None);
    }

    #[test]
    fn long_requests_get_the_servers_limit_unless_a_timeout_is_set() {
        for (context, seconds) in [(context([]), 90), (context([("VAULT_CLIENT_TIMEOUT", "7")]), 7)]
        {
            context.allow_long_requests();
            let config = context.config(None).expect("a valid configuration");
            assert_eq!(config.timeouts.attempt, Duration::from_secs(seconds));
        }
    }

    #[test]
    fn certificates_are_found_by_variables() {
        let of_client = [("VAULT_CLIENT_CERT", "/c"), ("BAO_CLIENT_KEY", "/k")];
        let both = context(of_client).client_certificate().expect("both are there");
        let expected = ClientCertificate { chain: "/c".into(), key: "/k".into() };
        assert_eq!(both, Some(expected));
        assert!(context([of_client[0]]).client_certificate().is_err());
        assert_eq!(context([]).client_certificate().ok(), Some(None));
        let folder = ("VAULT_CAPATH", "/folder");
        assert_eq!(context([folder]).ca_file(), Some("/folder".into()));
        assert_eq!(context([folder, ("VAULT_CACERT", "/file")]).ca_file(), Some("/file".into()));
    }

    #[test]
    fn invalid_variables_are_local_errors_that_name_them() {
        let failure =
            context([("VAULT_MAX_RETRIES", "many")]).config(None).expect_err("not a number");
        assert!(failure.to_string().contains("MAX_RETRIES"), "{failure}");
        assert_eq!(failure.exit_code(), crate::exit::LOCAL_ERROR);
        assert!(context([("VAULT_FORMAT", "xml")]).format().is_err());
        let srv_lookup = context([("VAULT_SRV_LOOKUP", "true")]).config(None);
        let srv_lookup = srv_lookup.expect_err("not served");
        assert!(srv_lookup.to_string().contains("VAULT_SRV_LOOKUP"), "{srv_lookup}");
    }

    #[test]
    fn addresses_written_for_vault_have_the_default_ports_of_a_url() {
        let endpoint = |variable, flag: Option<&str>, style| {
            let address = Vec::from_iter(flag.map(str::to_owned));
            let environment = Environment::of([(variable, "https://a")]);
            let context = Context::new(Global { address, ..Global::default() }, environment, style);
            context.node_address().unwrap().parse::<Address>().unwrap().to_string()
        };
        for variable in ["VAULT_ADDR", "BAO_ADDR", "VAULT_AGENT_ADDR"] {
            assert_eq!(endpoint(variable, None, Style::Conclave), "https://a:443");
        }
        assert_eq!(endpoint("CONCLAVE_ADDR", None, Style::Conclave), "https://a:8200");
        assert_eq!(endpoint("VAULT_ADDR", Some("https://b"), Style::Conclave), "https://b:8200");
        assert_eq!(endpoint("CONCLAVE_ADDR", Some("http://b"), Style::Vault), "http://b:80");
    }

    #[test]
    fn zero_and_huge_limits_saturate() {
        for timeout in ["0", "0s", "18446744073709551615"] {
            let given = [("BAO_CLIENT_TIMEOUT", timeout), ("BAO_MAX_RETRIES", "4294967295")];
            let config = context(given).config(None).expect("a valid configuration");
            assert_eq!(config.timeouts.request, TIMEOUT_MAX);
            assert_eq!(config.retry.attempts_max, u32::MAX);
        }
    }

    #[test]
    fn a_repeated_address_adds_a_node_but_replaces_in_vault_style() {
        let addresses = |style| {
            let global = Global { address: vec!["a".into(), "b,c".into()], ..Global::default() };
            Context::new(global, Environment::of([]), style).addresses()
        };
        assert_eq!(addresses(Style::Conclave), ["a", "b", "c"]);
        assert_eq!(addresses(Style::Bao), ["b", "c"]);
    }
}
