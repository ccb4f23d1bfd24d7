//! What all commands are given: flags, environment, and from them a client.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;

use conclave_sdk::{
    Address, Client, ClientCertificate, Config, ConnectOptions, ErrorCode, Header, Logical,
    Operation,
};
use serde_json::Value;

use super::Failure;
use super::curl::Curl;
use super::failure::ApiFailure;
use super::needed;
use crate::answer::Answer;
use crate::environment::Environment;
use crate::flags::Global;
use crate::numbers::Exact;
use crate::output::Format;
use crate::style::Style;
use crate::{duration, terminal, token};

/// The global flags, the environment and the style of one invocation.
pub(crate) struct Context {
    global: Global,
    environment: Environment,
    /// Replaces the SDK's timeouts, unless the environment sets one.
    default_timeout: OnceLock<Duration>,
    pub(crate) style: Style,
}

impl Context {
    pub(crate) fn new(global: Global, environment: Environment, style: Style) -> Self {
        Self { global, environment, default_timeout: OnceLock::new(), style }
    }

    /// For commands that may write a large group, which takes many log entries. Call it before
    /// connecting.
    pub(crate) fn allow_long_requests(&self) {
        self.default_timeout.get_or_init(|| LONG_TIMEOUT);
    }

    pub(crate) fn environment(&self) -> &Environment {
        &self.environment
    }

    /// The token that authenticates requests.
    pub(crate) fn token(&self) -> Result<Option<String>, Failure> {
        token::find(self.global.token.as_deref(), &self.environment, &self.addresses().join(","))
    }

    /// The namespace of requests; empty for the root namespace.
    pub(crate) fn namespace(&self) -> &str {
        self.global.namespace.as_deref().or(self.environment.get("NAMESPACE")).unwrap_or_default()
    }

    pub(crate) fn format(&self) -> Result<Format, Failure> {
        match (self.global.format, self.environment.get("FORMAT")) {
            (Some(format), _) => Ok(format),
            (None, Some(name)) => clap::ValueEnum::from_str(name, true).map_err(|_| {
                Failure::local(format!("unknown format {name:?}; use table, json, yaml or raw"))
            }),
            (None, None) => Ok(Format::default()),
        }
    }

    /// The format, ignoring the environment.
    pub(crate) fn format_by_flag(&self) -> Format {
        self.global.format.unwrap_or_default()
    }

    /// The format for a command that prints only a success message. In Vault's CLI such commands
    /// have no formats, so its scripts expect the message whatever the variable says.
    pub(crate) fn sentence_format(&self) -> Result<Format, Failure> {
        match self.style {
            Style::Conclave => self.format(),
            Style::Vault | Style::Bao => Ok(self.format_by_flag()),
        }
    }

    /// The nodes' addresses. In Vault's CLI, a repeated `-address` replaces the earlier one.
    pub(crate) fn addresses(&self) -> Vec<String> {
        let text = match self.global.address.last() {
            None => self.environment.get("ADDR").unwrap_or(ADDRESS_DEFAULT).to_owned(),
            Some(_) if self.style == Style::Conclave => self.global.address.join(","),
            Some(last) => last.clone(),
        };
        text.split(',').map(|address| address.trim().to_owned()).collect()
    }

