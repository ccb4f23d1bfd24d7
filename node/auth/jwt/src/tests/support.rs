//! A scripted identity provider behind the mount's network.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use bytes::Bytes;
use conclave_jose::base64url;
use conclave_mount::testing::{Harness, START_MS};
use conclave_mount::{EngineError, ErrorCode, Login, Network, Operation, Router, TlsOptions};
use futures::future::{BoxFuture, FutureExt};
use serde_json::{Value, json};

pub(super) const ISSUER: &str = "https://idp.test";
pub(super) const NOW: u64 = START_MS / 1000;

pub(super) struct Fixture {
    pub(super) mount: Harness<Router>,
    pub(super) provider: Arc<FakeProvider>,
}

impl Fixture {
    /// A mount with this configuration and the JWT role `ci`. Every handler runs twice.
    pub(super) async fn new(config: Value) -> Self {
        let provider = Arc::new(FakeProvider::default());
        provider.script().keys = vec![1];
        let mut mount = Harness::new(crate::jwt());
        mount.services.network = provider.clone();
        mount.lose_races = true;
        mount.write("config", &config).await.unwrap();
        let mut fixture = Self { mount, provider };
        fixture.role(json!({})).await;
        fixture
    }

    pub(super) async fn with_jwks() -> Self {
        Self::new(json!({"jwks_url": format!("{ISSUER}/keys")})).await
    }

    /// Replaces the role `ci`.
    pub(super) async fn role(&mut self, fields: Value) {
        let role = json!({"role_type": "jwt", "user_claim": "sub", "bound_audiences": "conclave"});
        self.mount.call(Operation::Delete, "role/ci", &Value::Null).await.unwrap();
        self.mount.write("role/ci", &merged(role, fields)).await.unwrap();
    }

    /// Logs in with the default claims and these changes, signed by key 1.
    pub(super) async fn login(&mut self, changes: Value) -> Result<Login, String> {
        self.login_with(&sign(1, changes)).await
    }

    pub(super) async fn login_with(&mut self, jwt: &str) -> Result<Login, String> {
        self.send(Operation::Write, "login", json!({"role": "ci", "jwt": jwt})).await
    }

    /// The login, or the message of a 400.
    pub(super) async fn send(
        &mut self,
        operation: Operation,
        path: &str,
        body: Value,
    ) -> Result<Login, String> {
        match self.mount.respond(operation, path, &body).await {
            Ok(response) => Ok(*response.login.expect("a login")),
            Err(error) if error.code == ErrorCode::InvalidRequest => Err(error.message),
            Err(error) => panic!("{error:?}"),
        }
    }
}

#[track_caller]
pub(super) fn assert_refused<T: std::fmt::Debug>(result: Result<T, impl ToString>, expected: &str) {
    let message = result.map_err(|error| error.to_string()).expect_err(expected);
    assert!(message.contains(expected), "{message:?} lacks {expected:?}");
}

/// `null` removes a member.
pub(super) fn merged(mut base: Value, changes: Value) -> Value {
    let members = base.as_object_mut().unwrap();
    members.extend(changes.as_object().cloned().unwrap_or_default());
    members.retain(|_, value| !value.is_null());
    base
}

/// A token with the default claims and these changes, signed by the key with this number.
pub(super) fn sign(key: u8, changes: Value) -> String {
    sign_with_header(key, json!({"alg": "EdDSA", "kid": key.to_string()}), changes)
}

pub(super) fn sign_with_header(key: u8, header: Value, changes: Value) -> String {
    let claims =
        json!({"iss": ISSUER, "sub": "anna", "aud": "conclave", "iat": NOW, "exp": NOW + 999_999});
    let parts = [header, merged(claims, changes)].map(|part| base64url::encode(part.to_string()));
    let signed = parts.join(".");
    format!("{signed}.{}", base64url::encode(key_pair(key).sign(signed.as_bytes())))
}

pub(super) fn jwk(key: u8) -> Value {
    let x = base64url::encode(key_pair(key).public_key());
    json!({"kty": "OKP", "crv": "Ed25519", "kid": key.to_string(), "x": x})
}

fn key_pair(key: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[key; 32]).unwrap()
}

#[derive(Default)]
pub(super) struct FakeProvider(Mutex<Script>);

#[derive(Default)]
pub(super) struct Script {
    /// The numbers of the published keys.
    pub(super) keys: Vec<u8>,
    pub(super) is_down: bool,
    pub(super) refuses_basic: bool,
    /// The token endpoint returns this for the code `good`.
    pub(super) id_token: String,
    pub(super) userinfo: Value,
    pub(super) requests: Vec<http::Request<Bytes>>,
}

impl FakeProvider {
    pub(super) fn script(&self) -> MutexGuard<'_, Script> {
        self.0.lock().unwrap()
    }

    pub(super) fn requests_to(&self, path: &str) -> Vec<http::Request<Bytes>> {
        self.script()
            .requests
            .iter()
            .filter(|request| request.uri().path() == path)
            .cloned()
            .collect()
    }

    fn respond(&self, request: &http::Request<Bytes>) -> (u16, Value) {
        let script = self.script();
        let has_header = request.headers().contains_key("authorization");
        match request.uri().path() {
            _ if script.is_down => (503, Value::Null),
            "/.well-known/openid-configuration" => {
                let document = json!({
                    "issuer": ISSUER, "jwks_uri": format!("{ISSUER}/keys"),
                    "authorization_endpoint": format!("{ISSUER}/authorize?tenant=a"),
                    "token_endpoint": format!("{ISSUER}/token"),
                    "userinfo_endpoint": format!("{ISSUER}/userinfo"),
                });
                (200, document)
            }
            "/keys" => {
                (200, json!({"keys": Vec::from_iter(script.keys.iter().map(|key| jwk(*key)))}))
            }
            "/other-keys" => (200, json!({"keys": [{"kty": "oct", "k": "AA"}, jwk(9)]})),
            "/token" if script.refuses_basic && has_header => {
                (401, json!({"error": "invalid_client"}))
            }
            "/token" if String::from_utf8_lossy(request.body()).contains("code=good&") => {
                (200, json!({"id_token": script.id_token, "access_token": "access"}))
            }
            "/token" => (400, json!({"error": "invalid_grant", "error_description": "<script>"})),
            "/userinfo" => (200, script.userinfo.clone()),
            "/member-objects" if has_header => (200, json!({"value": ["far", "away"]})),
            _ => (404, Value::Null),
        }
    }
}

impl Network for FakeProvider {
    fn resolve<'a>(
        &'a self,
        _: &'a str,
        _: u16,
    ) -> BoxFuture<'a, Result<Vec<SocketAddr>, EngineError>> {
        unreachable!("the auth method makes HTTP requests only")
    }

    fn http<'a>(
        &'a self,
        request: http::Request<Bytes>,
        _: &'a TlsOptions,
    ) -> BoxFuture<'a, Result<http::Response<Bytes>, EngineError>> {
        async move {
            conclave_ports::yield_once().await;
            let (status, body) = self.respond(&request);
            self.script().requests.push(request);
            Ok(http::Response::builder().status(status).body(body.to_string().into()).unwrap())
        }
        .boxed()
    }
}
