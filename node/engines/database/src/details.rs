//! A connection's plugin-specific settings, kept as the administrator wrote them.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::sync::LazyLock;
use std::time::Duration;

use conclave_mount::EngineError;
use conclave_mount::fields::{Boolean, DurationMs};
use regex::{Captures, Regex};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::driver::Login;

/// Settings by name. A missing one, `null` and an empty string all mean the default.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Details(pub(crate) BTreeMap<String, Value>);

impl Details {
    pub(crate) fn text(&self, name: &str) -> Result<String, EngineError> {
        match self.get(name) {
            None => Ok(String::new()),
            Some(Value::String(text)) => Ok(text.trim_start_matches('\u{feff}').to_owned()),
            Some(value @ (Value::Number(_) | Value::Bool(_))) => Ok(value.to_string()),
            Some(_) => Err(expected(name, "a string")),
        }
    }

    pub(crate) fn required(&self, name: &str) -> Result<String, EngineError> {
        let text = Some(self.text(name)?).filter(|text| !text.is_empty());
        text.ok_or_else(|| EngineError::invalid(format!("{name} cannot be empty")))
    }

    /// One of `choices`, ignoring case; empty if unset.
    pub(crate) fn choice(
        &self,
        name: &str,
        choices: &[&'static str],
    ) -> Result<&'static str, EngineError> {
        let text = self.text(name)?;
        let found = choices.iter().chain(&[""]).find(|choice| choice.eq_ignore_ascii_case(&text));
        found.copied().ok_or_else(|| expected(name, &choices.join(" or ")))
    }

    pub(crate) fn flag(&self, name: &str) -> Result<bool, EngineError> {
        let flag = self.get(name).map_or(Ok(Boolean(false)), Boolean::deserialize);
        flag.map(|Boolean(flag)| flag).map_err(|_| expected(name, "true or false"))
    }

    pub(crate) fn integer(&self, name: &str) -> Result<i64, EngineError> {
        let parse = |_| self.text(name).ok().and_then(|text| text.parse().ok());
        self.get(name).map_or(Some(0), parse).ok_or_else(|| expected(name, "an integer"))
    }

    pub(crate) fn duration(&self, name: &str) -> Result<Duration, EngineError> {
        let duration = self.get(name).map_or(Ok(DurationMs(0)), DurationMs::deserialize);
        duration
            .map(|DurationMs(ms)| Duration::from_millis(ms))
            .map_err(|_| expected(name, "seconds or a duration such as 1h30m"))
    }

    /// The names of the settings whose value is not empty, zero or false.
    pub(crate) fn changed(&self) -> impl Iterator<Item = &str> {
        let is_zero = |name: &str| {
            self.text(name).is_ok_and(|text| matches!(&*text, "" | "0" | "0s" | "false"))
        };
        self.0.keys().map(String::as_str).filter(move |name| !is_zero(name))
    }

    /// The settings without keys and passwords.
    pub(crate) fn redacted(mut self) -> Self {
        self.0.retain(|name, _| !is_secret(name));
        if let Some(Value::String(url)) = self.0.get_mut("connection_url") {
            *url = redact_url(url.trim_start_matches('\u{feff}'));
        }
        self
    }

    /// Removes what may be secret among settings whose meaning only a plugin knows, and returns it.
    pub(crate) fn remove_plugin_secrets(&mut self) -> Vec<String> {
        let mut secrets = Vec::new();
        self.0.retain(|name, value| collect_secrets(value, is_secret(name), &mut secrets));
        secrets
    }

    /// The login that a plugin will use, as far as the settings show it.
    pub(crate) fn plugin_login(&self) -> Login {
        let (url, mut literals) = (self.text("connection_url").unwrap_or_default(), Vec::new());
        if !url.contains("{{password}}") {
            hide_passwords(&url, &mut literals);
        }
        Login::from_url(None, literals.pop())
    }

    pub(crate) fn refuse_self_managed(&self) -> Result<(), EngineError> {
        match self.flag("self_managed")? {
            true => Err(EngineError::invalid("'self_managed' is not supported; set 'username'")),
            false => Ok(()),
        }
    }

