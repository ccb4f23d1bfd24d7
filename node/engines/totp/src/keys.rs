//! The `keys` endpoints.

use conclave_mount::fields::DurationMs;
use conclave_mount::{
    Change, Context, EngineError, Hint, Response, Storage, UndoneChanges, parse_duration,
};
use conclave_otp::{Algorithm, Totp, barcode, decode_key};
use percent_encoding::percent_decode_str;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;
use subtle::ConstantTimeEq;
use url::Url;
use zeroize::Zeroize;

const KEY_BYTES_MAX: usize = 1024;
const QR_PIXELS_MAX: usize = 2048;

/// A stored key. Tags are never reused.
#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct Key {
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) secret: Vec<u8>,
    #[prost(string, tag = "2")]
    issuer: String,
    #[prost(string, tag = "3")]
    account_name: String,
    #[prost(enumeration = "Algorithm", tag = "4")]
    algorithm: i32,
    #[prost(uint32, tag = "5")]
    digits: u32,
    #[prost(uint64, tag = "6")]
    pub(crate) period_s: u64,
    #[prost(uint64, tag = "7")]
    skew: u64,
    /// The time steps of the last accepted codes, newest first.
    #[prost(uint64, repeated, tag = "8")]
    pub(crate) used_steps: Vec<u64>,
    /// The wall time at which the mount got the secret; 0 if it is unknown, as after a migration.
    #[prost(uint64, tag = "9")]
    pub(crate) created_ms: u64,
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct KeyRequest {
    /// Generate a key instead of importing one.
    #[schemars(transform = Hint::Essential(2))]
    generate: Option<bool>,
    /// Return the generated key's URL and QR code. Defaults to true.
    exported: Option<bool>,
    /// Bytes of a generated key. Defaults to 20.
    key_size: Option<usize>,
    /// The base32 key to import.
    #[schemars(transform = Hint::Secret)]
    key: Option<String>,
    /// The `otpauth://` URL to import. Its parameters override the other fields.
    #[schemars(transform = Hint::Essential(1), transform = Hint::Secret)]
    url: Option<String>,
    /// The organization that issues the key.
    #[schemars(transform = Hint::Essential(3))]
    issuer: Option<String>,
    /// The account that the key belongs to.
    #[schemars(transform = Hint::Essential(4))]
    account_name: Option<String>,
    /// How long each code is current. Defaults to 30 seconds.
    period: Option<DurationMs>,
    /// `SHA1` (the default), `SHA256` or `SHA512`.
    #[schemars(transform = Hint::OneOf(&["SHA1", "SHA256", "SHA512"]))]
    algorithm: Option<String>,
    /// Digits of a code: 6 (the default) or 8.
    digits: Option<u32>,
    /// Periods of clock difference that validation tolerates: 0 or 1 (the default).
    skew: Option<u64>,
    /// Width of the QR code in pixels; 0 omits it. Defaults to 200.
    qr_size: Option<usize>,
}

pub(crate) async fn list(mut cx: Context<'_>) -> Result<Response, EngineError> {
    cx.list("keys")
}

pub(crate) async fn read(mut cx: Context<'_>) -> Result<Response, EngineError> {
    let key: Key = cx.load(&row(&cx))?.ok_or_else(EngineError::not_found)?;
    Response::json(&json!({
        "account_name": key.account_name,
        "algorithm": key.algorithm().name(),
        "digits": key.digits,
        "issuer": key.issuer,
        "period": key.period_s,
    }))
}

pub(crate) async fn write(
    mut cx: Context<'_>,
    mut body: KeyRequest,
) -> Result<Response, EngineError> {
    let warnings = Vec::from_iter(body.unused_fields());
    body.read_url()?;
    let key = body.to_key(&cx)?;
    // The QR code takes milliseconds.
    cx.offload().await;
    let response = match (body.generate, body.exported) {
        (Some(true), None | Some(true)) => key.export(body.qr_size.unwrap_or(200))?,
        _ => Response::empty(),
    };
    key.store(&mut cx)?;
    Ok(Response { warnings, ..response })
}

