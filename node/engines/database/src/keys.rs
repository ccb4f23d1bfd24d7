//! The credential types `rsa_private_key` and `client_certificate`, which only plugins support.

use std::collections::BTreeMap;

use conclave_mount::{Context, EngineError};
use conclave_template::Template;
use conclave_x509::{
    Algorithm, Certificate, Hash, KeyType, Name, PrivateKey, Serial, Signer, extension, oid, pem,
};
use schemars::JsonSchema;
use serde::Serialize;

use crate::external;
use crate::pool::render_name;
use crate::records::{CredentialType, KeySettings, connection_row};

/// The fields of a response that depend on the credential type.
#[derive(Clone, Default, Serialize, JsonSchema)]
pub(crate) struct Secret {
    /// The user's password.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) password: Option<String>,
    /// For `rsa_private_key`: the user's key, in PKCS #8 PEM.
    #[serde(skip_serializing_if = "Option::is_none")]
    rsa_private_key: Option<String>,
    /// For `client_certificate`: the certificate, in PEM.
    #[serde(skip_serializing_if = "Option::is_none")]
    client_certificate: Option<String>,
    /// The certificate's key, in PEM.
    #[serde(skip_serializing_if = "Option::is_none")]
    private_key: Option<String>,
    /// That key's type: `rsa`, `ec` or `ed25519`.
    #[serde(skip_serializing_if = "Option::is_none")]
    private_key_type: Option<&'static str>,
}

/// A credential, and the part of it that a plugin gets instead of a private key.
#[derive(Clone, Default)]
pub(crate) struct NewCredential {
    pub(crate) secret: Secret,
    pub(crate) public_key: String,
    pub(crate) subject: String,
}

/// The parsed settings of `client_certificate`.
struct Issuer {
    certificate: Certificate,
    key: PrivateKey,
    algorithm: Algorithm,
    template: Template,
}

pub(crate) fn kind(settings: Option<&KeySettings>) -> CredentialType {
    settings.map_or(CredentialType::Password, KeySettings::kind)
}

/// A static role stores a key in place of its password, and its type may have changed since.
pub(crate) fn is_private_key(secret: &str) -> bool {
    secret.starts_with("-----BEGIN PRIVATE KEY-----\n")
}

pub(crate) fn public_key(private_key: &str) -> Result<String, EngineError> {
    Ok(rcgen::KeyPair::from_pem(private_key).map_err(invalid)?.public_key_pem())
}

/// Refuses a role with a key unless its connection has a plugin.
pub(crate) fn check_connection(
    cx: &mut Context<'_>,
    settings: Option<&KeySettings>,
    db_name: &str,
) -> Result<(), EngineError> {
    if settings.is_none() {
        return Ok(());
    }
    match cx.load(&connection_row(db_name))? {
        Some(connection) if external::is_external(cx, &connection)? => Ok(()),
        _ => Err(EngineError::invalid(ONLY_PASSWORDS)),
    }
}

impl From<String> for Secret {
    fn from(secret: String) -> Self {
        match is_private_key(&secret) {
            true => Self { rsa_private_key: Some(secret), ..Self::default() },
            false => Self { password: Some(secret), ..Self::default() },
        }
    }
}

impl KeySettings {
    pub(crate) fn new(
        kind: CredentialType,
        mut config: BTreeMap<String, String>,
    ) -> Result<Self, EngineError> {
        config.retain(|name, value| !value.is_empty() && kind.settings().contains(&name.as_str()));
        let settings = Self { kind: kind.into(), config };
        settings.key_type()?;
        if !matches!(&*settings.get("format").to_lowercase(), "" | "pkcs8") {
            return Err(invalid("format must be pkcs8"));
        }
        if kind == CredentialType::ClientCertificate {
            settings.issuer()?;
        }
        Ok(settings)
    }

    /// A new private key, in PKCS #8 PEM.
    pub(crate) async fn make_key(&self, cx: &mut Context<'_>) -> Result<String, EngineError> {
        let key_type = self.key_type()?;
        let generate = move || {
            let der = PrivateKey::generate(key_type).and_then(|key| key.pkcs8());
            Ok(pem::encode("PRIVATE KEY", &der.map_err(invalid)?) + "\n")
        };
        cx.once(key_type, cx.blocking(generate)).await
    }

