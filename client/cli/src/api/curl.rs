//! Formats a request as a `curl` command, for `-output-curl-string`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use conclave_sdk::{ClientCertificate, Operation};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

use crate::failure::method;
use crate::numbers::Exact;

/// The connection settings that appear in the command.
pub(crate) struct Curl {
    /// The command runs `PROGRAM print token`, so that it contains no token itself.
    pub(crate) program: &'static str,
    pub(crate) ca_file: Option<PathBuf>,
    pub(crate) client_certificate: Option<ClientCertificate>,
    pub(crate) skip_verify: bool,
    /// Empty for the root namespace.
    pub(crate) namespace: String,
    /// Empty if the response is not wrapped.
    pub(crate) wrap_ttl: String,
    /// MFA passcodes, each as `METHOD:CODE`.
    pub(crate) pass_codes: Vec<String>,
    /// The values of `-header`, each as `Name: value`.
    pub(crate) headers: Vec<String>,
}

impl Curl {
    /// Returns a command line for a POSIX shell.
    pub(super) fn line(
        &self,
        operation: Operation,
        url: &str,
        query: &BTreeMap<String, String>,
        body: Option<&Value>,
    ) -> String {
        let mut line = String::from("curl");
        if operation != Operation::Read {
            line += &format!(" -X {}", method(operation));
        }
        if self.skip_verify {
            line += " --insecure";
        } else if let Some(file) = &self.ca_file {
            let flag = if file.is_dir() { "--capath" } else { "--cacert" };
            line += &format!(" {flag} {}", quoted(&file.to_string_lossy()));
        }
        if let Some(ClientCertificate { chain, key }) = &self.client_certificate {
            let (chain, key) = (chain.to_string_lossy(), key.to_string_lossy());
            line += &format!(" --cert {} --key {}", quoted(&chain), quoted(&key));
        }
        line += &format!(" -H \"X-Vault-Token: $({} print token)\"", self.program);
        if !self.namespace.is_empty() {
            line += &format!(" -H {}", quoted(&format!("X-Vault-Namespace: {}", self.namespace)));
        }
        if !self.wrap_ttl.is_empty() {
            line += &format!(" -H {}", quoted(&format!("X-Vault-Wrap-TTL: {}", self.wrap_ttl)));
        }
        for code in &self.pass_codes {
            line += &format!(" -H {}", quoted(&format!("X-Vault-MFA: {code}")));
        }
        for header in &self.headers {
            line += &format!(" -H {}", quoted(header));
        }
        if operation == Operation::Patch {
            line += " -H 'Content-Type: application/merge-patch+json'";
        }
        if let Some(body) = body {
            line += &format!(" -d {}", quoted(&Exact(body).to_string()));
        }
        let mut url = url.to_owned();
        if let Some((socket, path)) =
            url.strip_prefix("unix://").and_then(|url| url.split_once("/v1/"))
        {
            line += &format!(" --unix-socket {}", quoted(socket));
            url = format!("http://localhost/v1/{path}");
        }
        let pairs = query.iter().map(|(key, value)| format!("{}={}", encoded(key), encoded(value)));
        let query = pairs.collect::<Vec<_>>().join("&");
        let mark = if query.is_empty() { "" } else { "?" };
        format!("{line} {}\n", quoted(&format!("{}{mark}{query}", encoded(&url))))
    }
}

/// Quotes one argument for a POSIX shell.
fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// Percent-encodes everything but unreserved characters and the delimiters `/:[]`.
fn encoded(text: &str) -> String {
    const NAME: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    const URL: &AsciiSet = &NAME.remove(b'/').remove(b':').remove(b'[').remove(b']');
    utf8_percent_encode(text, URL).to_string()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_line_can_be_pasted_and_holds_no_token() {
        let mut curl = Curl {
            program: "vault",
            ca_file: Some("/a b/ca.pem".into()),
            client_certificate: None,
            skip_verify: false,
            namespace: String::new(),
            wrap_ttl: String::new(),
            pass_codes: Vec::new(),
            headers: Vec::new(),
        };
        let body = json!({"data": {"k": "it's"}});
        let url = "https://127.0.0.1:8200/v1/secret/data/a b";
        assert_eq!(
            curl.line(Operation::Write, url, &BTreeMap::new(), Some(&body)),
            "curl -X PUT --cacert '/a b/ca.pem' -H \"X-Vault-Token: $(vault print token)\" \
             -d '{\"data\":{\"k\":\"it'\\''s\"}}' 'https://127.0.0.1:8200/v1/secret/data/a%20b'\n"
        );
        let line = curl.line(Operation::Read, "unix:///run/a.sock/v1/s", &BTreeMap::new(), None);
        assert!(line.ends_with(" --unix-socket '/run/a.sock' 'http://localhost/v1/s'\n"), "{line}");
        (curl.skip_verify, curl.namespace, curl.wrap_ttl) = (true, "team".into(), "5m".into());
        curl.client_certificate =
            Some(ClientCertificate { chain: "/c.pem".into(), key: "/k.pem".into() });
        curl.pass_codes.push("phone:123456".into());
        let query = BTreeMap::from([("version".to_owned(), "1&2".to_owned())]);
        assert_eq!(
            curl.line(Operation::Read, "http://[::1]:1/v1/s", &query, None),
            "curl --insecure --cert '/c.pem' --key '/k.pem' \
             -H \"X-Vault-Token: $(vault print token)\" \
             -H 'X-Vault-Namespace: team' -H 'X-Vault-Wrap-TTL: 5m' \
             -H 'X-Vault-MFA: phone:123456' 'http://[::1]:1/v1/s?version=1%262'\n"
        );
    }
}
