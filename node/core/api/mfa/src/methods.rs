//! `identity/mfa/method`: TOTP methods.

use std::collections::BTreeMap;

use conclave_barrier::Transaction;
use conclave_kernel::endpoint::Context;
use conclave_kernel::ids::make_id;
use conclave_kernel::namespaces::{NamespaceRecord, display_id};
use conclave_kernel::{Error, Response};
use conclave_mount::Hint;
use conclave_mount::effects::Detail;
use conclave_mount::fields::{DurationMs, Integer};
use conclave_otp::Algorithm;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::record::MethodRecord;
use crate::settings;

pub(crate) const PERIOD_S_MAX: u64 = 300;
pub(crate) const KEY_BYTES: std::ops::RangeInclusive<u64> = 16..=64;
pub(crate) const ATTEMPTS_DEFAULT: u64 = 5;
pub(crate) const QR_PIXELS_MAX: u64 = 1000;
const NAME_BYTES_MAX: usize = 256;

pub(crate) fn create(cx: &mut Context<'_>, body: Body) -> Result<Response, Error> {
    let new = with_defaults(make_id(&cx.kernel.ports));
    let id = new.id.clone();
    cx.call.note(Detail::Object(format!("identity/mfa/method/totp/{id}")));
    put(cx.tx, body.apply(new)?)?;
    Response::json(&json!({ "method_id": id }))
}

pub(crate) fn with_defaults(id: String) -> MethodRecord {
    MethodRecord {
        id,
        period_s: 30,
        key_bytes: 20,
        qr_pixels: 200,
        digits: 6,
        skew: 1,
        attempts_max: ATTEMPTS_DEFAULT,
        ..MethodRecord::default()
    }
}

pub(crate) fn change(cx: &mut Context<'_>, body: Body) -> Result<Response, Error> {
    let settings = settings::load(cx.tx)?;
    let known = settings.method(cx.name()).cloned().ok_or_else(Error::not_found)?;
    put(cx.tx, body.apply(known)?)?;
    Response::json(&json!({ "method_id": cx.name() }))
}

pub(crate) fn put(tx: &mut Transaction, method: MethodRecord) -> Result<(), Error> {
    let mut settings = settings::load(tx)?;
    settings.methods.retain(|other| other.id != method.id);
    if settings.methods.iter().any(|other| !method.name.is_empty() && other.name == method.name) {
        return Err(Error::invalid("a method with this name exists; choose another"));
    }
    settings.methods.push(method);
    settings.methods.sort_by(|one, other| one.id.cmp(&other.id));
    settings::store(tx, &settings)
}

pub(crate) fn read(cx: &mut Context<'_>) -> Result<Response, Error> {
    let settings = settings::load(cx.tx)?;
    let method = settings.method(cx.name()).ok_or_else(Error::not_found)?;
    Response::json(&MethodView::new(method, &cx.call.location.namespace))
}

pub(crate) fn list(cx: &mut Context<'_>) -> Result<Response, Error> {
    let methods = settings::load(cx.tx)?.methods;
    if methods.is_empty() {
        return Err(Error::not_found());
    }
    let namespace = &cx.call.location.namespace;
    let keys: Vec<&String> = methods.iter().map(|method| &method.id).collect();
    let key_info = methods.iter().map(|method| (&method.id, MethodView::new(method, namespace)));
    Response::json(&json!({ "keys": keys, "key_info": key_info.collect::<BTreeMap<_, _>>() }))
}

/// Invalidates all keys of the method.
pub(crate) fn delete(cx: &mut Context<'_>) -> Result<Response, Error> {
    let (mut settings, id) = (settings::load(cx.tx)?, cx.name().to_owned());
    let mut users = settings.enforcements.iter();
    if let Some(user) = users.find(|user| user.method_ids.contains(&id)) {
        return Err(Error::invalid(format!(
            "the login enforcement {:?} still uses this method; update it first",
            user.name
        )));
    }
    if let Some(deleted) = settings.method(&id).cloned() {
        settings.methods.retain(|method| method.id != id);
        settings::store(cx.tx, &settings)?;
        return cx.discard(&cx.request.path, deleted);
    }
    Ok(Response::empty())
}

