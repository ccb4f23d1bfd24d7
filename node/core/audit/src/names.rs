//! Deprecated: each route decides which of its field names are readable.

/// Whether the name is readable in the body of every route. No name is.
#[deprecated = "use the route's `BodyFields` and `Effects`"]
pub fn is_api_field(_name: &str) -> bool {
    false
}