pub(crate) async fn delete(mut cx: Context<'_>) -> Result<(), EngineError> {
    cx.delete(&row(&cx))
}

/// Reports the keys that a backup lacks. An authenticator or a site still has each of them.
pub(crate) fn undone(
    storage: &mut dyn Storage,
    undone: &mut UndoneChanges,
) -> Result<(), EngineError> {
    UndoneChanges::each_row(storage, "keys", |name, key: Key| {
        if key.created_ms > undone.backup_wall_ms() {
            undone.add(Change::KeyVersions, &row_of(name));
        }
    })
}

pub(crate) fn row(cx: &Context<'_>) -> String {
    row_of(cx.param("name"))
}

pub(crate) fn row_of(name: &str) -> String {
    format!("keys/{name}")
}

impl KeyRequest {
    /// A warning that names the fields without effect. Clients send defaults, so those do not count.
    fn unused_fields(&self) -> Option<String> {
        let is_imported = self.generate != Some(true);
        let has_no_barcode = is_imported || self.exported == Some(false);
        let is_given = |text: &Option<String>| text.as_ref().is_some_and(|text| !text.is_empty());
        let has_secret = self.url.as_ref().is_some_and(|url| url.contains("secret="));
        let url = self.url.as_deref().and_then(|url| Url::parse(url).ok());
        let is_overridden = |name: &str, given: Option<String>, default: &str| {
            let mut pairs = url.iter().flat_map(Url::query_pairs);
            let given = given.filter(|given| !given.is_empty() && given != default);
            given.is_some_and(|given| {
                pairs.any(|(key, value)| {
                    key == name && !value.is_empty() && !value.eq_ignore_ascii_case(&given)
                })
            })
        };
        let period = self.period.map(|period| (period.0 / 1000).to_string());
        let fields = [
            ("'key'", has_secret && is_given(&self.key)),
            ("'algorithm'", is_overridden("algorithm", self.algorithm.clone(), "SHA1")),
            ("'digits'", is_overridden("digits", self.digits.map(|count| count.to_string()), "6")),
            ("'period'", is_overridden("period", period, "30")),
            ("'key_size'", is_imported && !matches!(self.key_size, None | Some(0 | 20))),
            ("'qr_size'", has_no_barcode && !matches!(self.qr_size, None | Some(0 | 200))),
        ];
        let unused = fields.into_iter().filter_map(|(name, is_unused)| is_unused.then_some(name));
        let names = Vec::from_iter(unused).join(", ");
        (!names.is_empty()).then(|| format!("no effect with the other fields: {names}"))
    }

    fn read_url(&mut self) -> Result<(), EngineError> {
        let Some(text) = self.url.take().filter(|url| !url.is_empty()) else { return Ok(()) };
        let url = Url::parse(text.trim_start_matches('\u{feff}')).ok();
        let url =
            url.filter(|url| url.host_str().is_some_and(|kind| kind.eq_ignore_ascii_case("totp")));
        let url =
            url.ok_or_else(|| EngineError::invalid("'url' must start with otpauth://totp/"))?;
        let label = percent_decode_str(url.path().trim_start_matches('/')).decode_utf8_lossy();
        let account = label.split_once(':').map_or(&*label, |(issuer, account)| {
            self.issuer = Some(issuer.into());
            account
        });
        self.account_name = Some(account.trim().into());
        // An invalid number becomes 0, which `to_key` refuses by name.
        for (name, value) in url.query_pairs().filter(|(_, value)| !value.is_empty()) {
            match &*name {
                "secret" => self.key = Some(value.into()),
                "issuer" => self.issuer = Some(value.into()),
                "algorithm" => self.algorithm = Some(value.into()),
                "digits" => self.digits = Some(value.parse().unwrap_or(0)),
                "period" => self.period = Some(DurationMs(parse_duration(&value).unwrap_or(0))),
                _ => {}
            }
        }
        Ok(())
    }