    /// Where requests go: the agent if there is one, else the nodes, with Vault's default ports
    /// wherever the address was written for Vault.
    fn endpoints(&self) -> Vec<String> {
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

    /// The first address, for commands that act on a single node.
    pub(crate) fn node_address(&self) -> Result<String, Failure> {
        let first = self.endpoints().into_iter().next();
        first.ok_or_else(|| Failure::local("no address specified; use -address".into()))
    }

    pub(crate) fn is_detailed(&self, flag: bool) -> bool {
        flag || self.environment.get("DETAILED").is_some_and(is_true)
    }

    /// Prompts for a secret that the command line lacks.
    pub(crate) fn ask(&self, prompt: &str) -> Result<String, Failure> {
        if self.global.non_interactive {
            let question = prompt.lines().last().unwrap_or_default();
            let what = question.split_once(" (").map_or(question, |(what, _)| what);
            return Err(Failure::local(format!(
                "{what} is required and -non-interactive disables prompts; pass it as an argument"
            )));
        }
        terminal::read_secret(prompt)
    }

    /// An SDK client, for commands that use its typed calls instead of an API path.
    pub(crate) async fn client(&self) -> Result<Client, Failure> {
        self.refuse_printing()?;
        Ok(Client::connect_with(self.config(self.token()?)?, self.options()).await?)
    }

    /// A client for endpoints that only the HTTP API has. It uses the first node and no namespace.
    pub(crate) async fn http_client(&self) -> Result<Client, Failure> {
        self.refuse_printing()?;
        let addresses = vec![self.node_address()?];
        let config = Config { addresses, namespace: String::new(), ..self.config(self.token()?)? };
        Ok(Client::connect_with(config, self.options().with_http1_only()).await?)
    }

    /// The agent's connection: flags, then variables, then `configured`. It ignores `AGENT_ADDR`,
    /// which would point at the agent itself.
    pub(super) fn agent_connection(
        &self,
        configured: &[(&str, String)],
    ) -> Result<(Config, ConnectOptions), Failure> {
        self.refuse_printing()?;
        let environment = self.environment.with_defaults(configured, "AGENT_ADDR");
        let config = Self::new(self.global.clone(), environment, self.style).config(None)?;
        Ok((config, self.options()))
    }

    fn options(&self) -> ConnectOptions {
        match self.environment.get("PROXY_ADDR").or(self.environment.get("HTTP_PROXY")) {
            Some(url) => ConnectOptions::default().with_proxy(url),
            None => ConnectOptions::default().with_proxy_from_environment(),
        }
    }

    fn refuse_printing(&self) -> Result<(), Failure> {
        if self.global.output_curl_string || self.global.output_policy {
            return Err(Failure::local(
                "this command does not support -output-curl-string or -output-policy".into(),
            ));
        }
        Ok(())
    }

    /// An API client whose responses are not wrapped. It rejects `-wrap-ttl`, but ignores the
    /// variable, which may be set for other commands. **A command whose response contains secrets
    /// must wrap it or call [`refuse_wrapping`](Self::refuse_wrapping).**
    pub(crate) async fn api(&self) -> Result<Api, Failure> {
        self.api_as(self.token()?).await
    }

    /// An API client whose responses are wrapped if `-wrap-ttl` or its variable is set.
    pub(crate) async fn wrapping_api(&self) -> Result<Api, Failure> {
        self.wrapping(self.plain_api().await?)
    }

    /// Applies `-wrap-ttl` or its variable to `api`.
    pub(crate) fn wrapping(&self, api: Api) -> Result<Api, Failure> {
        let Some(wrap_ttl) = self.wrap_ttl() else { return Ok(api) };
        let curl = api.curl.map(|curl| Curl { wrap_ttl: wrap_ttl.to_owned(), ..curl });
        Ok(Api { logical: api.logical.with_wrap_ttl(wrap_ttl)?, curl, ..api })
    }

    /// Fails if wrapping is requested. For commands that print secrets and cannot wrap them.
    pub(crate) fn refuse_wrapping(&self) -> Result<(), Failure> {
        if self.wrap_ttl().is_none() {
            return Ok(());
        }
        let name = self.environment.name_of("WRAP_TTL");
        let unset = name.map(|name| format!(", and unset {name}")).unwrap_or_default();
        Err(Failure::local(format!(
            "this command's output cannot be wrapped; omit -wrap-ttl{unset}"
        )))
    }

    fn wrap_ttl(&self) -> Option<&str> {
        let wrap_ttl = self.global.wrap_ttl.as_deref().or(self.environment.get("WRAP_TTL"));
        wrap_ttl.filter(|ttl| !["", "0", "0s"].contains(ttl))
    }

    /// Like [`api`](Self::api), with another token or none.
    pub(crate) async fn api_as(&self, token: Option<String>) -> Result<Api, Failure> {
        if self.global.wrap_ttl.is_some() && self.wrap_ttl().is_some() {
            return Err(Failure::local(
                "this command does not support -wrap-ttl; use read, write, list, kv get, token \
                 create or login -no-store"
                    .into(),
            ));
        }
        self.connect(token).await
    }

    /// An API client that ignores wrapping, for a command's preliminary requests.
    pub(crate) async fn plain_api(&self) -> Result<Api, Failure> {
        self.connect(self.token()?).await
    }

    /// Like [`plain_api`](Self::plain_api), without a token.
    pub(crate) async fn tokenless_api(&self) -> Result<Api, Failure> {
        self.connect(None).await
    }

    async fn connect(&self, token: Option<String>) -> Result<Api, Failure> {
        let config = self.config(token)?;
        let curl = self.global.output_curl_string.then(|| self.curl(&config)).transpose()?;
        let base = self.node_address()?.trim_end_matches('/').to_owned();
        let client = Client::connect_with(config, self.options()).await?;
        let output_policy = self.global.output_policy;
        Ok(Api { logical: client.logical(), client, base, style: self.style, curl, output_policy })
    }

    fn config(&self, token: Option<String>) -> Result<Config, Failure> {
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
        config.danger_accept_invalid_certs = self.trusts_all();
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
        Ok(config)
    }

    fn attempts_max(&self) -> Result<u32, Failure> {
        let Some(text) = self.environment.get("MAX_RETRIES") else { return Ok(ATTEMPTS_MAX) };
        let retries: u32 = text.parse().map_err(|_| not_a("MAX_RETRIES", "number"))?;
        Ok(retries.saturating_add(1))
    }

    /// A timeout of zero means no limit.
    fn timeout(&self) -> Result<Option<Duration>, Failure> {
        let Some(text) = self.environment.get("CLIENT_TIMEOUT") else {
            return Ok(self.default_timeout.get().copied());
        };
        let timeout = duration::parse(text)
            .ok_or_else(|| not_a("CLIENT_TIMEOUT", "duration such as 90 or 2m"))?;
        Ok(Some(if timeout.is_zero() { TIMEOUT_MAX } else { timeout.min(TIMEOUT_MAX) }))
    }

    fn curl(&self, config: &Config) -> Result<Curl, Failure> {
        let headers = self.headers()?.into_iter();
        Ok(Curl {
            program: self.style.program(),
            ca_file: self.ca_file(),
            client_certificate: config.client_certificate.clone(),
            trusts_all: config.danger_accept_invalid_certs,
            namespace: config.namespace.clone(),
            wrap_ttl: String::new(),
            pass_codes: Vec::new(),
            headers: headers.map(|(name, value)| format!("{name}: {value}")).collect(),
        })
    }

    /// The MFA passcode from the environment, for logins.
    pub(super) fn pass_codes(&self) -> Vec<String> {
        self.environment().get("MFA").map(str::to_owned).into_iter().collect()
    }

    /// The names and values of `-header`. A name may repeat.
    fn headers(&self) -> Result<Vec<(&str, &str)>, Failure> {
        let pairs = self.global.header.iter().map(|header| header.split_once('='));
        let pairs: Option<_> = pairs.collect();
        pairs.ok_or_else(|| Failure::local("invalid -header; use -header=NAME=VALUE".into()))
    }

    fn trusts_all(&self) -> bool {
        let said = || self.environment.get("SKIP_VERIFY").is_some_and(is_true);
        self.global.tls_skip_verify.unwrap_or_else(said)
    }

    /// A PEM file, or a directory of them.
    fn ca_file(&self) -> Option<PathBuf> {
        let file = self.place(&self.global.ca_cert, "CACERT");
        file.or_else(|| self.place(&self.global.ca_path, "CAPATH"))
    }

    fn client_certificate(&self) -> Result<Option<ClientCertificate>, Failure> {
        let chain = self.place(&self.global.client_cert, "CLIENT_CERT");
        match (chain, self.place(&self.global.client_key, "CLIENT_KEY")) {
            (Some(chain), Some(key)) => Ok(Some(ClientCertificate { chain, key })),
            (None, None) => Ok(None),
            _ => Err(Failure::local(
                "-client-cert and -client-key must be specified together".into(),
            )),
        }
    }

    fn place(&self, flag: &Option<PathBuf>, variable: &str) -> Option<PathBuf> {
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

/// Sends requests to API paths.
pub(crate) struct Api {
    pub(super) client: Client,
    logical: Logical,
    base: String,
    style: Style,
    /// Set by `-output-curl-string`.
    curl: Option<Curl>,
    /// Set by `-output-policy`.
    output_policy: bool,
}

impl Api {
    /// Sends requests with another client. Call it before setting passcodes or wrapping.
    pub(super) fn with_client(self, client: Client) -> Self {
        Self { logical: client.logical(), client, ..self }
    }

    /// Adds MFA passcodes, each as `METHOD:CODE`.
    pub(super) fn with_pass_codes(self, pass_codes: Vec<String>) -> Result<Self, Failure> {
        let logical = self.logical.with_pass_codes(&pass_codes)?;
        let curl = self.curl.map(|curl| Curl { pass_codes, ..curl });
        Ok(Self { logical, curl, ..self })
    }

    /// Sends `operation` to `path`. `action` describes it in errors, such as `reading secret/a`.
    pub(crate) async fn call(
        &self,
        doing: &str,
        operation: Operation,
        path: &str,
        query: &BTreeMap<String, String>,
        body: Option<&Value>,
    ) -> Result<Answer, Failure> {
        let url = format!("{}/v1/{path}", self.base);
        // A mount lookup only prepares the request to print, so it is still sent.
        let is_meant = !path.starts_with(MOUNT_OF);
        if self.output_policy && is_meant {
            return Err(Failure::Shown(needed::policy(&self.logical, operation, path).await?));
        }
        if let Some(curl) = self.curl.as_ref().filter(|_| is_meant) {
            return Err(Failure::Shown(curl.line(operation, &url, query, body)));
        }
        let body = body.map(|body| Exact(body).to_string());
        let answered = match operation {
            Operation::List | Operation::Scan => {
                Box::pin(self.logical.list_all(operation, path, query)).await
            }
            _ => self.logical.call_with_text(operation, path, query, body).await,
        };
        answered.and_then(Answer::new).map_err(|error| {
            Failure::Api(Box::new(ApiFailure { doing: doing.to_owned(), operation, url, error }))
        })
    }

    /// Reads `path`; `None` on a 404.
    pub(crate) async fn read(
        &self,
        path: &str,
        query: &BTreeMap<String, String>,
    ) -> Result<Option<Answer>, Failure> {
        self.found(self.ask(Operation::Read, path, query).await)
    }

    /// Like [`read`](Self::read), but a 404 with a body is returned as a response.
    pub(crate) async fn read_even_absent(
        &self,
        path: &str,
        query: &BTreeMap<String, String>,
    ) -> Result<Option<Answer>, Failure> {
        let answer = self.ask(Operation::Read, path, query).await;
        match answer.as_ref().err().and_then(Failure::as_answer) {
            None => self.found(answer),
            told => Ok(told),
        }
    }

    /// Lists the keys under `path`; `None` on a 404.
    pub(crate) async fn list(&self, path: &str) -> Result<Option<Answer>, Failure> {
        self.names(Operation::List, path, &BTreeMap::new()).await
    }

    /// Sends a list or a scan. `query` may select a page.
    pub(crate) async fn names(
        &self,
        operation: Operation,
        path: &str,
        query: &BTreeMap<String, String>,
    ) -> Result<Option<Answer>, Failure> {
        self.found(self.ask(operation, path, query).await)
    }

    /// Reads, lists or scans a path that the user typed. A 404 with a body is reported as an error
    /// in Conclave's style, and returned as a response in Vault's.
    pub(crate) async fn look(
        &self,
        operation: Operation,
        path: &str,
        query: &BTreeMap<String, String>,
    ) -> Result<Option<Answer>, Failure> {
        let answer = self.ask(operation, path, query).await;
        match answer.as_ref().err().and_then(Failure::as_answer) {
            None => self.found(answer),
            Some(told) if self.style != Style::Conclave => Ok(Some(told)),
            Some(told) => match super::kv::why_absent(&told.data) {
                Some(words) => Err(Failure::Server(words)),
                None => answer.map(Some),
            },
        }
    }

    pub(crate) async fn write(
        &self,
        doing: &str,
        path: &str,
        body: &Value,
    ) -> Result<Answer, Failure> {
        self.call(doing, Operation::Write, path, &BTreeMap::new(), Some(body)).await
    }

    pub(crate) async fn delete(&self, doing: &str, path: &str) -> Result<Answer, Failure> {
        self.call(doing, Operation::Delete, path, &BTreeMap::new(), None).await
    }

    async fn ask(
        &self,
        operation: Operation,
        path: &str,
        query: &BTreeMap<String, String>,
    ) -> Result<Answer, Failure> {
        let (doing, path) = match operation {
            Operation::Read => (format!("reading {path}"), path.to_owned()),
            _ => (format!("listing {path}"), format!("{path}/")),
        };
        self.call(&doing, operation, &path, query, None).await
    }

    /// Maps a 404 to `None`. In Conclave's style a missing mount remains an error; Vault's CLI
    /// prints the same message for both.
    fn found(&self, answer: Result<Answer, Failure>) -> Result<Option<Answer>, Failure> {
        let keeps = |failure: &Failure| {
            self.style == Style::Conclave && failure.to_string().contains("no handler for route")
        };
        match answer {
            Ok(answer) => Ok(Some(answer)),
            Err(failure) if failure.code() == Some(ErrorCode::NotFound) && !keeps(&failure) => {
                Ok(None)
            }
            Err(failure) => Err(failure),
        }
    }
}

/// The values that Go's `strconv.ParseBool` reads as true.
pub(super) fn is_true(text: &str) -> bool {
    matches!(text, "1" | "t" | "T" | "true" | "TRUE" | "True")
}

fn not_a(name: &str, what: &str) -> Failure {
    Failure::local(format!("the {name} variable must be a {what}"))
}

/// Prefixed to a path, returns the path's mount.
pub(crate) const MOUNT_OF: &str = "sys/internal/ui/mounts/";
const ADDRESS_DEFAULT: &str = "https://127.0.0.1:8200";
/// With the backoff this is about five seconds, enough for an election.
const ATTEMPTS_MAX: u32 = 10;
/// Stands for no timeout, without overflowing a clock.
const TIMEOUT_MAX: Duration = Duration::from_secs(365 * 24 * 3600);
/// A node's default `max_request_duration`.
const LONG_TIMEOUT: Duration = Duration::from_secs(90);
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    fn context<const N: usize>(variables: [(&str, &str); N]) -> Context {
        Context::new(Global::default(), Environment::of(variables), Style::Conclave)
    }

    #[test]
    fn the_environment_fills_what_flags_leave_open() {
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
    fn long_requests_get_the_time_of_a_node_unless_a_timeout_is_set() {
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
    fn bad_variables_are_local_errors_by_name() {
        let failure =
            context([("VAULT_MAX_RETRIES", "many")]).config(None).expect_err("not a number");
        assert!(failure.to_string().contains("MAX_RETRIES"), "{failure}");
        assert_eq!(failure.exit_code(), crate::EXIT_LOCAL);
        assert!(context([("VAULT_FORMAT", "xml")]).format().is_err());
        let detour = context([("VAULT_SRV_LOOKUP", "true")]).config(None);
        let detour = detour.expect_err("not served");
        assert!(detour.to_string().contains("VAULT_SRV_LOOKUP"), "{detour}");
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
    fn limits_may_be_as_good_as_none() {
        for timeout in ["0", "0s", "18446744073709551615"] {
            let given = [("BAO_CLIENT_TIMEOUT", timeout), ("BAO_MAX_RETRIES", "4294967295")];
            let config = context(given).config(None).expect("a valid configuration");
            assert_eq!(config.timeouts.request, TIMEOUT_MAX);
            assert_eq!(config.retry.attempts_max, u32::MAX);
        }
    }

    #[test]
    fn a_repeated_address_adds_a_node_but_overrules_for_other_suites() {
        let addresses = |style| {
            let global = Global { address: vec!["a".into(), "b,c".into()], ..Global::default() };
            Context::new(global, Environment::of([]), style).addresses()
        };
        assert_eq!(addresses(Style::Conclave), ["a", "b", "c"]);
        assert_eq!(addresses(Style::Bao), ["b", "c"]);
    }
}
