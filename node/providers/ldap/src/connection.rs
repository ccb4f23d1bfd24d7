//! The settings that the auth method and the secrets engine share.

use std::sync::Arc;

use conclave_mount::{Context, EngineError, Hint, TlsOptions};
use conclave_provider::{Seconds, Secret, Setting, require, settings};
use rustls::ClientConfig;
use rustls::version::{TLS12, TLS13};
use url::Url;
use zeroize::ZeroizeOnDrop;

settings! {
    /// How to reach a directory and find its users.
    pub(crate) struct Connection, ConnectionRequest {
        /// Comma-separated `ldap://` or `ldaps://` URLs, tried in order.
        #[schemars(transform = Hint::Essential(1))]
        url: String = 1,
        /// Upgrade `ldap://` connections to TLS.
        starttls: bool = 2,
        /// Accept any server certificate.
        insecure_tls: bool = 3,
        /// The CA certificates to trust instead of the system's, in PEM.
        #[schemars(transform = Hint::Pem)]
        certificate: Verbatim = 4,
        /// The oldest TLS version. Defaults to `tls12`.
        #[schemars(transform = Hint::OneOf(&["tls12", "tls13"]))]
        tls_min_version: String = 5,
        /// The newest TLS version. Defaults to `tls13`.
        #[schemars(transform = Hint::OneOf(&["tls12", "tls13"]))]
        tls_max_version: String = 6,
        /// The time limit for connecting to a server.
        connection_timeout: Seconds = 7,
        /// The time limit for one LDAP operation.
        request_timeout: Seconds = 8,
        /// The account that searches the directory and changes passwords.
        #[schemars(transform = Hint::Essential(2))]
        binddn: String = 9,
        /// The base DN of user searches.
        #[schemars(transform = Hint::Essential(4))]
        userdn: String = 10,
        /// The attribute that holds the username.
        userattr: String = 11,
        /// The domain of Active Directory user principal names.
        upndomain: String = 12,
        /// When searches follow aliases: `never`, `searching`, `finding` or `always`.
        #[schemars(transform = Hint::OneOf(&["never", "searching", "finding", "always"]))]
        dereference_aliases: String = 13,
        /// How passwords are set: `openldap`, `ad` or `racf`.
        #[schemars(transform = Hint::OneOf(&["openldap", "ad", "racf"]))]
        schema: String = 14,
        /// The password policy that generates passwords.
        #[schemars(transform = Hint::Reference("sys/policies/password"))]
        password_policy: String = 15,
        /// What the `racf` schema sets: `password` or `phrase`.
        #[schemars(transform = Hint::OneOf(&["password", "phrase"]))]
        credential_type: String = 16,
    }
    secret {
        /// The password of `binddn`.
        #[schemars(transform = Hint::Essential(3), transform = Hint::Secret)]
        bindpass: Verbatim = 17,
        /// A client certificate, in PEM.
        #[schemars(transform = Hint::Pem)]
        client_tls_cert: String = 18,
        /// The client certificate's private key, in PEM.
        #[schemars(transform = Hint::Secret, transform = Hint::Pem)]
        client_tls_key: Secret = 19,
    }
}

/// A string whose surrounding white space is kept.
#[derive(
    Clone, PartialEq, prost::Message, serde::Serialize, schemars::JsonSchema, ZeroizeOnDrop,
)]
#[prost(skip_debug)]
pub(crate) struct Verbatim(#[prost(string, tag = "1")] pub(crate) String);

/// YAML and HCL turn an unquoted password of digits into a number.
#[derive(serde::Deserialize, schemars::JsonSchema)]
#[serde(untagged)]
#[schemars(with = "String")]
pub(crate) enum Scalar {
    Text(String),
    Number(u64),
}

impl Setting for Verbatim {
    type Input = Scalar;

    fn update(&mut self, input: Scalar) -> Result<(), EngineError> {
        *self = Self(match input {
            Scalar::Text(text) => text,
            Scalar::Number(number) => number.to_string(),
        });
        Ok(())
    }
}

/// One entry of `url`.
pub(crate) struct Server {
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) is_ldaps: bool,
}

