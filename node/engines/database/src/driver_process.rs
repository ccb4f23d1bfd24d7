//! Both ends of the calls to a driver process, which are JSON.
//!
//! The process resolves no names itself. It asks the node, which applies its outbound rule.

use std::net::SocketAddr;
use std::sync::Arc;

use conclave_ports::Ports;
use conclave_supervisor::{CallError, Client, Instance, Parent, Supervisor};
use futures::future::{BoxFuture, FutureExt};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::driver::{Failure, FailureKind, Node, Outcome, Resolver};
use crate::plugin;
use crate::sessions::{Operation, Sessions, Settings};

pub(crate) static SUPERVISOR: Supervisor = Supervisor::new("database");

/// Lets [`engine`](crate::engine) run its drivers in child processes of this program. **Call it at
/// the start of `main`.** In such a child it serves the node and exits; otherwise it returns at once.
///
/// Without this call, the drivers run in the calling process. Their panics are caught there, but a
/// database can still overflow the stack or exhaust the memory.
pub fn enable_driver_processes() {
    conclave_supervisor::serve_if_child(&SUPERVISOR, open);
}

/// Runs an operation in the client's process.
pub(crate) async fn call(
    client: &Client,
    operation: &Operation,
    node: &Node,
) -> Result<bool, Failure> {
    let resolve = |request: Vec<u8>| async move {
        encode(&match decode::<(String, u16)>(&request) {
            Ok((host, port)) => node.resolve(&host, port).await,
            Err(failure) => Err(failure),
        })
    };
    match client.call(&encode(operation), resolve).await {
        Ok(response) => decode(&response)?,
        Err(CallError::Panicked) => Err(panicked()),
        Err(error) => Err(FailureKind::Unknown.with(format!("the driver process {error}"))),
    }
}

pub(crate) fn panicked() -> Failure {
    FailureKind::Unknown.with("the driver panicked, probably on an invalid response")
}

pub(crate) fn encode(message: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(message).expect("every map in a message has string keys")
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Failure> {
    let invalid = |_| FailureKind::Unknown.with("invalid message from the driver process");
    serde_json::from_slice(bytes).map_err(invalid)
}

/// A connection in the driver process.
struct Remote {
    setup: Vec<u8>,
    /// Empty until the settings have worked: a CA file may be missing for a moment.
    sessions: tokio::sync::OnceCell<Sessions>,
    ports: Ports,
}

fn open(setup: &[u8], ports: &Ports) -> Arc<dyn Instance> {
    Arc::new(Remote { setup: setup.to_vec(), sessions: Default::default(), ports: ports.clone() })
}

impl Instance for Remote {
    fn call(&self, request: Vec<u8>, parent: Parent) -> BoxFuture<'_, Vec<u8>> {
        async move {
            let mut result = self.run(&request, parent).await;
            if let Err(Failure { message, .. }) = &mut result {
                message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
            }
            encode(&result)
        }
        .boxed()
    }
}

impl Remote {
    async fn run(&self, request: &[u8], parent: Parent) -> Result<bool, Failure> {
        let sessions = self.sessions.get_or_try_init(|| async {
            let settings: Settings = decode(&self.setup)?;
            let sessions =
                plugin::open(&settings).and_then(|(driver, _)| Sessions::new(driver, &settings));
            sessions.map_err(|error| FailureKind::Unknown.with(error.message))
        });
        let node = Node { resolver: Arc::new(parent), ports: self.ports.clone() };
        sessions.await?.run(&decode(request)?, &node).await
    }
}

impl Resolver for Parent {
    fn resolve<'a>(&'a self, host: &'a str, port: u16) -> Outcome<'a, Vec<SocketAddr>> {
        async move {
            let refused = || FailureKind::Unknown.with("too many or too long host names");
            decode(&self.request(encode(&(host, port))).await.ok_or_else(refused)?)?
        }
        .boxed()
    }
}

/// More than the node examines for passwords, and less than a response's limit even when escaped.
const MESSAGE_BYTES_MAX: usize = 8 << 10;
