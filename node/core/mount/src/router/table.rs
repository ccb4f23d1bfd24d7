//! Route lookup, shared by engines and the system API.

use crate::{Operation, Route, pattern};

/// An ordered list of routes, in which the first match wins.
pub trait RouteTable<Row> {
    /// The route that serves `operation` on `path`.
    fn find_route(&self, operation: Operation, path: &str) -> Option<&Row>;

    /// The first route that matches `path`, with any operation.
    fn find_path(&self, path: &str) -> Option<&Row>;

    /// The route that was declared with this operation and pattern.
    fn find_pattern(&self, operation: Operation, pattern: &str) -> Option<&Row>;
}

impl<Row: AsRef<Route>> RouteTable<Row> for [Row] {
    fn find_route(&self, operation: Operation, path: &str) -> Option<&Row> {
        let mut rows = self.iter().filter(|row| row.as_ref().operations.contains(&operation));
        rows.find(|row| pattern::matches(row.as_ref().pattern, path))
    }

    fn find_path(&self, path: &str) -> Option<&Row> {
        self.iter().find(|row| pattern::matches(row.as_ref().pattern, path))
    }

    fn find_pattern(&self, operation: Operation, pattern: &str) -> Option<&Row> {
        let mut rows = self.iter().filter(|row| row.as_ref().pattern == pattern);
        rows.find(|row| row.as_ref().operations.contains(&operation))
    }
}

impl AsRef<Self> for Route {
    fn as_ref(&self) -> &Self {
        self
    }
}
