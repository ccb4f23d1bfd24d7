//! PostgreSQL connection strings, as URLs or as `key=value` pairs.

use std::collections::BTreeMap;

use conclave_mount::{EngineError, TlsOptions};
use tokio_postgres::Config;
use tokio_postgres::config::{ChannelBinding, SslMode, TargetSessionAttrs};

use super::{Login, NO_SOCKETS, invalid_url, parse_port, percent_decoded, split_host, split_login};
use crate::details::{self, Details, NodeFiles};
use crate::sql::Dialect;

/// A parsed connection string.
pub(super) struct Target {
    /// Tried in this order.
    pub(super) hosts: Vec<(String, u16)>,
    pub(super) login: Login,
    /// Without hosts, login and `settings`.
    pub(super) config: Config,
    pub(super) settings: Settings,
    pub(super) tls: TlsOptions,
}

/// The server settings in a connection string. The driver can send them at login only as `options`,
/// which PgBouncer refuses.
#[derive(Default)]
pub(super) struct Settings {
    /// Statements for those that PgBouncer keeps for each client, also between transactions.
    pub(super) for_session: String,
    /// The others, as `options`.
    pub(super) options: String,
    /// The same, as statements for the start of each transaction.
    pub(super) for_transaction: String,
}

type Parameters = BTreeMap<String, String>;

pub(super) fn parse(details: &Details, files: NodeFiles) -> Result<Target, EngineError> {
    let text = details.required("connection_url")?;
    let text = text.trim();
    let url = text.strip_prefix("postgresql://").or_else(|| text.strip_prefix("postgres://"));
    let mut parameters = url.map_or_else(|| pairs(text), from_url)?;
    let hosts = hosts(&mut parameters)?;
    let login = Login::from_url(parameters.remove("user"), parameters.remove("password"));
    let (mode, tls) = tls(&mut parameters, details, files)?;
    let mut config = Config::new();
    config.ssl_mode(mode).application_name("conclave");
    let settings = configure(&mut config, parameters)?;
    Ok(Target { hosts, login, config, settings, tls })
}

fn from_url(url: &str) -> Result<Parameters, EngineError> {
    let (user, password, rest) = split_login(url);
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (addresses, database) = rest.split_once('/').unwrap_or((rest, ""));
    let (mut hosts, mut ports) = (Vec::new(), Vec::new());
    for address in addresses.split(',') {
        let (host, port) = split_host(address)?;
        hosts.push(percent_decoded(&host));
        ports.push(port.unwrap_or(PORT).to_string());
    }
    let parts = [
        ("user", user),
        ("password", password),
        ("host", Some(hosts.join(","))),
        ("port", Some(ports.join(","))),
        ("dbname", Some(percent_decoded(database))),
    ];
    let parts = parts.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?)));
    Ok(parts.chain(url::form_urlencoded::parse(query.as_bytes()).into_owned()).collect())
}

fn pairs(mut text: &str) -> Result<Parameters, EngineError> {
    let malformed = || invalid_url("expected postgresql://host:port/database or key=value pairs");
    let mut parameters = Parameters::new();
    while !text.is_empty() {
        let (key, rest) = text.split_once('=').ok_or_else(malformed)?;
        if !is_name(key.trim()) {
            return Err(malformed());
        }
        let quoted = rest.trim_start().strip_prefix('\'');
        let mut characters = quoted.unwrap_or(rest.trim_start()).chars();
        let mut value = String::new();
        loop {
            match (characters.next(), quoted.is_some()) {
                (Some('\\'), _) => value.extend(characters.next()),
                (Some('\''), true) | (None, false) => break,
                (Some(next), false) if next.is_whitespace() => break,
                (Some(next), _) => value.push(next),
                (None, true) => return Err(malformed()),
            }
        }
        parameters.insert(key.trim().to_owned(), value);
        text = characters.as_str().trim_start();
    }
    Ok(parameters)
}

fn hosts(parameters: &mut Parameters) -> Result<Vec<(String, u16)>, EngineError> {
    let hosts = parameters.remove("host").unwrap_or_default();
    let ports = parameters.remove("port").unwrap_or_else(|| PORT.to_string());
    let ports = ports.split(',').map(parse_port).collect::<Result<Vec<_>, _>>()?;
    let hosts = hosts.split(',').enumerate().map(|(index, host)| match host {
        "" => Err(invalid_url("the host is missing")),
        _ if host.starts_with(['/', '@']) => Err(invalid_url(NO_SOCKETS)),
        _ => Ok((host.to_owned(), *ports.get(index).or(ports.first()).unwrap_or(&PORT))),
    });
    hosts.collect()
}

/// Follows libpq, except that a CA without an `sslmode` means `verify-full`.
fn tls(
    parameters: &mut Parameters,
    details: &Details,
    files: NodeFiles,
) -> Result<(SslMode, TlsOptions), EngineError> {
    let mut own = |parameter, field| match parameters.remove(parameter).unwrap_or_default() {
        empty if empty.is_empty() => details.text(field),
        pem if pem.contains("-----BEGIN") => Ok(pem),
        // A key file would let a mount's administrator log in with the node's own key.
        _ => Err(invalid_url(
            "files in sslcert and sslkey are not supported; set 'tls_certificate' and 'private_key'",
        )),
    };
    let (certificate, key) = (own("sslcert", "tls_certificate")?, own("sslkey", "private_key")?);
    let root = parameters.remove("sslrootcert").unwrap_or_default();
    let ca_pem = match root.as_str() {
        "" | "system" => details.text("tls_ca")?,
        pem if pem.contains("-----BEGIN") => pem.to_owned(),
        path => details::read_ca_file(files, "sslrootcert", path)?,
    };
    let has_ca = !ca_pem.is_empty() || root == "system";
    let (mode, verify_chain, verify_name) = match parameters.remove("sslmode").as_deref() {
        Some("disable") => (SslMode::Disable, false, false),
        None if has_ca => (SslMode::Require, true, true),
        None | Some("allow" | "prefer") => (SslMode::Prefer, has_ca, false),
        Some("require") => (SslMode::Require, has_ca, false),
        Some("verify-ca") => (SslMode::Require, true, false),
        Some("verify-full") => (SslMode::Require, true, true),
        Some(_) => return Err(invalid_url("unknown sslmode")),
    };
    let options = TlsOptions {
        ca_pem,
        client_certificate_pem: certificate,
        client_key_pem: if key.is_empty() { details.text("tls_private_key")? } else { key },
        skip_verify: !verify_chain,
        skip_host_name: !verify_name,
        ..TlsOptions::default()
    };
    Ok((mode, options))
}