    fn get(&self, name: &str) -> Option<&Value> {
        self.0.get(name).filter(|value| !value.is_null() && value.as_str() != Some(""))
    }
}

/// Whether settings may name files of the node. Those of tenants may not.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum NodeFiles {
    Allowed,
    Refused,
}

/// Reads a CA bundle that a connection URL names. It must exist on every node.
pub(crate) fn read_ca_file(
    files: NodeFiles,
    parameter: &str,
    path: &str,
) -> Result<String, EngineError> {
    const BYTES_MAX: u64 = 4 << 20;
    if files == NodeFiles::Refused {
        return Err(EngineError::invalid(format!(
            "{parameter} names a file, which only the root namespace may do; set 'tls_ca' instead"
        )));
    }
    let read = || {
        std::fs::metadata(path).ok().filter(|file| file.is_file() && file.len() > 0)?;
        let mut bytes = Vec::new();
        std::fs::File::open(path).ok()?.take(BYTES_MAX).read_to_end(&mut bytes).ok()?;
        // PEM is ASCII, so this also decodes UTF-16.
        let text = String::from_utf8_lossy(&bytes).replace('\0', "");
        text.contains("-----BEGIN CERTIFICATE-----").then_some(text)
    };
    read().ok_or_else(|| {
        EngineError::invalid(format!(
            "{parameter} is not a readable PEM file on this node; set 'tls_ca' instead"
        ))
    })
}

fn is_secret(name: &str) -> bool {
    const WORDS: [&str; 10] = [
        "credential",
        "key",
        "pass",
        "pem_bundle",
        "pem_json",
        "pwd",
        "secret",
        "service_account",
        "token",
        "authorization",
    ];
    const PUBLIC: [&str; 5] = [
        "access_key_id",
        "keyspace",
        "password_authentication",
        "public_key",
        "supported_credential_types",
    ];
    let name = name.to_ascii_lowercase();
    !PUBLIC.contains(&name.as_str()) && WORDS.iter().any(|word| name.contains(word))
}

/// Moves the secrets in `value` to `secrets`, and returns whether the rest may be shown.
fn collect_secrets(value: &mut Value, is_hidden: bool, secrets: &mut Vec<String>) -> bool {
    match value {
        Value::String(text) if is_hidden => secrets.push(std::mem::take(text)),
        Value::String(text) => *text = hide_passwords(text, secrets),
        Value::Array(items) => items.retain_mut(|item| collect_secrets(item, is_hidden, secrets)),
        Value::Object(fields) => fields
            .retain(|name, value| collect_secrets(value, is_hidden || is_secret(name), secrets)),
        _ => {}
    }
    !is_hidden
}

/// Like [`redact_url`], for a connection string of any database. In doubt it hides too much.
fn hide_passwords(text: &str, secrets: &mut Vec<String>) -> String {
    static PATTERNS: LazyLock<[Regex; 3]> = LazyLock::new(|| {
        [
            // `scheme://user:password@host`
            r"^([^/@]*://[^:/?@]*:)([^?]*)@",
            // `user:password@account`, or `user/password@service`
            r"^([^:/=;@]+[:/])([^/].*)@",
            // `password=value`, in a query or among pairs
            r#"((?i-u:password|pwd|secret|token|key)\s*=\s*)('(?:\\.|[^'])*'|"[^"]*"|\{[^}]*\}+|[^;&]+)"#,
        ]
        .map(|pattern| Regex::new(pattern).expect("the patterns are valid"))
    });
    // Matches may overlap, so all are found before any is replaced.
    let matches = PATTERNS.iter().flat_map(|pattern| pattern.captures_iter(text));
    let mut passwords: Vec<_> =
        matches.filter(|found| &found[1] != "odbc:").filter_map(|found| found.get(2)).collect();
    passwords.retain(|found| {
        !found.as_str().trim_start_matches(['\'', '"', '{']).starts_with("password}}")
    });
    passwords.sort_by_key(regex::Match::start);
    let (mut shown, mut end) = (String::new(), 0);
    for password in passwords {
        if let Some(before) = text.get(end..password.start()) {
            shown.extend([before, "xxxxx"]);
        }
        end = end.max(password.end());
        secrets.push(password.as_str().to_owned());
    }
    shown + &text[end..]
}

