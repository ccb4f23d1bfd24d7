//! Which part of a list is wanted.

use std::collections::BTreeMap;

use crate::EngineError;

/// The part of a LIST or SCAN that is wanted. The default is all of it.
///
/// The core cuts every list to its page. An engine heeds it so as to read no more than is wanted, and says in
/// [`Response::has_more`](crate::Response::has_more) whether it left names out at the end.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Page {
    /// Names above this one.
    pub after: Option<String>,
    /// At most so many.
    pub limit: Option<usize>,
}

impl Page {
    /// The query parameter for [`Page::after`].
    pub const AFTER: &str = "after";
    /// The one for [`Page::limit`].
    pub const LIMIT: &str = "limit";

    /// What a query asks for. A limit of `max`, 0 or less is none, as in OpenBao.
    ///
    /// # Errors
    /// `InvalidRequest` where the limit is no whole number.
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

    /// The same with no more than so many names.
    #[must_use]
    pub fn at_most(self, names_max: usize) -> Self {
        Self { limit: Some(self.names(names_max)), ..self }
    }

    /// How many names are wanted of a list that tells no more than `names_max` at once.
    pub fn names(&self, names_max: usize) -> usize {
        self.limit.map_or(names_max, |limit| limit.min(names_max))
    }

    /// Whether the page does not begin behind this name.
    pub fn reaches(&self, name: &str) -> bool {
        self.after.as_deref().is_none_or(|after| name > after)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_is_a_whole_number_and_within_the_lists_bound() {
        let names = |limit: &str| {
            Page::of(&[("limit".into(), limit.into())].into()).ok().map(|page| page.names(10))
        };
        assert_eq!(["1", "10", "11"].map(names), [Some(1), Some(10), Some(10)]);
        assert_eq!(["", "max", "0", "-1"].map(names), [Some(10); 4]);
        assert_eq!(["MAX", "1e3", "1.5", "99999999999999999999"].map(names), [None; 4]);
    }
}
