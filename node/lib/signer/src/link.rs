//! A node's connection to the device of one key.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use conclave_base::{EngineError, ErrorCode};
use conclave_ports::Ports;
use conclave_x509::internal::Verifier;
use conclave_x509::{Algorithm, PublicKey};

use crate::device::{Call, Device, DeviceKey, Fault};

/// Limits the calls to a device, and remembers whether it is unavailable.
///
/// After a few failures in a row, it lets one call through at a time and fails the others at once. A
/// device that hangs therefore occupies one of the node's requests, and its return is still noticed.
pub struct Link {
    name: String,
    /// The end of each error that is not the request's fault.
    origin: String,
    pub(crate) device: Arc<dyn Device>,
    ports: Ports,
    health: Mutex<Health>,
    /// The one for the latest signature.
    verifier: Mutex<Option<Arc<Verifier>>>,
}

#[derive(Default)]
struct Health {
    calls: usize,
    /// The failures since the last success.
    failures: u32,
    last_fault: Option<Fault>,
}

impl Link {
    /// Contacts nothing yet. `name` is the key's name in the registry, for errors.
    pub fn new(name: &str, device: Arc<dyn Device>, ports: Ports) -> Self {
        Self {
            name: name.to_owned(),
            origin: String::new(),
            device,
            ports,
            health: Mutex::default(),
            verifier: Mutex::default(),
        }
    }

    /// Names this node in its errors. A follower forwards writes, so a caller cannot know which node
    /// has called the device.
    #[must_use]
    pub fn on_node(self, name: &str) -> Self {
        Self { origin: format!(" (on node {name})"), ..self }
    }

    /// Why the last call failed, if it did so because of the device.
    pub fn outage(&self) -> Option<Fault> {
        self.health().last_fault.clone()
    }

    /// See [`Device::find`].
    ///
    /// # Errors
    /// The device's fault.
    pub async fn find(&self, version: &str) -> Result<Option<DeviceKey>, Fault> {
        self.call(self.device.find(version)).await
    }

    /// See [`Device::generate`].
    ///
    /// # Errors
    /// The device's fault.
    pub async fn generate(&self) -> Result<DeviceKey, Fault> {
        self.call_within(GENERATION_TIME_MAX, self.device.generate()).await
    }

    /// The error for a caller, which names the key and the cause.
    pub fn error(&self, fault: &Fault) -> EngineError {
        let (code, origin) = match fault {
            Fault::Unsupported(_) => (ErrorCode::InvalidRequest, ""),
            Fault::Unavailable(_) | Fault::WrongPin | Fault::Swapped => {
                (ErrorCode::Unavailable, &*self.origin)
            }
        };
        EngineError::new(code, format!("managed key {:?}: {fault}{origin}", self.name))
    }

    /// Returns `None` if the key has no signatures with `algorithm`.
    pub(crate) fn verifier(&self, key: &PublicKey, algorithm: Algorithm) -> Option<Arc<Verifier>> {
        let mut latest = self.verifier.lock().unwrap_or_else(PoisonError::into_inner);
        if !latest.as_ref().is_some_and(|latest| latest.is_for(key, algorithm)) {
            *latest = Verifier::new(key, algorithm).map(Arc::new);
        }
        latest.clone()
    }

    pub(crate) async fn call<T>(&self, call: Call<'_, T>) -> Result<T, Fault> {
        self.call_within(CALL_TIME_MAX, call).await
    }

    /// Like [`Self::call`], for work that may succeed without the device. It ends no outage.
    pub(crate) async fn call_locally<T>(&self, call: Call<'_, T>) -> Result<T, Fault> {
        self.attempt(CALL_TIME_MAX, call).await
    }

    async fn call_within<T>(&self, limit: Duration, call: Call<'_, T>) -> Result<T, Fault> {
        let output = self.attempt(limit, call).await?;
        let mut health = self.health();
        (health.failures, health.last_fault) = (0, None);
        Ok(output)
    }

    /// Records only a failure.
    async fn attempt<T>(&self, limit: Duration, call: Call<'_, T>) -> Result<T, Fault> {
        let _running = self.admit()?;
        let outcome = self.ports.within(limit, call).await.unwrap_or_else(|_| {
            let seconds = limit.as_secs();
            Err(Fault::Unavailable(format!("the device did not respond within {seconds} s")))
        });
        match &outcome {
            // A request may have been refused without a call, which says nothing of the device.
            Ok(_) | Err(Fault::Unsupported(_)) => {}
            Err(fault) => {
                let mut health = self.health();
                health.failures = health.failures.saturating_add(1);
                health.last_fault = Some(fault.clone());
            }
        }
        outcome
    }

    fn admit(&self) -> Result<Running<'_>, Fault> {
        let mut health = self.health();
        match &health.last_fault {
            Some(fault) if health.failures >= FAILURES_MAX && health.calls > 0 => {
                Err(fault.clone())
            }
            _ if health.calls >= CALLS_MAX => {
                Err(Fault::Unavailable(format!("{CALLS_MAX} calls are waiting for the device")))
            }
            _ => {
                health.calls += 1;
                Ok(Running(self))
            }
        }
    }

    fn health(&self) -> MutexGuard<'_, Health> {
        self.health.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Counts a call until it ends or is dropped.
struct Running<'a>(&'a Link);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.health().calls -= 1;
    }
}

/// Leaves a job, which may take 15 seconds, the time to commit.
const CALL_TIME_MAX: Duration = Duration::from_secs(8);
const GENERATION_TIME_MAX: Duration = Duration::from_secs(45);
/// For one key on one node.
const CALLS_MAX: usize = 256;
const FAILURES_MAX: u32 = 3;
