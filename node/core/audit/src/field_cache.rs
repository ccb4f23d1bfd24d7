//! Fields shared by a request line and its response line.

use std::sync::{Mutex, PoisonError};

use crate::chain::Hashing;
use crate::object::Object;

/// Caches the shared fields per device, because hashing them is most of the cost of a line.
#[derive(Default)]
pub struct FieldCache {
    devices: Mutex<Vec<Fields>>,
    pub(crate) state_age_ms: u64,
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

    /// Appends the device's cached fields, calling `write` on first use. Returns their hash.
    pub(crate) fn write_cached(
        &self,
        device: &str,
        line: &mut Object<'_>,
        write: impl FnOnce(&mut Object<'_>),
    ) -> Hashing {
        let mut cache = self.devices.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(cached) = cache.iter().find(|cached| cached.device == device) {
            line.buffer().extend_from_slice(&cached.text);
            return cached.hashing.clone();
        }
        let start = line.buffer().len();
        write(line);
        let text = line.buffer()[start..].to_vec();
        let mut hashing = Hashing::begin();
        hashing.add(&text);
        cache.push(Fields { device: device.to_owned(), text, hashing: hashing.clone() });
        hashing
    }
}
