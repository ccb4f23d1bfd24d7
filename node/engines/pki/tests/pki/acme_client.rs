//! An ACME client that can misbehave, and the servers that its challenges would reach.

use std::net::SocketAddr;
use std::sync::Arc;

use aws_lc_rs::hmac;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use conclave_mount::{EngineError, Network, Offline, Operation, Raw, TlsOptions, Validation};
use conclave_x509::{Algorithm, Hash, KeyType, PrivateKey};
use futures::future::{BoxFuture, FutureExt, ok};
use serde_json::{Value, json};

use crate::support::{Pki, merged, text};

pub(crate) const BASE: &str = "https://ca.test/v1/pki/";

pub(crate) fn enabled() -> Pki {
    let mut pki = Pki::new();
    pki.post("config/cluster", json!({"path": BASE}));
    pki.post("config/acme", json!({"enabled": true}));
    pki
}

pub(crate) struct Client {
    pub(crate) key: PrivateKey,
    /// The account's URL, once it has one.
    pub(crate) kid: Option<String>,
}

impl Client {
    pub(crate) fn new() -> Self {
        Self { key: PrivateKey::generate(KeyType::Ed25519).expect("a key"), kid: None }
    }

    pub(crate) fn registered(pki: &mut Pki) -> Self {
        let (mut client, binding) = (Self::new(), pki.post("acme/new-eab", json!({})));
        let response = client.send(pki, "acme/new-account", &client.bound(&binding));
        client.kid = Some(response.header("location").expect("an account").into());
        client
    }

    /// The body of `new-account` with an external binding.
    pub(crate) fn bound(&self, binding: &Value) -> Value {
        let secret = URL_SAFE_NO_PAD.decode(text(&binding["key"])).expect("base64url");
        let key = hmac::Key::new(hmac::HMAC_SHA256, &secret);
        let header = json!({"alg": "HS256", "kid": binding["id"], "url": url("acme/new-account")});
        let mac = |message: &[u8]| hmac::sign(&key, message).as_ref().to_vec();
        json!({"externalAccountBinding": jws(&header, &self.jwk(), mac)})
    }

    pub(crate) fn jwk(&self) -> Value {
        json!({"crv": "Ed25519", "kty": "OKP", "x": encode(self.key.public_key().as_bytes())})
    }

    /// Signs a request; `overrides` replaces fields of its header.
    pub(crate) fn sign(&self, pki: &mut Pki, path: &str, body: &Value, overrides: Value) -> Value {
        let response = pki.raw(Operation::Read, "acme/new-nonce", b"");
        let header = json!({
            "alg": "EdDSA", "url": url(path), "nonce": response.header("replay-nonce"),
            "kid": self.kid, "jwk": self.kid.is_none().then(|| self.jwk()),
        });
        let sign = |message: &[u8]| self.key.sign(Algorithm::Ed25519, message).expect("it signs");
        jws(&merged(header, overrides), body, sign)
    }

    fn send(&self, pki: &mut Pki, path: &str, body: &Value) -> Raw {
        let message = self.sign(pki, path, body, json!({}));
        pki.raw(Operation::Write, path.trim_start_matches(BASE), message.to_string().as_bytes())
    }

    pub(crate) fn post(&self, pki: &mut Pki, path: &str, body: Value) -> Value {
        outcome(&self.send(pki, path, &body))
    }

    pub(crate) fn order(&self, pki: &mut Pki, name: &str) -> Value {
        self.post(pki, "acme/new-order", json!({"identifiers": [{"type": "dns", "value": name}]}))
    }

    /// Runs a challenge whose target responds with `respond(key authorization)`, and returns the
    /// authorization.
    pub(crate) fn solve(
        &self,
        pki: &mut Pki,
        order: &Value,
        kind: &str,
        respond: impl Fn(&[u8]) -> Vec<u8>,
    ) -> Value {
        let url = text(&order["authorizations"][0]);
        let authorization = self.post(pki, url, Value::Null);
        let thumbprint = encode(Hash::Sha256.digest(self.jwk().to_string().as_bytes()));
        let expected = format!("{}.{thumbprint}", text(&authorization["challenges"][0]["token"]));
        pki.0.services.network = Arc::new(Target(respond(expected.as_bytes())));
        self.post(pki, &format!("{}/{kind}", url.replace("authorization", "challenge")), json!({}));
        (0..5).for_each(|_| pki.advance(20));
        self.post(pki, url, Value::Null)
    }
}

/// A response's JSON or text, or only the type of a problem.
pub(crate) fn outcome(response: &Raw) -> Value {
    match serde_json::from_slice::<Value>(&response.body) {
        Ok(problem) if response.status >= 400 => text(&problem["type"]).rsplit(':').next().into(),
        Ok(body) => body,
        Err(_) => String::from_utf8_lossy(&response.body).into(),
    }
}

pub(crate) fn encode(bytes: impl AsRef<[u8]>) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

fn url(path: &str) -> String {
    format!("{BASE}{}", path.trim_start_matches(BASE))
}

fn jws(header: &Value, body: &Value, sign: impl Fn(&[u8]) -> Vec<u8>) -> Value {
    let payload = if body.is_null() { String::new() } else { encode(body.to_string()) };
    let protected = encode(header.to_string());
    let signature = encode(sign(format!("{protected}.{payload}").as_bytes()));
    json!({"protected": protected, "payload": payload, "signature": signature})
}

/// Returns these bytes as an HTTP body, a certificate or a TXT record.
struct Target(Vec<u8>);

type Reply<'a, T> = BoxFuture<'a, Result<T, EngineError>>;

impl Network for Target {
    fn resolve<'a>(&'a self, host: &'a str, port: u16) -> Reply<'a, Vec<SocketAddr>> {
        Offline.resolve(host, port)
    }

    fn http<'a>(
        &'a self,
        request: http::Request<Bytes>,
        tls: &'a TlsOptions,
    ) -> Reply<'a, http::Response<Bytes>> {
        Offline.http(request, tls)
    }

    fn validation_get<'a>(&'a self, _: &str, _: &Validation) -> Reply<'a, http::Response<Bytes>> {
        ok(http::Response::new(self.0.clone().into())).boxed()
    }

    fn validation_tls<'a>(
        &'a self,
        _: &str,
        _: &str,
        _: &str,
        _: &Validation,
    ) -> Reply<'a, Vec<Vec<u8>>> {
        ok(vec![self.0.clone()]).boxed()
    }

    fn lookup_txt<'a>(&'a self, _: &str, _: Option<SocketAddr>) -> Reply<'a, Vec<String>> {
        ok(vec![String::from_utf8_lossy(&self.0).into()]).boxed()
    }
}