impl Connection {
    /// Fills in defaults and validates the result, without connecting.
    pub(crate) fn complete(&mut self) -> Result<(), EngineError> {
        default_to(&mut self.url, "ldap://127.0.0.1");
        default_to(&mut self.userattr, "cn");
        self.connection_timeout.0 = self.connection_timeout.or(30);
        self.request_timeout.0 = self.request_timeout.or(90);
        let versions = &["tls10", "tls11", "tls12", "tls13"][..];
        for (field, value, default, choices) in [
            ("tls_min_version", &mut self.tls_min_version, "tls12", versions),
            ("tls_max_version", &mut self.tls_max_version, "tls13", versions),
            ("dereference_aliases", &mut self.dereference_aliases, "never", &DEREFERENCE),
            ("schema", &mut self.schema, "openldap", &["openldap", "ad", "racf"]),
            ("credential_type", &mut self.credential_type, "password", &["password", "phrase"]),
        ] {
            default_to(value, default);
            let is_known = choices.contains(&value.as_str());
            require!(is_known, "invalid '{field}'; expected one of {}", choices.join(", "));
        }
        require!(
            self.tls_min_version <= self.tls_max_version,
            "'tls_max_version' must not be older than 'tls_min_version'"
        );
        require!(
            self.client_tls_cert.is_empty() == self.client_tls_key.is_empty(),
            "both client_tls_cert and client_tls_key must be set"
        );
        servers("url", &self.url)?;
        conclave_network::TlsClientOptions::new(&self.tls_options()).build().map(drop)
    }

    pub(crate) fn warning(&self) -> Option<String> {
        let warning = "'tls_min_version' has no effect: TLS before 1.2 is never negotiated";
        (self.tls_min_version.as_str() < "tls12").then(|| warning.to_owned())
    }

    pub(crate) fn tls(&self) -> Result<Arc<ClientConfig>, EngineError> {
        let allowed = self.tls_min_version.as_str()..=self.tls_max_version.as_str();
        let versions = [("tls13", &TLS13), ("tls12", &TLS12)].into_iter();
        let versions: Vec<_> =
            versions.filter_map(|(name, it)| allowed.contains(&name).then_some(it)).collect();
        require!(!versions.is_empty(), "TLS before 1.2 is not supported; raise 'tls_max_version'");
        let tls = self.tls_options();
        let mut options = conclave_network::TlsClientOptions::new(&tls);
        options.versions = &versions;
        options.build()
    }

    pub(crate) fn dereference(&self) -> u8 {
        DEREFERENCE.iter().position(|name| *name == self.dereference_aliases).unwrap_or(0) as u8
    }

    pub(crate) fn has_account(&self) -> bool {
        !self.binddn.is_empty() && !self.bindpass.0.is_empty()
    }

    /// `binddn`, with `upndomain` appended if it is a bare name.
    pub(crate) fn bind_name(&self) -> String {
        if self.upndomain.is_empty() || self.binddn.contains(['=', '@', '\\']) {
            return self.binddn.clone();
        }
        format!("{}@{}", self.binddn, self.upndomain)
    }

    /// A password from the policy, or else `length` letters and digits. Zero selects the default.
    pub(crate) fn make_password(
        &self,
        cx: &mut Context<'_>,
        length: usize,
    ) -> Result<Secret, EngineError> {
        if !self.password_policy.is_empty() {
            return Ok(Secret(cx.password(&self.password_policy)?.to_string()));
        }
        let length = match length {
            0 if self.schema == "racf" && self.credential_type == "password" => 8,
            0 => 64,
            length => length,
        };
        let bytes = std::iter::repeat_with(|| cx.random::<64>()).flatten();
        let characters = bytes.filter(u8::is_ascii_alphanumeric).map(char::from);
        Ok(Secret(characters.take(length).collect()))
    }

    fn tls_options(&self) -> TlsOptions {
        TlsOptions {
            ca_pem: self.certificate.0.trim().to_owned(),
            client_certificate_pem: self.client_tls_cert.clone(),
            client_key_pem: self.client_tls_key.0.clone(),
            skip_verify: self.insecure_tls,
            ..TlsOptions::default()
        }
    }
}

/// Parses the comma-separated URLs of the setting `field`.
pub(crate) fn servers(field: &str, urls: &str) -> Result<Vec<Server>, EngineError> {
    let parse = |text: &str| {
        let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "ldap" | "ldaps"))?;
        let is_ldaps = url.scheme() == "ldaps";
        let host = url.host_str()?.trim_matches(['[', ']']).to_lowercase();
        Some(Server {
            host,
            port: url.port().unwrap_or(if is_ldaps { 636 } else { 389 }),
            is_ldaps,
        })
    };
    urls.split_terminator(',').map(parse).collect::<Option<_>>().ok_or_else(|| {
        EngineError::invalid(format!("'{field}' must be a list of ldap:// or ldaps:// URLs"))
    })
}

pub(crate) fn default_to(setting: &mut String, default: &str) {
    if setting.is_empty() {
        default.clone_into(setting);
    }
}

/// In the order of their protocol values.
const DEREFERENCE: [&str; 4] = ["never", "searching", "finding", "always"];
