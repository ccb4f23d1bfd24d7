//! Bounds the time, memory and stack of one evaluation.

use super::OUTPUT_BYTES_MAX;
use super::value::Value;

#[derive(Default)]
pub(super) struct Budget {
    steps: usize,
    nesting: usize,
}

impl Budget {
    /// Enters a block or an expression. After an error, nothing needs to be left.
    pub(super) fn enter(&mut self) -> Result<(), String> {
        self.nesting += 1;
        if self.nesting > NESTING_MAX {
            return Err(format!("blocks and expressions are nested more than {NESTING_MAX} deep"));
        }
        self.spend(1)
    }

    pub(super) fn leave(&mut self) {
        self.nesting -= 1;
    }

    pub(super) fn spend(&mut self, steps: usize) -> Result<(), String> {
        self.steps += steps;
        if self.steps > STEPS_MAX {
            return Err(format!("the template takes more than {STEPS_MAX} steps"));
        }
        Ok(())
    }

    /// Accounts for a function's result.
    pub(super) fn add_result(&mut self, value: &Value) -> Result<(), String> {
        self.spend(own_size(value)? / STEP_BYTES)
    }

    /// Checks that a recursive walk of `value` ends soon, and accounts for one.
    pub(super) fn add_walk(&mut self, value: &Value) -> Result<(), String> {
        let mut bytes = 0;
        if value.bytes().is_none() {
            measure(value, true, 0, &mut bytes)?;
        }
        self.spend(bytes / STEP_BYTES)
    }
}

/// Refuses a result before it is built.
pub(super) fn check_size(bytes: usize) -> Result<(), String> {
    if bytes > OUTPUT_BYTES_MAX { Err(too_large()) } else { Ok(()) }
}

pub(super) fn too_large() -> String {
    format!("the result exceeds {OUTPUT_BYTES_MAX} bytes")
}

pub(super) fn check_depth(depth: usize) -> Result<(), String> {
    if depth > VALUE_DEPTH_MAX {
        return Err(format!(
            "a value contains itself or is nested more than {VALUE_DEPTH_MAX} deep"
        ));
    }
    Ok(())
}

/// The size of a value without the contents of the maps on the heap.
pub(super) fn own_size(value: &Value) -> Result<usize, String> {
    let mut bytes = 0;
    measure(value, false, 0, &mut bytes).map(|()| bytes)
}

/// A part that the value holds twice counts twice, as in printing.
fn measure(value: &Value, with_heap: bool, depth: usize, bytes: &mut usize) -> Result<(), String> {
    check_depth(depth)?;
    *bytes += value.bytes().map_or(VALUE_BYTES, |text| text.len().max(VALUE_BYTES));
    check_size(*bytes)?;
    let mut part = |key: &str, item: &Value| {
        *bytes += key.len();
        measure(item, with_heap, depth + 1, bytes)
    };
    match value {
        Value::List(items, _) => items.iter().try_for_each(|item| part("", item)),
        Value::Map(map) if with_heap || !map.is_on_heap.get() => {
            map.entries.borrow().iter().try_for_each(|(key, item)| part(key, item))
        }
        Value::Struct(fields) => fields.iter().try_for_each(|(_, item)| part("", item)),
        Value::Version(version) => part(&version.original, &Value::Nil),
        _ => Ok(()),
    }
}

const STEPS_MAX: usize = 50_000_000;
const NESTING_MAX: usize = 400;
const VALUE_DEPTH_MAX: usize = 200;

/// The least that a value counts for, and how much of a result counts as one step.
const VALUE_BYTES: usize = 32;
const STEP_BYTES: usize = 256;
