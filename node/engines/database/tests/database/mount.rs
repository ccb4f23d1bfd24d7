//! A mount that reaches servers on loopback.

#![expect(clippy::disallowed_methods, reason = "these are the tests' real ports")]

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use conclave_mount::testing::Harness;
use conclave_mount::{EngineError, Lease, Operation, Router, RowCache};
use conclave_network::{AddressRule, Outbound};
use conclave_ports::{Clock, Spawn};
use futures::future::{BoxFuture, FutureExt};
use serde_json::Value;

pub(crate) type Mount = Harness<Router>;

/// Credentials whose lease is committed.
pub(crate) struct User {
    pub(crate) name: String,
    pub(crate) password: String,
    pub(crate) lease: Lease,
}

pub(crate) type Creation = BoxFuture<'static, Result<(), EngineError>>;

pub(crate) const HOUR: Duration = Duration::from_secs(3600);

/// The test sets the wall clock; timers and tasks are tokio's.
pub(crate) fn mount() -> Mount {
    let mut mount = Harness::new(conclave_database::engine());
    mount.set_time(SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() * 1000);
    let ports = &mut mount.services.ports;
    let tokio = Arc::new(Tokio { wall: ports.clock.clone(), start: Instant::now() });
    (ports.clock, ports.spawn) = (tokio.clone(), tokio);
    allow_only(&mut mount, "127.0.0.1");
    mount
}

pub(crate) fn allow_only(mount: &mut Mount, address: &str) {
    let rule = AddressRule::parse([address]).unwrap();
    mount.services.network = Arc::new(Outbound::new(mount.services.ports.clone(), rule));
    restart(mount);
}

/// Drops every pool, so that the next operation has to log in.
pub(crate) fn restart(mount: &mut Mount) {
    mount.services.cache = RowCache::default();
}

/// The first step of reading `creds/`: the user does not exist until the creation has run.
pub(crate) async fn intend(mount: &mut Mount, role: &str) -> Result<(User, Creation), EngineError> {
    let path = format!("creds/{role}");
    let response = mount.respond(Operation::Read, &path, &Value::Null).await?;
    let data: Value = serde_json::from_slice(&response.data.unwrap()).unwrap();
    let new = *response.lease.unwrap();
    let lease = mount.lease(&path, new.private, HOUR);
    let user = User { name: text(&data["username"]), password: text(&data["password"]), lease };
    Ok((user, new.effect.unwrap().run))
}

pub(crate) async fn issue(mount: &mut Mount, role: &str) -> Result<User, EngineError> {
    let (user, creation) = intend(mount, role).await?;
    creation.await.map(|()| user)
}

/// A POST that must succeed.
pub(crate) async fn put(mount: &mut Mount, path: &str, body: Value) {
    mount.write(path, &body).await.unwrap_or_else(|error| panic!("{path}: {error:?}"));
}

/// The message of a POST that must fail.
pub(crate) async fn refusal(mount: &mut Mount, path: &str, body: Value) -> String {
    mount.write(path, &body).await.expect_err(path).message
}

/// `base` with the fields of `more`.
pub(crate) fn with(mut base: Value, more: Value) -> Value {
    base.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    base
}

pub(crate) fn text(value: &Value) -> String {
    value.as_str().unwrap().to_owned()
}

struct Tokio {
    wall: Arc<dyn Clock>,
    start: Instant,
}

impl Clock for Tokio {
    fn wall_ms(&self) -> u64 {
        self.wall.wall_ms()
    }

    fn monotonic(&self) -> Duration {
        self.start.elapsed()
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        tokio::time::sleep(duration).boxed()
    }
}

impl Spawn for Tokio {
    fn spawn(&self, _: &'static str, task: BoxFuture<'static, ()>) {
        drop(tokio::spawn(task));
    }
}
