//! One sorted page of a report whose rows are found in any order.

use std::collections::BTreeMap;

use conclave_budget::Charge;
use conclave_kernel::{Error, Response};
use conclave_mount::fields::{Integer, StringList};
use serde::Serialize;

/// Keeps the first rows after a cursor, and counts all rows by kind.
pub(crate) struct Page {
    rows: conclave_budget::Page,
    /// Has an entry for each requested kind.
    pub(crate) counts: BTreeMap<&'static str, u64>,
    pub(crate) warnings: Vec<String>,
    /// False if rows may be missing.
    pub(crate) is_complete: bool,
}

impl Page {
    pub(crate) fn new(
        kinds: &[&'static str],
        after: Option<String>,
        limit: Option<Integer>,
    ) -> Result<Self, Error> {
        let limit = match limit {
            None | Some(Integer(0)) => ROWS_DEFAULT,
            Some(Integer(limit @ ..=ROWS_MAX)) => limit as usize,
            Some(_) => return Err(Error::invalid(format!("'limit' must be at most {ROWS_MAX}"))),
        };
        let (after, counts) =
            (after.unwrap_or_default(), kinds.iter().map(|kind| (*kind, 0)).collect());
        let rows = conclave_budget::Page::new(after, limit, Charge::for_report());
        Ok(Self { rows, counts, warnings: Vec::new(), is_complete: true })
    }

    /// Marks the report as incomplete, and adds `warning` unless the page already has it.
    pub(crate) fn warn_of_gap(&mut self, warning: String) {
        self.is_complete = false;
        if !self.warnings.contains(&warning) {
            self.warnings.push(warning);
        }
    }

    /// Returns the memory charge of the report that fills this page.
    pub(crate) fn memory(&self) -> &Charge {
        self.rows.memory()
    }

    pub(crate) fn wants(&self, kind: &str) -> bool {
        self.counts.contains_key(kind)
    }

    /// Counts a row, and builds it if it may be on this page. `key` must be unique in its kind. It
    /// ignores a row whose `kind` was not requested.
    pub(crate) fn add<T: Serialize>(
        &mut self,
        kind: &str,
        key: &[&str],
        row: impl FnOnce() -> T,
    ) -> Result<(), Error> {
        self.try_add(kind, key, || Ok(row()))
    }

    /// Counts and adds a row like [`Self::add`], but with a `row` function that can fail.
    pub(crate) fn try_add<T: Serialize>(
        &mut self,
        kind: &str,
        key: &[&str],
        row: impl FnOnce() -> Result<T, Error>,
    ) -> Result<(), Error> {
        let Some(count) = self.counts.get_mut(kind) else { return Ok(()) };
        *count += 1;
        self.rows.add([kind, &key.join("\t")].join("\t"), row)
    }

    /// Builds the response, with the rows in `field` beside the fields of `summary`.
    pub(crate) fn into_response(
        self,
        field: &str,
        summary: impl Serialize,
    ) -> Result<Response, Error> {
        #[derive(Serialize)]
        struct View<'a, T> {
            #[serde(flatten)]
            summary: T,
            counts: &'a BTreeMap<&'static str, u64>,
            #[serde(flatten)]
            rows: BTreeMap<&'a str, &'a conclave_budget::Page>,
            next: &'a str,
        }
        let next = self.rows.next().unwrap_or_default();
        let rows = BTreeMap::from([(field, &self.rows)]);
        let response = Response::json(&View { summary, counts: &self.counts, rows, next })?;
        Ok(Response { warnings: self.warnings, ..response })
    }
}

/// Validates a list in the request's `field` against `all`, and returns the selected values. An
/// empty list selects all.
pub(crate) fn select(
    field: &str,
    given: Option<StringList>,
    all: &[&'static str],
) -> Result<Vec<&'static str>, Error> {
    let StringList(given) = given.unwrap_or_default();
    if given.iter().any(|name| !all.contains(&name.as_str())) {
        return Err(Error::invalid(format!("'{field}' may contain only {}", all.join(", "))));
    }
    Ok(all
        .iter()
        .copied()
        .filter(|one| given.is_empty() || given.iter().any(|name| name == one))
        .collect())
}

const ROWS_DEFAULT: usize = 1000;
const ROWS_MAX: u64 = 10_000;
