//! One sorted page of a list whose rows are found in any order.

use std::collections::BTreeMap;

use conclave_base::EngineError;
use serde::{Serialize, Serializer};
use serde_json::value::{RawValue, to_raw_value};

use crate::Charge;

/// Keeps the first rows after a cursor, up to a number and to 3 MiB, but at least one. It is
/// serialized as a list.
pub struct Page<T = Box<RawValue>> {
    after: String,
    limit: usize,
    /// Each row with its size, by key.
    rows: BTreeMap<String, (T, usize)>,
    row_bytes: usize,
    key_bytes: usize,
    /// The smallest key that did not fit.
    end: Option<String>,
    memory: Charge,
}

impl<T> Page<T> {
    /// An empty page for the keys above `after`.
    pub fn new(after: String, limit: usize, memory: Charge) -> Self {
        Self { after, limit, rows: BTreeMap::new(), row_bytes: 0, key_bytes: 0, end: None, memory }
    }

    /// Whether a row may be on this page. Other rows need not be built.
    pub fn wants(&self, key: &str) -> bool {
        key > self.after.as_str() && self.end.as_deref().is_none_or(|end| key < end)
    }

    /// Adds a row that takes `bytes` in the response, unless the page has its key.
    ///
    /// # Errors
    /// As [`Charge::add`].
    pub fn insert(&mut self, key: String, row: T, bytes: usize) -> Result<(), EngineError> {
        if !self.wants(&key) || self.rows.contains_key(&key) {
            return Ok(());
        }
        self.row_bytes += bytes;
        self.key_bytes += key.len() + ENTRY_BYTES;
        self.rows.insert(key, (row, bytes));
        while self.rows.len() > 1
            && (self.rows.len() > self.limit || self.row_bytes > BYTES_MAX)
            && let Some((key, (_, bytes))) = self.rows.pop_last()
        {
            self.row_bytes -= bytes;
            self.key_bytes -= key.len() + ENTRY_BYTES;
            self.end = Some(key);
        }
        // The response is a second copy of the rows.
        self.memory.set(self.key_bytes + 2 * self.row_bytes)
    }

    /// The rows, in the order of their keys.
    pub fn rows(&self) -> impl Iterator<Item = &T> {
        self.rows.values().map(|(row, _)| row)
    }

    /// The key after which the next page begins; `None` if no row was left out.
    pub fn next(&self) -> Option<&str> {
        self.end.as_ref().and(self.rows.keys().next_back()).map(String::as_str)
    }

    /// The page's share of its report's memory.
    pub fn memory(&self) -> &Charge {
        &self.memory
    }
}

impl Page {
    /// Builds and adds a row, if it may be on this page.
    ///
    /// # Errors
    /// That of `row`, or as [`Charge::add`].
    pub fn add<R: Serialize>(
        &mut self,
        key: String,
        row: impl FnOnce() -> Result<R, EngineError>,
    ) -> Result<(), EngineError> {
        if !self.wants(&key) {
            return Ok(());
        }
        let row = to_raw_value(&row()?)
            .map_err(|_| EngineError::internal("a row cannot be written as JSON"))?;
        let bytes = row.get().len();
        self.insert(key, row, bytes)
    }
}

impl<T: Serialize> Serialize for Page<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.rows())
    }
}

const BYTES_MAX: usize = 3 << 20;
const ENTRY_BYTES: usize = 128;

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_pages_have_each_row_once(
            rows in vec(("[a-f]{1,2}", 0..4_usize << 20), 0..30),
            limit in 1..5_usize,
        ) {
            let (mut after, mut seen) = (Some(String::new()), Vec::new());
            while let Some(start) = after {
                let mut page = Page::new(start, limit, Charge::for_report());
                for row in &rows {
                    page.insert(row.0.clone(), row, row.1).unwrap();
                }
                let (count, bytes) = (page.rows().count(), page.rows().map(|it| it.1).sum::<usize>());
                prop_assert!(count == 1 || (count <= limit && bytes <= BYTES_MAX));
                seen.extend(page.rows().map(|&row| &row.0));
                after = page.next().map(String::from);
            }
            prop_assert!(seen.into_iter().eq(BTreeSet::from_iter(rows.iter().map(|it| &it.0))));
        }
    }
}