    pub(crate) async fn make_credential(
        &self,
        cx: &mut Context<'_>,
        role: &str,
        expires_ms: u64,
    ) -> Result<NewCredential, EngineError> {
        let key = self.make_key(cx).await?;
        if self.kind() == CredentialType::RsaPrivateKey {
            return Ok(NewCredential {
                public_key: public_key(&key)?,
                secret: key.into(),
                subject: String::new(),
            });
        }
        let (issuer, display) = (self.issuer()?, &cx.request.caller.display_name);
        if issuer.certificate.not_after < expires_ms / 1000 {
            return Err(invalid("ca_cert expires before the lease"));
        }
        let name = render_name(&issuer.template, cx.ports(), display, role).map_err(invalid)?;
        issuer.sign(cx, &key, name, expires_ms).map_err(invalid)
    }

    fn key_type(&self) -> Result<KeyType, EngineError> {
        Ok(match (self.get("key_type"), self.get("key_bits")) {
            ("" | "rsa", "" | "0" | "2048") => KeyType::Rsa(2048),
            ("" | "rsa", "3072") => KeyType::Rsa(3072),
            ("" | "rsa", "4096") => KeyType::Rsa(4096),
            ("" | "rsa", _) => return Err(invalid("key_bits must be 2048, 3072 or 4096")),
            ("ec", "" | "0" | "256") => KeyType::P256,
            ("ec", "384") => KeyType::P384,
            ("ec", "521") => KeyType::P521,
            ("ec", _) => return Err(invalid("key_bits must be 256, 384 or 521")),
            ("ed25519", _) => KeyType::Ed25519,
            _ => return Err(invalid("key_type must be rsa, ec or ed25519")),
        })
    }

    fn issuer(&self) -> Result<Issuer, EngineError> {
        let certificate = self.parse("ca_cert", Certificate::from_pem)?;
        let key = self.parse("ca_private_key", PrivateKey::from_pem)?;
        if !certificate.is_ca() || certificate.public_key != *key.public_key() {
            return Err(invalid("ca_cert must be the CA certificate of ca_private_key"));
        }
        let hash = match self.get("signature_bits") {
            "" | "0" | "256" => Hash::Sha256,
            "384" => Hash::Sha384,
            "512" => Hash::Sha512,
            _ => return Err(invalid("signature_bits must be 256, 384 or 512")),
        };
        let algorithm = match key.key_type() {
            KeyType::Rsa(_) => Algorithm::Rsa(hash),
            curve => curve.algorithm(),
        };
        let template = self.parse("common_name_template", Template::parse)?;
        Ok(Issuer { certificate, key, algorithm, template })
    }

    fn parse<T, E: std::fmt::Display>(
        &self,
        name: &str,
        parse: fn(&str) -> Result<T, E>,
    ) -> Result<T, EngineError> {
        let text = self.config.get(name).ok_or_else(|| invalid(format!("missing {name}")))?;
        parse(text).map_err(|error| invalid(format!("{name}: {error}")))
    }

    fn get(&self, name: &str) -> &str {
        self.config.get(name).map_or("", String::as_str)
    }
}

impl Issuer {
    fn sign(
        &self,
        cx: &Context<'_>,
        key: &str,
        common_name: String,
        expires_ms: u64,
    ) -> conclave_x509::Result<NewCredential> {
        let key = PrivateKey::from_pem(key)?;
        let extensions = [
            extension::key_usage(DIGITAL_SIGNATURE)?,
            extension::extended_key_usage(vec![oid::CLIENT_AUTH])?,
            self.certificate
                .subject_key_id()
                .map(|id| extension::authority_key_id(&id))
                .transpose()?,
        ];
        let template = conclave_x509::CertificateTemplate::new(
            Serial::new(&cx.random::<19>()),
            Name::new([(oid::COMMON_NAME, &[common_name][..])])?,
            (cx.wall_time_ms() / 1000).saturating_sub(CLOCK_SKEW_SECONDS)..=expires_ms / 1000,
            key.public_key().clone(),
            extensions.into_iter().flatten().collect(),
        );
        let signer =
            Signer { name: &self.certificate.subject, key: &self.key, algorithm: self.algorithm };
        let (certificate, block) = (template.sign(&signer)?, key.traditional()?);
        let secret = Secret {
            client_certificate: Some(certificate.to_pem()),
            private_key: Some(pem::encode(&block.label, &block.der)),
            private_key_type: Some(key.key_type().name()),
            ..Secret::default()
        };
        Ok(NewCredential {
            secret,
            subject: certificate.subject.to_string(),
            public_key: String::new(),
        })
    }
}

fn invalid(problem: impl std::fmt::Display) -> EngineError {
    EngineError::invalid(format!("invalid 'credential_config': {problem}"))
}

pub(crate) const ONLY_PASSWORDS: &str = "unsupported credential_type; built-in plugins issue only \
    passwords, so 'db_name' must be an existing connection with an external plugin";

const DIGITAL_SIGNATURE: u16 = 1;
const CLOCK_SKEW_SECONDS: u64 = 30;
