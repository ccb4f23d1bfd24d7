//! The node's handle to one instance in a child.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use conclave_ports::Ports;

use crate::child::{Attachment, Call, Child};
use crate::dedicated::DedicatedChild;
use crate::{CallError, Namespace, Supervisor, lock};

/// Calls an [`Instance`](crate::Instance), which it opens again whenever it moves to another child.
/// Dropping the client drops the instance.
pub struct Client {
    supervisor: &'static Supervisor,
    pub(crate) ports: Ports,
    pub(crate) id: u64,
    pub(crate) namespace: Namespace,
    pub(crate) name: String,
    pub(crate) is_trial: bool,
    pub(crate) dedicated: Option<DedicatedChild>,
    setup: Vec<u8>,
    attachment: Mutex<Option<Arc<Attachment>>>,
}

impl Client {
    /// Starts no process yet. `name` identifies the client within its namespace across changes of
    /// its settings, and is logged. `setup` is sent to the child over a pipe, so it may hold secrets.
    pub fn new(
        supervisor: &'static Supervisor,
        ports: Ports,
        namespace: Namespace,
        name: String,
        setup: Vec<u8>,
    ) -> Self {
        let (id, attachment) = (supervisor.next_client_id(), Mutex::default());
        let (is_trial, dedicated) = (false, None);
        Self { supervisor, ports, id, namespace, name, is_trial, dedicated, setup, attachment }
    }

    /// Keeps a client whose settings are being verified apart from those in use.
    #[must_use]
    pub fn on_trial(self) -> Self {
        Self { is_trial: true, ..self }
    }

    /// Runs the client in `child`, which only clients of the same namespace share.
    #[doc(hidden)]
    #[must_use]
    pub fn dedicated_to(self, child: DedicatedChild) -> Self {
        Self { dedicated: Some(child), ..self }
    }

    /// Sends a request and returns the response, which is untrusted and at most 64 KiB. `callback`
    /// serves what the call requests through its [`Parent`](crate::Parent).
    ///
    /// It waits for as long as no child is available, so **the caller must limit its time**. Dropping
    /// the future aborts the call in the child.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn call<F: Future<Output = Vec<u8>>>(
        &self,
        request: &[u8],
        callback: impl Fn(Vec<u8>) -> F,
    ) -> Result<Vec<u8>, CallError> {
        loop {
            match self.supervisor.dispatch(self, request)? {
                Some(call) => return call.response(callback).await,
                None => self.ports.clock.sleep(POLL_INTERVAL).await,
            }
        }
    }

    pub(crate) fn send(&self, child: &Arc<Child>, request: &[u8]) -> Result<Call, CallError> {
        let mut attachment = lock(&self.attachment);
        attachment.take_if(|attachment| !Arc::ptr_eq(&attachment.child, child));
        let attach = || Arc::new(child.attach(self.id, &self.name, &self.setup));
        attachment.get_or_insert_with(attach).clone().call(request, self.ports.clock.monotonic())
    }
}

const POLL_INTERVAL: Duration = Duration::from_millis(25);