    pub(crate) fn to_key(&self, cx: &Context<'_>) -> Result<Key, EngineError> {
        let algorithm =
            Algorithm::named(&self.algorithm.as_deref().unwrap_or("SHA1").to_uppercase());
        let algorithm = algorithm
            .ok_or_else(|| EngineError::invalid("'algorithm' must be SHA1, SHA256 or SHA512"))?;
        let key = Key {
            secret: self.secret(cx).map_err(EngineError::invalid)?,
            issuer: self.issuer.clone().unwrap_or_default(),
            account_name: self.account_name.clone().unwrap_or_default(),
            algorithm: algorithm.into(),
            digits: self.digits.unwrap_or(6),
            period_s: self.period.map_or(30, |period| period.0 / 1000),
            skew: self.skew.unwrap_or(1),
            used_steps: Vec::new(),
            created_ms: 0,
        };
        let is_unnamed = key.issuer.is_empty() || key.account_name.is_empty();
        let faults = [
            (!matches!(key.digits, 6 | 8), "'digits' must be 6 or 8"),
            (key.period_s == 0, "'period' must be at least one second"),
            (key.skew > 1, "'skew' must be 0 or 1"),
            (
                self.generate == Some(true) && is_unnamed,
                "a generated key needs 'issuer' and 'account_name'",
            ),
        ];
        match faults.into_iter().find(|(applies, _)| *applies) {
            Some((_, fault)) => Err(EngineError::invalid(fault)),
            None => Ok(key),
        }
    }

    fn secret(&self, cx: &Context<'_>) -> Result<Vec<u8>, String> {
        let given = self.key.as_deref().filter(|key| !key.is_empty());
        match (self.generate.unwrap_or(false), given, self.key_size.unwrap_or(20)) {
            (false, Some(text), _) => decode_key(text).ok_or_else(|| "'key' is not base32".into()),
            (true, None, bytes @ 1..=KEY_BYTES_MAX) => {
                let mut secret = vec![0; bytes];
                cx.ports().rng.fill(&mut secret);
                Ok(secret)
            }
            (true, None, _) => Err(format!("'key_size' must be 1 to {KEY_BYTES_MAX}")),
            _ => Err("set either 'generate', or one of 'key' and 'url'".into()),
        }
    }
}

impl Key {
    pub(crate) fn totp(&self) -> Totp {
        Totp {
            algorithm: self.algorithm(),
            digits: self.digits,
            period_s: self.period_s,
            skew: self.skew,
        }
    }

    /// Stores the key. Importing the same secret again keeps its creation time, and does not make its
    /// used codes valid.
    fn store(mut self, cx: &mut Context<'_>) -> Result<(), EngineError> {
        self.created_ms = cx.wall_time_ms();
        if let Some(old) =
            cx.load::<Self>(&row(cx))?.filter(|old| old.secret.ct_eq(&self.secret).into())
        {
            self.used_steps.clone_from(&old.used_steps);
            self.created_ms = old.created_ms;
        } else {
            cx.admit_new_key()?;
        }
        cx.store(&row(cx), &self)
    }

    fn export(&self, pixels: usize) -> Result<Response, EngineError> {
        if pixels > QR_PIXELS_MAX {
            return Err(EngineError::invalid(format!("'qr_size' must be at most {QR_PIXELS_MAX}")));
        }
        let url = self.totp().url(&self.issuer, &self.account_name, &self.secret);
        let mut data = json!({"url": *url});
        if pixels > 0 {
            let too_long =
                || EngineError::invalid("'issuer' and 'account_name' are too long for a QR code");
            data["barcode"] = barcode(&url, pixels).ok_or_else(too_long)?.as_str().into();
        }
        Response::json(&data)
    }
}

impl Drop for Key {
    fn drop(&mut self) {
        self.secret.zeroize();
    }
}