#[derive(Serialize)]
struct MethodView<'a> {
    algorithm: &'static str,
    digits: u32,
    id: &'a str,
    issuer: &'a str,
    key_size: u64,
    max_validation_attempts: u64,
    name: &'a str,
    namespace_id: String,
    namespace_path: &'a str,
    period: u64,
    qr_size: u64,
    skew: u64,
    #[serde(rename = "type")]
    kind: &'static str,
}

impl<'a> MethodView<'a> {
    fn new(method: &'a MethodRecord, namespace: &'a NamespaceRecord) -> Self {
        Self {
            algorithm: method.algorithm().name(),
            digits: method.digits,
            id: &method.id,
            issuer: &method.issuer,
            key_size: method.key_bytes,
            max_validation_attempts: method.attempts_max,
            name: &method.name,
            namespace_id: display_id(&namespace.id),
            namespace_path: &namespace.path,
            period: method.period_s,
            qr_size: method.qr_pixels,
            skew: method.skew,
            kind: "totp",
        }
    }
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct Body {
    /// A name that logins can use instead of the method's ID.
    method_name: Option<String>,
    /// Issuer shown by authenticator apps. Required on creation.
    #[schemars(required)]
    issuer: Option<String>,
    /// How long each code is valid. Defaults to 30 seconds.
    period: Option<DurationMs>,
    /// Key size in bytes, from 16 to 64. Defaults to 20.
    key_size: Option<Integer>,
    /// QR code width in pixels; 0 omits the QR code. Defaults to 200.
    qr_size: Option<Integer>,
    /// SHA1, SHA256 or SHA512.
    #[schemars(transform = Hint::OneOf(&["SHA1", "SHA256", "SHA512"]))]
    algorithm: Option<String>,
    /// Digits in a code: 6 or 8.
    digits: Option<Integer>,
    /// Adjacent periods whose codes are also accepted: 0 or 1.
    skew: Option<Integer>,
    /// Consecutive failures before validation is temporarily blocked. 0 means the default, 5.
    max_validation_attempts: Option<Integer>,
}

impl Body {
    fn apply(self, known: MethodRecord) -> Result<MethodRecord, Error> {
        let integer = |requested: Option<Integer>, known: u64| {
            requested.map_or(known, |Integer(requested)| requested)
        };
        let algorithm = match self.algorithm {
            Some(name) => Algorithm::named(&name)
                .ok_or_else(|| Error::invalid("algorithm must be SHA1, SHA256 or SHA512"))?,
            None => known.algorithm(),
        };
        let method = MethodRecord {
            name: self.method_name.unwrap_or(known.name),
            issuer: self.issuer.unwrap_or(known.issuer),
            period_s: self.period.map_or(known.period_s, |DurationMs(period)| period / 1000),
            key_bytes: integer(self.key_size, known.key_bytes),
            qr_pixels: integer(self.qr_size, known.qr_pixels),
            algorithm: algorithm as i32,
            digits: u32::try_from(integer(self.digits, known.digits.into())).unwrap_or_default(),
            skew: integer(self.skew, known.skew),
            attempts_max: match integer(self.max_validation_attempts, known.attempts_max) {
                0 => ATTEMPTS_DEFAULT,
                attempts => attempts,
            },
            id: known.id,
        };
        check(&method).map_err(Error::invalid)?;
        Ok(method)
    }
}

pub(crate) fn check(method: &MethodRecord) -> Result<(), &'static str> {
    let fits = |text: &str| text.len() <= NAME_BYTES_MAX && !text.chars().any(char::is_control);
    if method.issuer.is_empty() || !fits(&method.issuer) {
        return Err("issuer must be set, with at most 256 bytes of printable text");
    }
    if !fits(&method.name) || method.name.contains(':') {
        return Err("method_name may have at most 256 bytes of printable text and no colon");
    }
    if !(1..=PERIOD_S_MAX).contains(&method.period_s) {
        return Err("period must be between 1 and 300 seconds");
    }
    if !KEY_BYTES.contains(&method.key_bytes) {
        return Err("key_size must be between 16 and 64 bytes");
    }
    if method.qr_pixels > QR_PIXELS_MAX {
        return Err("qr_size must be at most 1000 pixels; 0 omits the QR code");
    }
    if ![6, 8].contains(&method.digits) {
        return Err("digits can only be 6 or 8");
    }
    if method.skew > 1 {
        return Err("skew can only be 0 or 1");
    }
    Ok(())
}