/// Applies the remaining parameters. One that no client library knows is a server setting.
fn configure(config: &mut Config, parameters: Parameters) -> Result<Settings, EngineError> {
    let mut settings = Settings::default();
    for (key, value) in parameters {
        match (key.as_str(), value.as_str()) {
            (_, "") => {}
            ("dbname" | "database", _) => _ = config.dbname(value),
            ("application_name", _) => _ = config.application_name(value),
            ("options", _) => _ = config.options(value),
            ("channel_binding", "require") => _ = config.channel_binding(ChannelBinding::Require),
            ("channel_binding", "disable") => _ = config.channel_binding(ChannelBinding::Disable),
            ("target_session_attrs", "read-write" | "primary") => {
                config.target_session_attrs(TargetSessionAttrs::ReadWrite);
            }
            _ if IGNORED.iter().any(|prefix| key.starts_with(prefix)) => {}
            _ if is_name(&key) => settings.add(&key, &value),
            _ => return Err(invalid_url("a parameter has an invalid name")),
        }
    }
    Ok(settings)
}

impl Settings {
    fn add(&mut self, key: &str, value: &str) {
        let literal = Dialect::Postgres.literal(value);
        let set =
            |is_local| format!("SELECT pg_catalog.set_config('{key}', {literal}, {is_local});");
        if POOLED.iter().any(|pooled| pooled.eq_ignore_ascii_case(key)) {
            self.for_session += &set(false);
            return;
        }
        self.for_transaction += &set(true);
        self.options += &format!(" -c {key}={}", value.replace('\\', "\\\\").replace(' ', "\\ "));
    }
}

fn is_name(key: &str) -> bool {
    !key.is_empty() && key.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '.'))
}

const PORT: u16 = 5432;

const POOLED: [&str; 3] = ["DateStyle", "TimeZone", "standard_conforming_strings"];

/// Prefixes of parameters that tune other client libraries.
const IGNORED: &[&str] = &[
    "binary_parameters",
    "channel_binding",
    "client_encoding",
    "connect_timeout",
    "default_query_exec_mode",
    "description_cache_",
    "fallback_application_name",
    "gssencmode",
    "keepalives",
    "load_balance_hosts",
    "pool_",
    "prefer_simple_protocol",
    "sslinline",
    "sslnegotiation",
    "sslsni",
    "statement_cache_",
    "target_session_attrs",
];

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn target(url: &str) -> Result<Target, EngineError> {
        parse(
            &serde_json::from_value(json!({ "connection_url": url })).unwrap(),
            NodeFiles::Allowed,
        )
    }

    #[test]
    fn urls_and_pairs_are_parsed() {
        let cases = [
            ("postgresql://{{username}}:{{password}}@db:6432/app\n", "u p/@ db:6432 app"),
            ("postgres://{{username}}%40x:a%2Fb@db,[::1]:1", "u@x a/b db:5432,::1:1 "),
            ("postgresql://db/my%20app?user=a&password={{password}}", "a p/@ db:5432 my app"),
            ("host=a,b port = 7 user='{{username}}' password={{password}}", "u p/@ a:7,b:7 "),
            (r"host=db dbname='it\'s mine'", "u p/@ db:5432 it's mine"),
        ];
        for (url, expected) in cases {
            let Target { hosts, login, config, .. } = target(url).unwrap();
            let Login { username, password } = login.fill("u", "p/@");
            let hosts: Vec<_> = hosts.iter().map(|(host, port)| format!("{host}:{port}")).collect();
            let database = config.get_dbname().unwrap_or_default();
            assert_eq!(format!("{username} {password} {} {database}", hosts.join(",")), expected);
        }
    }

    #[test]
    fn unknown_parameters_are_server_settings() {
        let url = "postgres://db?search_path=a,%20b&pool_max_conns=3&target_session_attrs=primary";
        let Target { config, settings, .. } = target(url).unwrap();
        assert_eq!(settings.options, r" -c search_path=a,\ b");
        assert_eq!(config.get_target_session_attrs(), TargetSessionAttrs::ReadWrite);
    }

    #[test]
    fn errors_name_the_problem_and_not_the_password() {
        let cases = [
            ("mysql://u:hunter2@db/?a=b", "expected postgresql://"),
            ("postgres://u:hunter2/x@db", "port"),
            ("postgres://u:hunter2@/app", "host is missing"),
            ("host=/run/postgresql password=hunter2", "Unix sockets"),
            ("host=db password='hunter2", "expected"),
            ("postgres://db?sslmode=hunter2", "sslmode"),
            ("postgres://db?sslkey=/hunter2", "private_key"),
            ("postgres://db?sslrootcert=/", "sslrootcert"),
        ];
        for (url, expected) in cases {
            let message = target(url).err().unwrap().message;
            assert!(message.contains(expected) && !message.contains("hunter2"), "{message}");
        }
    }
}
