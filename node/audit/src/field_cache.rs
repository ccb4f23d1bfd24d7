//! What both lines of a request say of it.

use std::sync::{Mutex, PoisonError};

use crate::chain::Hashing;
use crate::object::Object;

/// The fields that the line of an answer repeats from the line of its request, as each device has
/// them. Hiding their values and hashing them is most of the work of a line, so it is done once.
#[derive(Default)]
pub struct FieldCache(Mutex<Vec<Fields>>);

struct Fields {
    device: String,
    text: Vec<u8>,
    hashing: Hashing,
}

impl FieldCache {
    /// Writes behind a line's start the fields that `write` wrote when this device was last asked for;
    /// the first time, `write` does. They are in the hash that comes back.
    pub(crate) fn repeat(
        &self,
        device: &str,
        line: &mut Object<'_>,
        write: impl FnOnce(&mut Object<'_>),
    ) -> Hashing {
        let mut told = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = told.iter().find(|known| known.device == device) {
            line.text_so_far().extend_from_slice(&known.text);
            return known.hashing.clone();
        }
        let start = line.text_so_far().len();
        write(line);
        let text = line.text_so_far()[start..].to_vec();
        let mut hashing = Hashing::begin();
        hashing.add(&text);
        told.push(Fields { device: device.to_owned(), text, hashing: hashing.clone() });
        hashing
    }
}
