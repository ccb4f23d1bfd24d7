//! The child process that loads a PKCS#11 library, for the managed keys of one token and PIN.
//!
//! The serving thread only passes requests on. Each key has up to `max_parallel` threads, which
//! share the token's sessions.

mod connection;
mod deadline;
mod key;
mod objects;
mod pool;

use std::sync::{Arc, OnceLock};

use conclave_ports::Ports;
use conclave_signer::internal::Fault;
use conclave_supervisor::{Instance, Parent, Supervisor};
use futures::future::{BoxFuture, FutureExt};
use prost::Message as _;

use super::messages::{Request, Response, Setup};
use connection::Connection;
use key::Key;
use pool::Pool;

pub(super) static SUPERVISOR: Supervisor = Supervisor::for_libraries("pkcs11");

/// Lets managed keys run their PKCS#11 libraries in child processes of this program. **Call it at the
/// start of `main`.** In such a child it serves the node and exits; otherwise it returns at once.
///
/// Without this call, keys of the type `pkcs11` are refused.
pub fn enable_pkcs11_processes() {
    conclave_supervisor::serve_if_child(&SUPERVISOR, open);
}

struct OpenKey {
    key: Arc<Key>,
    pool: Arc<Pool>,
}

fn open(setup: &[u8], ports: &Ports) -> Arc<dyn Instance> {
    static CONNECTION: OnceLock<Connection> = OnceLock::new();
    let setup = Setup::decode(setup).expect("the node encoded it");
    let connection = CONNECTION.get_or_init(|| {
        ports.spawn.spawn("deadlines", deadline::enforce(ports.clone()).boxed());
        Connection::new(setup.token.clone())
    });
    let pool = Pool::new(setup.max_parallel);
    Arc::new(OpenKey { key: Arc::new(Key::new(setup, connection, ports.clone())), pool })
}

impl Instance for OpenKey {
    fn call(&self, request: Vec<u8>, _: Parent) -> BoxFuture<'_, Vec<u8>> {
        let (key, request) = (self.key.clone(), Request::decode(&request[..]));
        let request = request.expect("the node encoded it");
        let outcome = self.pool.run(move || key.serve(&request)).map(|outcome| {
            outcome.unwrap_or_else(|| Err(Fault::Unavailable("the PKCS#11 thread failed".into())))
        });
        outcome.map(|outcome| Response::of(outcome).encode_to_vec()).boxed()
    }
}
