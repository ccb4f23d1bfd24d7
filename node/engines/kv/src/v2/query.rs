//! Declares the query parameters of the routes.

#![expect(dead_code, reason = "the handlers read the query themselves, which allocates nothing")]

use schemars::JsonSchema;

#[derive(JsonSchema)]
pub(super) struct Version {
    /// The version to read. The default is the current one.
    version: Option<u64>,
}

#[derive(JsonSchema)]
pub(super) struct Depth {
    /// How many levels of keys to return. The default is all.
    depth: Option<u64>,
}

#[derive(JsonSchema)]
pub(super) struct Filter {
    /// Omit the secrets whose current version is deleted or destroyed.
    exclude_deleted: Option<bool>,
}
