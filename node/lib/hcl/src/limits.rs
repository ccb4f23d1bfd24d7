//! Limits on the size and nesting of the input.

use crate::error::{ParseError, Position};

/// The maximum input size in bytes.
pub const INPUT_BYTES_MAX: usize = 4 << 20;

/// The maximum nesting of objects and lists. It bounds recursion, including the drop of a body.
pub const DEPTH_MAX: usize = 64;

/// The maximum total of keys and list elements.
pub const ITEMS_MAX: usize = 250_000;

/// Tracks one parse against [`ITEMS_MAX`] and [`DEPTH_MAX`].
#[derive(Default)]
pub(crate) struct Budget {
    items: usize,
    depth: usize,
}

impl Budget {
    /// Counts a key or an element.
    pub(crate) fn count_item(&mut self, position: Position) -> Result<(), ParseError> {
        self.items += 1;
        if self.items > ITEMS_MAX {
            let message = format!("more than {ITEMS_MAX} keys and elements; split the text");
            return Err(ParseError::new(position, message));
        }
        Ok(())
    }

    /// Enters an object or a list.
    pub(crate) fn enter(&mut self, position: Position) -> Result<(), ParseError> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            let message = format!("nested deeper than {DEPTH_MAX}; flatten it");
            return Err(ParseError::new(position, message));
        }
        Ok(())
    }

    /// Leaves an object or a list.
    pub(crate) fn leave(&mut self) {
        self.depth -= 1;
    }
}
