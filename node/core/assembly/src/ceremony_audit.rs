//! Audit records of operations outside the pipeline, such as unsealing and joining.
//!
//! The node passes only fields that may be logged in clear, never shares, keys, tokens or nonces.

use std::sync::Arc;

use conclave_audit::internal::{keep_in_full, log_unauthenticated};
use conclave_audit::{
    Audit, DeferredLines, HashKey, MountPart, NamespacePart, Record, RequestPart, ResponsePart,
};
use conclave_kernel::Error;
use conclave_kernel::audit_devices::{AuditSinks, OpenDevices, WantedDevice};
use conclave_kernel::ids::format_uuid;
use conclave_kernel::mounts::BuiltIn;
use conclave_kernel::request_audit::blocked;
use conclave_mount::Operation;
use conclave_ports::Ports;
use serde_json::{Map, Value};

use crate::Core;

/// An operation outside the pipeline.
#[derive(Debug, Clone)]
pub struct Ceremony {
    /// The API path, or the closest equivalent.
    pub path: &'static str,
    /// The API operation.
    pub operation: Operation,
    /// The request's fields. They are logged in plaintext, so they **must not be secret**.
    pub request: Map<String, Value>,
    /// The address of the client or member. Empty if it is unknown.
    pub remote_address: String,
    /// The member that sent the request. Empty for a client.
    pub member: String,
}

/// The audit context of a [`Ceremony`] whose request has been logged.
#[must_use = "call `end` to log the outcome"]
pub struct CeremonyTrail {
    devices: Devices,
    ports: Ports,
    ceremony: Ceremony,
    id: String,
    /// The request's lines for the logs that may summarize it.
    deferred: DeferredLines,
}

enum Devices {
    /// Only the devices in the configuration file. Those enabled through the API are stored
    /// encrypted.
    Configured(Audit),
    All(Arc<OpenDevices>),
}

impl CeremonyTrail {
    /// Logs a request on a node without keys, to the configured devices that `on` selects. The
    /// operation must not start before this succeeds.
    ///
    /// # Errors
    /// `Unavailable` if no device accepts the record.
    pub async fn begin_without_key(
        sinks: &dyn AuditSinks,
        on: impl Fn(&WantedDevice) -> bool,
        ports: &Ports,
        ceremony: Ceremony,
    ) -> Result<Self, Error> {
        let wanted = sinks.configured().into_iter().filter(|wanted| on(wanted));
        let devices = wanted.map(|wanted| {
            (sinks.device(&wanted, None), HashKey::make_throwaway(ports.rng.as_ref()))
        });
        let audit = Audit::new(devices.collect(), ports.clone());
        Self::log(Devices::Configured(audit), ports, ceremony).await
    }

    /// Logs a request on an unsealed node, to every device.
    ///
    /// # Errors
    /// `Unavailable` if no device accepts the record, or the error of reading the device table.
    pub async fn begin(core: &Core, ceremony: Ceremony) -> Result<Self, Error> {
        let kernel = core.kernel();
        let mut tx = kernel.transaction();
        let enabled = kernel.audit_devices.at(&mut tx)?;
        drop(tx);
        Self::log(Devices::All(enabled), &kernel.ports, ceremony).await
    }

    async fn log(devices: Devices, ports: &Ports, ceremony: Ceremony) -> Result<Self, Error> {
        let id = format_uuid(&ports.random());
        let deferred = DeferredLines::default();
        let mut trail = Self { devices, ports: ports.clone(), ceremony, id, deferred };
        let (body, readable) = plaintext_body(&trail.ceremony.request);
        let record = trail.record(&body, &readable, &[], "");
        let deferred = match trail.ceremony.member.is_empty() {
            true => log_unauthenticated(trail.audit(), &record).await,
            false => trail.audit().request(&record).await.map(|()| DeferredLines::default()),
        };
        trail.deferred = deferred.map_err(|_| blocked())?;
        Ok(trail)
    }

    /// Logs the outcome. If no device accepts the record, that goes to the server log and the
    /// response is still sent: the operation cannot be undone, and its result is available only
    /// once.
    pub async fn end(self, outcome: Result<Map<String, Value>, &Error>) {
        end_ceremony_step(self, true, outcome).await;
    }

    async fn log_outcome(mut self, outcome: Result<Map<String, Value>, &Error>) {
        let deferred = std::mem::take(&mut self.deferred);
        let (body, readable) = plaintext_body(&self.ceremony.request);
        let (data, readable_response) = plaintext_body(outcome.as_ref().unwrap_or(&Map::new()));
        let error = outcome.as_ref().err().map_or("", |error| error.message.as_str());
        let record = self.record(&body, &readable, &readable_response, error);
        let response = ResponsePart { data: &data, ..ResponsePart::default() };
        if self.audit().response_after(deferred, &record, &response).await.is_err() {
            tracing::error!(
                path = self.ceremony.path,
                failed = !error.is_empty(),
                "no audit device recorded the outcome of this operation"
            );
        }
    }

    fn record<'r>(
        &'r self,
        body: &'r [u8],
        readable_request_keys: &'r [String],
        readable_response_keys: &'r [String],
        error: &'r str,
    ) -> Record<'r> {
        Record {
            time_ms: self.ports.clock.wall_ms(),
            request: RequestPart {
                id: &self.id,
                operation: self.ceremony.operation.name(),
                mount: MountPart {
                    readable_request_keys,
                    readable_response_keys,
                    ..MountPart::from(&BuiltIn::SYSTEM)
                },
                namespace: NamespacePart { id: "root", path: "" },
                path: self.ceremony.path,
                body,
                remote_address: &self.ceremony.remote_address,
                ..RequestPart::default()
            },
            error,
            forwarded_from: &self.ceremony.member,
            ..Record::default()
        }
    }

    fn audit(&self) -> &Audit {
        match &self.devices {
            Devices::Configured(audit) => audit,
            Devices::All(enabled) => &enabled.audit,
        }
    }
}

/// [`CeremonyTrail::end`] for an operation in which anyone can succeed, such as entering a share.
/// A log that is near its limit may summarize it, unless it `is_decisive` and has succeeded.
pub async fn end_ceremony_step(
    mut trail: CeremonyTrail,
    is_decisive: bool,
    outcome: Result<Map<String, Value>, &Error>,
) {
    if is_decisive && outcome.is_ok() {
        keep_in_full(&mut trail.deferred);
    }
    trail.log_outcome(outcome).await;
}

/// The JSON body of a record, empty without fields, and the names of the fields to log unhashed.
fn plaintext_body(fields: &Map<String, Value>) -> (Vec<u8>, Vec<String>) {
    let body = match fields.is_empty() {
        true => Vec::new(),
        false => serde_json::to_vec(fields).expect("a JSON map serializes"),
    };
    (body, fields.keys().cloned().collect())
}
