//! Support for tests against a provider's emulator or fake.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use conclave_mount::testing::Harness;
use conclave_mount::{EngineError, Lease, Login, Network, Offline, Operation, Router, TlsOptions};
use futures::future::BoxFuture;
use http::header::HOST;
use http::{Request, Response};
use serde_json::Value;

/// A network that delivers every request to one loopback server, with its original `Host` header.
/// An engine therefore builds its real URLs, but reaches no provider and no metadata service.
pub struct Reroute<N> {
    /// The network that makes the connections.
    pub network: N,
    /// The server's base URL.
    pub server: String,
}

impl<N: Network> Network for Reroute<N> {
    fn resolve<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> BoxFuture<'a, Result<Vec<SocketAddr>, EngineError>> {
        Offline.resolve(host, port)
    }

    fn http<'a>(
        &'a self,
        mut request: Request<Bytes>,
        tls: &'a TlsOptions,
    ) -> BoxFuture<'a, Result<Response<Bytes>, EngineError>> {
        let uri = request.uri().clone();
        assert!(*tls == TlsOptions::default(), "the provider's certificate must be verified");
        let host = uri.authority().and_then(|host| host.as_str().parse().ok());
        request.headers_mut().entry(HOST).or_insert(host.expect("an absolute URL"));
        let path = uri.path_and_query().map_or("/", |path| path.as_str());
        *request.uri_mut() = format!("{}{path}", self.server).parse().expect("a valid URL");
        self.network.http(request, tls)
    }
}

/// Reads leased credentials, and returns them with their lease.
///
/// # Panics
/// If the request fails or has no lease.
pub async fn issue(mount: &mut Harness<Router>, path: &str) -> (Value, Lease) {
    let response = mount.respond(Operation::Read, path, &Value::Null).await.expect("credentials");
    let lease = response.lease.as_ref().expect("a lease");
    let data = serde_json::from_slice(&response.data.unwrap_or_default()).expect("JSON data");
    (data, mount.lease(path, lease.private.clone(), Duration::from_millis(lease.ttl_ms)))
}

/// Checks a static role's confirmation in a new epoch. `lose` makes the stored credential stop
/// working. Returns the credential that `repair-role` has replaced it with.
///
/// # Panics
/// If a warning is missing or stays, or if a working credential is replaced.
pub async fn check_confirmation(
    mount: &mut Harness<Router>,
    path: &str,
    lose: impl AsyncFnOnce(&mut Harness<Router>),
) -> Value {
    async fn warnings(mount: &mut Harness<Router>, operation: Operation, path: &str) -> String {
        mount.respond(operation, path, &Value::Null).await.expect(path).warnings.join("\n")
    }
    let repair = format!("repair-role/{}", path.split_once('/').expect("a role's name").1);
    let before = mount.read(path).await.expect("a credential");
    assert_eq!(warnings(mount, Operation::Read, path).await, "");
    let mut lose = Some(lose);
    for is_lost in [false, true] {
        if let Some(lose) = lose.take_if(|_| is_lost) {
            lose(mount).await;
        }
        mount.mount.rows.restores += 1;
        let warning = warnings(mount, Operation::Read, path).await;
        let command = format!("`conclave write -namespace=NAMESPACE -f mount/{repair}`");
        assert!(warning.contains(&command), "{warning}");
        assert_eq!(warnings(mount, Operation::Write, &repair).await.contains("replaced"), is_lost);
        assert_eq!(warnings(mount, Operation::Read, path).await, "");
        assert_eq!(mount.read(path).await.expect("a credential") != before, is_lost);
    }
    mount.read(path).await.expect("a credential")
}

/// The name under which operators see a lease's credential.
///
/// # Panics
/// If the engine reports none.
pub fn credential_name(mount: &Harness<Router>, lease: &Lease) -> String {
    conclave_mount::Engine::credential(&mount.mount.engine, lease).expect("a credential").name
}

/// Revokes the last lease with only what was committed before its action ran, as after a crash.
///
/// # Panics
/// If the revocation fails.
pub async fn revoke_intent(mount: &mut Harness<Router>) {
    let lease = mount.lease("", mount.intent.clone().expect("an intent"), Duration::ZERO);
    mount.revoke(&lease).await.expect("the revocation succeeds");
}

/// Sends a login request.
///
/// # Errors
/// The auth method's.
pub async fn log_in(mount: &mut Harness<Router>, body: &Value) -> Result<Login, EngineError> {
    let login = mount.respond(Operation::Write, "login", body).await?.login;
    login.map(|login| *login).ok_or_else(EngineError::not_found)
}

/// Sends a write whose commit number `commit` is lost, then runs the jobs that it left.
///
/// # Panics
/// If the write has fewer commits, or a job fails.
pub async fn crash(mount: &mut Harness<Router>, commit: u32, path: &str, body: &Value) {
    mount.crash_at_commit = Some(commit);
    assert_fails(mount.write(path, body).await, "internal error");
    let errors = mount.advance(Duration::from_secs(1)).await;
    assert!(errors.is_empty(), "after a crash at commit {commit}: {errors:?}");
}

/// Sends a write to `router` instead of the mount's engine, to call an import function on its rows.
///
/// # Panics
/// If the write fails.
pub async fn import_with(
    mount: &mut Harness<Router>,
    router: Router,
    path: &str,
    body: &Value,
) -> Value {
    let engine = std::mem::replace(&mut mount.mount.engine, router);
    let data = mount.write(path, body).await.expect("the import succeeds");
    mount.mount.engine = engine;
    data
}

/// Asserts that `outcome` is an error whose message contains `expected`.
#[track_caller]
pub fn assert_fails<T>(outcome: Result<T, EngineError>, expected: &str) {
    let message = outcome.err().map(|error| error.message);
    assert!(
        message.as_ref().is_some_and(|text| text.contains(expected)),
        "{expected}: {message:?}"
    );
}

/// `base` with the fields of `changes`.
pub fn merged(base: &Value, changes: Value) -> Value {
    let objects = [base, &changes].into_iter().filter_map(Value::as_object);
    Value::Object(objects.flat_map(Clone::clone).collect())
}

/// Shows which field of `M` each tag in `encoding` is decoded into.
///
/// # Panics
/// If it cannot be decoded.
pub fn fields_of<M: prost::Message + Default + std::fmt::Debug>(encoding: &[u8]) -> String {
    format!("{:?}", M::decode(encoding).expect("a valid record"))
}

/// Compares record layouts with the calling crate's `layouts.txt`. `UPDATE=1` rewrites that file.
///
/// # Panics
/// If they differ.
pub fn assert_layouts(layouts: &[&str]) {
    let (file, actual) = ("layouts.txt", layouts.join("\n") + "\n");
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(file, &actual).expect("the file is writable");
    }
    assert_eq!(std::fs::read_to_string(file).ok(), Some(actual), "a released tag must not change");
}
