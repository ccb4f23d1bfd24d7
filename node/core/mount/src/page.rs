//! Pagination of LIST and SCAN.

use std::collections::BTreeMap;

use crate::EngineError;

/// The requested page of a LIST or SCAN. The default is the whole list.
///
/// The core trims every list to its page. An engine uses the page to avoid reading more than that,
/// and sets [`Response::has_more`](crate::Response::has_more) if it left out names at the end.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Page {
    /// The cursor: only names that sort after it are returned.
    pub after: Option<String>,
    /// The maximum number of names.
    pub limit: Option<usize>,
}

impl Page {
    /// The query parameter for [`Page::after`].
    pub const AFTER: &str = "after";
    /// The query parameter for [`Page::limit`].
    pub const LIMIT: &str = "limit";

    /// Parses a query. As in OpenBao, a limit of `max`, 0 or less means no limit.
    ///
    /// # Errors
    /// `InvalidRequest` if the limit is not an integer.
    pub fn of(query: &BTreeMap<String, String>) -> Result<Self, EngineError> {
        let limit = match query.get(Self::LIMIT).map(String::as_str) {
            None | Some("" | "max") => 0_i64,
            Some(text) => {
                text.parse().map_err(|_| EngineError::invalid("'limit' must be a whole number"))?
            }
        };
        Ok(Self {
            after: query.get(Self::AFTER).filter(|after| !after.is_empty()).cloned(),
            limit: usize::try_from(limit).ok().filter(|limit| *limit > 0),
        })
    }

    /// Caps the limit at `names_max`.
    #[must_use]
    pub fn at_most(self, names_max: usize) -> Self {
        Self { limit: Some(self.names(names_max)), ..self }
    }

    /// The limit, capped at `names_max`.
    pub fn names(&self, names_max: usize) -> usize {
        self.limit.map_or(names_max, |limit| limit.min(names_max))
    }

    /// Whether `name` sorts after the cursor.
    pub fn reaches(&self, name: &str) -> bool {
        self.after.as_deref().is_none_or(|after| name > after)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_must_be_an_integer_and_is_capped() {
        let names = |limit: &str| {
            Page::of(&[("limit".into(), limit.into())].into()).ok().map(|page| page.names(10))
        };
        assert_eq!(["1", "10", "11"].map(names), [Some(1), Some(10), Some(10)]);
        assert_eq!(["", "max", "0", "-1"].map(names), [Some(10); 4]);
        assert_eq!(["MAX", "1e3", "1.5", "99999999999999999999"].map(names), [None; 4]);
    }
}
