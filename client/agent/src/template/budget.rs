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

    /// Accounts for a function's result. A part that it holds twice counts twice, as in printing.
    pub(super) fn add_result(&mut self, value: &Value) -> Result<(), String> {
        let mut bytes = 0;
        measure(value, 0, &mut bytes)?;
        self.spend(bytes / STEP_BYTES)
    }
}

/// Refuses a result before it is built.
pub(super) fn check_size(bytes: usize) -> Result<(), String> {
    if bytes > OUTPUT_BYTES_MAX {
        return Err(format!("the result exceeds {OUTPUT_BYTES_MAX} bytes"));
    }
    Ok(())
}

fn measure(value: &Value, depth: usize, bytes: &mut usize) -> Result<(), String> {
    if depth > VALUE_DEPTH_MAX {
        return Err(format!("the result is nested more than {VALUE_DEPTH_MAX} deep"));
    }
    *bytes += value.bytes().map_or(VALUE_BYTES, |text| text.len().max(VALUE_BYTES));
    check_size(*bytes)?;
    match value {
        Value::List(items) => items.iter().try_for_each(|item| measure(item, depth + 1, bytes)),
        Value::Map(map) => map.borrow().iter().try_for_each(|(key, item)| {
            *bytes += key.len();
            measure(item, depth + 1, bytes)
        }),
        _ => Ok(()),
    }
}

const STEPS_MAX: usize = 50_000_000;
const NESTING_MAX: usize = 400;
const VALUE_DEPTH_MAX: usize = 200;

/// The least that a value counts for, and how much of a result counts as one step.
const VALUE_BYTES: usize = 32;
const STEP_BYTES: usize = 256;
