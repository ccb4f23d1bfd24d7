//! The API paths of namespaces.

use conclave_sdk::ErrorCode;

use crate::{Failure, path};

/// The API path of a namespace.
pub(super) fn route(name: &str) -> Result<String, Failure> {
    Ok(format!("{NAMESPACES}/{}", path::clean(name)?))
}

/// The API path that locks or unlocks a namespace, by default the current one.
pub(super) fn lock_route(verb: &str, name: Option<&str>) -> Result<String, Failure> {
    let route = format!("{NAMESPACES}/api-lock/{verb}");
    match name {
        Some(name) => Ok(format!("{route}/{}", path::clean(name)?)),
        None => Ok(route),
    }
}

/// Replaces a 404 with the message that scripts search for.
pub(super) fn not_found(failure: Failure) -> Failure {
    match failure.code() {
        Some(ErrorCode::NotFound) => Failure::Server("Namespace not found".to_owned()),
        _ => failure,
    }
}

pub(super) const NAMESPACES: &str = "sys/namespaces";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_defaults_to_the_current_namespace() {
        let route = |name| lock_route("lock", name).ok();
        assert_eq!(route(None).as_deref(), Some("sys/namespaces/api-lock/lock"));
        assert_eq!(route(Some("a/b/")).as_deref(), Some("sys/namespaces/api-lock/lock/a/b"));
        assert_eq!(route(Some("/")), None);
    }
}
