//! Imports keys that were generated elsewhere.

use aws_lc_rs::rsa::KeySize;
use conclave_mount::fields::DurationMs;
use conclave_mount::{Context, EngineError, Hint, Json, Response};
use conclave_x509::pem;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{existing, first_of, ignored, is_given, keys};
use crate::crypto::{rsa, wrap};
use crate::key::{KeyRecord, Kind, Settings, VersionRecord, managed, material, store};
use crate::text;

#[derive(Serialize, JsonSchema)]
pub(crate) struct WrappingKey {
    /// The mount's RSA-4096 public key, as PEM.
    public_key: String,
}

/// The key is generated at first use.
pub(crate) async fn wrapping_key(mut cx: Context<'_>) -> Result<Json<WrappingKey>, EngineError> {
    let key = match cx.load(WRAPPING_ROW)? {
        Some(key) => key,
        None => {
            let key = keys::make_version(&mut cx, WRAPPING_KIND, 0).await?;
            cx.store(WRAPPING_ROW, &key)?;
            key
        }
    };
    Ok(Json(WrappingKey { public_key: material::public_text(WRAPPING_KIND, &key) }))
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct ImportRequest {
    /// Base64 of an ephemeral AES key encrypted to `wrapping_key` with RSA-OAEP, followed by the key
    /// wrapped with AES-KWP. A symmetric key is raw bytes; a private key is PKCS #8 DER.
    #[schemars(transform = Hint::Essential(1))]
    ciphertext: Option<String>,
    /// The hash function for RSA-OAEP: `SHA256` (the default), `SHA1`, `SHA384` or `SHA512`.
    #[schemars(transform = Hint::OneOf(&["SHA256", "SHA1", "SHA384", "SHA512"]))]
    hash_function: Option<String>,
    /// A PEM public key to import, if there is no `ciphertext`.
    #[schemars(transform = Hint::Pem)]
    public_key: Option<String>,
    /// The key type. Defaults to `aes256-gcm96`.
    #[serde(rename = "type")]
    #[schemars(transform = Hint::Essential(2))]
    kind: Option<String>,
    /// For `ml-dsa`: `44`, `65` or `87`.
    #[schemars(transform = Hint::OneOf(&["44", "65", "87"]))]
    parameter_set: Option<String>,
    /// Allow rotation. After a rotation, the key accepts no further imports.
    allow_rotation: Option<bool>,
    /// Derive a separate key for each request's `context`.
    derived: Option<bool>,
    /// No effect: each operation has its own context.
    context: Option<String>,
    /// Must be false: imported keys cannot be convergent.
    convergent_encryption: Option<bool>,
    /// Allow exporting private keys. This cannot be turned off later.
    exportable: Option<bool>,
    /// Allow plaintext backups. This cannot be turned off later.
    allow_plaintext_backup: Option<bool>,
    /// The time between automatic rotations: at least `1h`, or 0 for none.
    auto_rotate_period: Option<DurationMs>,
}

pub(crate) async fn key(mut cx: Context<'_>, body: ImportRequest) -> Result<Response, EngineError> {
    let name = cx.param("name");
    store::check_name(name)?;
    cx.offload().await;
    let kind = body.kind.map(|kind| kind.to_ascii_lowercase());
    let kind = Kind::parse(kind.as_deref(), body.parameter_set.as_deref().unwrap_or_default())?;
    if kind == Kind::Managed {
        return Err(managed::stays_on_device("an import"));
    }
    let unused = keys::unused_parameter_set(kind, body.parameter_set.as_deref());
    let mut settings = Settings {
        imported: true,
        allow_imported_rotation: body.allow_rotation == Some(true),
        exportable: body.exportable == Some(true),
        allow_plaintext_backup: body.allow_plaintext_backup == Some(true),
        auto_rotate_period_ms: body.auto_rotate_period.map_or(0, |period| period.0),
        ..Settings::new(kind, body.derived == Some(true), false)?
    };
    settings.check(1)?;
    let problem = if body.convergent_encryption == Some(true) {
        "import cannot be used on keys with convergent encryption enabled"
    } else if settings.auto_rotate_period_ms > 0 && !settings.may_rotate() {
        "allow_rotation must be set to true if auto-rotation is enabled"
    } else if store::load(&mut cx, name)?.is_some() {
        "the import path cannot be used with an existing key; use import_version"
    } else {
        let ImportRequest { ciphertext, hash_function, public_key, .. } = body;
        let source = VersionRequest { ciphertext, hash_function, public_key, version: None };
        let mut latest = source.read(&mut cx, &settings)?;
        (latest.number, latest.created_ms) = (1, cx.wall_time_ms());
        if kind == Kind::Hmac {
            settings.key_size = latest.secret.len() as u64;
        }
        cx.admit_new_key()?;
        store::create(&mut cx, name, &KeyRecord { settings, latest }, Vec::new())?;
        let mut response = source.response();
        let has_context = is_given(body.context.as_deref());
        let context = has_context.then(|| ignored("context", "each operation has its own"));
        response.warnings.extend(unused.into_iter().chain(context));
        return Ok(response);
    };
    Err(EngineError::invalid(problem))
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct VersionRequest {
    /// The wrapped key, as for `keys/:name/import`.
    ciphertext: Option<String>,
    /// The hash function for RSA-OAEP: `SHA256` (the default), `SHA1`, `SHA384` or `SHA512`.
    #[schemars(transform = Hint::OneOf(&["SHA256", "SHA1", "SHA384", "SHA512"]))]
    hash_function: Option<String>,
    /// A PEM public key to import, if there is no `ciphertext`.
    #[schemars(transform = Hint::Pem)]
    public_key: Option<String>,
    /// A version with only a public key, to add its private key. Defaults to a new version.
    version: Option<u64>,
}

pub(crate) async fn version(
    mut cx: Context<'_>,
    body: VersionRequest,
) -> Result<Response, EngineError> {
    cx.offload().await;
    let name = cx.param("name");
    let mut key = existing(&mut cx, &format!("no key found with name {name}; use import first"))?;
    if key.settings.is_managed() {
        return Err(managed::stays_on_device("an import"));
    }
    if !key.settings.imported {
        let message = "the import_version endpoint can only be used with an imported key";
        return Err(EngineError::invalid(message));
    }
    cx.refuse_in_trial()?;
    let imported = body.read(&mut cx, &key.settings)?;
    let Some(number @ 1..) = body.version else {
        store::add_version(&mut cx, name, &mut key, imported)?;
        return Ok(body.response());
    };
    let mut stored = store::version(&mut cx, name, &key, number)?;
    if !stored.secret.is_empty() {
        return Err(EngineError::invalid("'version' already has a private key"));
    }
    if imported.secret.is_empty() || imported.public != stored.public {
        let message = "'ciphertext' must contain the private key that matches 'version'";
        return Err(EngineError::invalid(message));
    }
    stored.secret.clone_from(&imported.secret);
    store::replace_version(&mut cx, name, key, stored)?;
    Ok(body.response())
}

impl VersionRequest {
    /// An empty response that warns of the keys that were not imported.
    fn response(&self) -> Response {
        let warning = first_of([self.public_key.as_deref()]).and_then(|public| {
            match is_given(self.ciphertext.as_deref()) {
                true => Some(ignored("public_key", "the key is taken from 'ciphertext'")),
                false => pem::unused("public_key", public, "PUBLIC KEY", 1),
            }
        });
        Response { warnings: Vec::from_iter(warning), ..Response::empty() }
    }

    fn read(
        &self,
        cx: &mut Context<'_>,
        settings: &Settings,
    ) -> Result<VersionRecord, EngineError> {
        let kind = settings.kind()?;
        let Some(ciphertext) = first_of([self.ciphertext.as_deref()]) else {
            return match first_of([self.public_key.as_deref()]) {
                None => Err(EngineError::invalid("'ciphertext' or 'public_key' is required")),
                Some(_) if settings.derived => {
                    Err(EngineError::invalid("a derived key needs its private key in 'ciphertext'"))
                }
                Some(public) => material::from_public_text(kind, public),
            };
        };
        let wrapped = text::decode("ciphertext", Some(ciphertext))?;
        let padding = wrap::padding("hash_function", self.hash_function.as_deref())?;
        let wrapping = cx.cached(WRAPPING_ROW, |key: VersionRecord| {
            rsa::PrivateKey::from_pkcs8(&key.secret)
                .map_err(|_| EngineError::internal("transit: cannot parse the wrapping key"))
        })?;
        let wrapping = wrapping.ok_or_else(|| {
            EngineError::invalid("this mount has no wrapping key yet; read wrapping_key first")
        })?;
        material::from_private(kind, &wrap::unwrap(&wrapping, padding, &wrapped)?)
    }
}

pub(crate) const WRAPPING_ROW: &str = "wrapping-key";
pub(crate) const WRAPPING_KIND: Kind = Kind::Rsa(KeySize::Rsa4096);
