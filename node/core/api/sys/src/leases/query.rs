//! Declares the query parameters of the routes that count and list leases.

#![expect(dead_code, reason = "the handlers read the query themselves")]

use schemars::JsonSchema;

#[derive(JsonSchema)]
pub(super) struct Selection {
    /// `irrevocable` selects the leases that cannot be revoked.
    r#type: Option<String>,
    /// Include the namespaces below this one.
    include_child_namespaces: Option<bool>,
}

#[derive(JsonSchema)]
pub(super) struct Namespaces {
    /// Include the namespaces below this one.
    include_child_namespaces: Option<bool>,
}

#[derive(JsonSchema)]
pub(super) struct Paging {
    /// The most leases to return.
    limit: Option<u64>,
    /// The `next` of the previous response.
    after: Option<String>,
}
