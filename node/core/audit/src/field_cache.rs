//! Fields shared by a request line and its response line.

use std::sync::{Mutex, PoisonError};

use conclave_mount::BodyFields;
use conclave_mount::effects::Effects;

use crate::chain::Hashing;
use crate::object::Object;
use crate::scope::RouteFields;

/// Caches the shared fields per device, because hashing them is most of the cost of a line.
#[derive(Default)]
pub struct FieldCache {
    devices: Mutex<Vec<Fields>>,
    pub(crate) state_age_ms: u64,
    pub(crate) route: Option<RouteFields>,
    pub(crate) is_locked_out: bool,
}

struct Fields {
    device: String,
    text: Vec<u8>,
    hashing: Hashing,
}

impl FieldCache {
    /// Adds `state_age_ms` to both lines: the age of the possibly stale state that served the
    /// request. Zero omits the field.
    pub fn set_state_age_ms(&mut self, age_ms: u64) {
        self.state_age_ms = age_ms;
    }

    /// Sets the declaration and request schemas of the route. Without them, every name and value
    /// of a body is hashed.
    pub fn set_route(&mut self, effects: &Effects, bodies: &'static [BodyFields]) {
        self.route = Some(RouteFields::new(effects, bodies));
    }

    /// An empty cache for the response line of a login, whose `auth` differs from the request
    /// line's. `is_locked_out` adds `locked_out` to the line.
    #[must_use]
    pub fn for_login(&self, is_locked_out: bool) -> Self {
        Self { devices: Mutex::default(), is_locked_out, ..*self }
    }

    /// Appends the device's cached fields, and returns their hash. On first use, `write` appends
    /// and hashes them.
    pub(crate) fn write_cached(
        &self,
        device: &str,
        line: &mut Object<'_>,
        write: impl FnOnce(&mut Object<'_>) -> Hashing,
    ) -> Hashing {
        let mut cache = self.devices.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(cached) = cache.iter().find(|cached| cached.device == device) {
            line.buffer().extend_from_slice(&cached.text);
            return cached.hashing.clone();
        }
        let start = line.buffer().len();
        let hashing = write(line);
        let text = line.buffer()[start..].to_vec();
        cache.push(Fields { device: device.to_owned(), text, hashing: hashing.clone() });
        hashing
    }
}