/// Hides literal passwords and keys in any of the supported forms of `connection_url`.
fn redact_url(url: &str) -> String {
    static PATTERNS: LazyLock<[Regex; 4]> = LazyLock::new(|| {
        [
            // `scheme://user:password@host`, or `user:password@tcp(host)/`
            r"(?s)^(\s*(?:postgres|postgresql|mongodb)://[^:/?]*:)([^/?]*)(@)",
            r"(?s)^([^:=/]*:)(.*)(@(?:tcp[46]?(?:\([^)]*\))?)?/[^/]*$)",
            // `password=value`, in a query or among pairs
            r"([?&](?:\w*[Pp]assword|sslkey)=)([^&]*)()",
            r"((?:^|[\s'])(?:\w*password|sslkey)\s*=\s*)('(?:\\.|[^'])*'|(?:\\.|\S)+)()",
        ]
        .map(|pattern| Regex::new(pattern).expect("the patterns are valid"))
    });
    let [in_url, in_dsn, in_query, in_pairs] = &*PATTERNS;
    let hide = |found: &Captures<'_>| {
        let (whole, [before, password, after]) = found.extract();
        let is_placeholder = password.trim_matches('\'') == "{{password}}";
        if is_placeholder { whole.to_owned() } else { format!("{before}xxxxx{after}") }
    };
    let in_login = if in_url.is_match(url) { in_url } else { in_dsn };
    let patterns = [in_login, in_query, in_pairs].into_iter();
    patterns.fold(url.to_owned(), |url, pattern| pattern.replace_all(&url, hide).into_owned())
}

fn expected(name: &str, what: &str) -> EngineError {
    EngineError::invalid(format!("invalid value for '{name}': expected {what}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_in_the_connection_strings_of_plugins_are_hidden() {
        for url in [
            "sqlserver://sa:PASSWORD@db:1433?database=app",
            "server=db;user id=sa;Password=PASSWORD;port=1433",
            "odbc:server=db;PWD=PASSWORD",
            "{{username}}/PASSWORD@db:1521/service",
            "user:PASSWORD@account.example.com/db",
            "https://db:8086/?token=PASSWORD&org=a",
        ] {
            let (filled, mut secrets) = (|password| url.replace("PASSWORD", password), Vec::new());
            assert_eq!(hide_passwords(&filled("a b@c"), &mut secrets), filled("xxxxx"));
            assert_eq!(
                hide_passwords(&filled("{{password}}"), &mut secrets),
                filled("{{password}}")
            );
            assert_eq!(secrets, ["a b@c"]);
        }
        assert_eq!(hide_passwords("user:monkey=1@db", &mut Vec::new()), "user:xxxxx");
    }

    #[test]
    fn passwords_in_urls_are_hidden() {
        for (url, password) in [
            ("postgresql://u:PASSWORD@db:5432/app", "a:b@c"),
            ("mongodb://u:PASSWORD@a,b/admin?tls=true", "a%2F"),
            ("postgres://db:1/app?password=PASSWORD&user=u", "a b"),
            ("host=db password = PASSWORD user=u", r"'a \' b'"),
            ("password=PASSWORD host=db", r"a&\ b"),
            ("u@x:PASSWORD@tcp(db:3306)/app?tls=true", "a/b@c:d"),
            ("u:PASSWORD@/app", "a"),
            ("postgres://db?sslkey=PASSWORD&user=u", "-----BEGIN%20a"),
            ("host=db sslkey=PASSWORD user=u", "'-----BEGIN a\nb'"),
        ] {
            let filled = |password| url.replace("PASSWORD", password);
            assert_eq!(redact_url(&filled(password)), filled("xxxxx"));
            assert_eq!(redact_url(&filled("{{password}}")), filled("{{password}}"));
        }
    }

    #[test]
    fn a_byte_order_mark_does_not_reveal_the_password() {
        for url in ["postgres://u:hunter2@db/app", "mongodb://u:hunter2@db", "password=hunter2"] {
            let details =
                Details([("connection_url".into(), format!("\u{feff}{url}").into())].into());
            assert_eq!(details.redacted().0["connection_url"], url.replace("hunter2", "xxxxx"));
        }
    }
}
