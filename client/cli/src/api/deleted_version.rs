//! Explains the 404 that KV version 2 returns for a deleted or destroyed version.

use serde_json::Value;

/// A KV version that was deleted or destroyed.
pub(crate) struct DeletedVersion {
    version: u64,
    /// The deletion time; `None` if the version was destroyed.
    at: Option<String>,
}

impl DeletedVersion {
    /// Parses the body of a 404. Do not pass a live version, whose `deletion_time` may be in the
    /// future.
    pub(crate) fn of(body: &Value) -> Option<Self> {
        let found = body.get("metadata")?;
        let version = found.get("version")?.as_u64()?;
        if found.get("destroyed").and_then(Value::as_bool) == Some(true) {
            return Some(Self { version, at: None });
        }
        let at = found.get("deletion_time")?.as_str().filter(|time| !time.is_empty())?;
        Some(Self { version, at: Some(at.to_owned()) })
    }

    pub(crate) fn describe(&self, undelete: &str) -> String {
        let version = self.version;
        match &self.at {
            Some(at) => format!(
                "version {version} was deleted at {at}; restore it with 'kv undelete', or write \
                 {{\"versions\": [{version}]}} to {undelete}"
            ),
            None => format!("version {version} was destroyed; select another with -version"),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_404_body_distinguishes_deleted_from_destroyed() {
        let message = |deletion_time: &str, destroyed: bool| {
            let metadata =
                json!({"deletion_time": deletion_time, "destroyed": destroyed, "version": 3});
            let body = json!({"data": null, "metadata": metadata});
            DeletedVersion::of(&body).map(|version| version.describe("undelete/a"))
        };
        let deleted = message("2026-11-25T01:00:00Z", false).expect("it was deleted");
        assert!(deleted.starts_with("version 3 was deleted at 2026-11-25T01:00:00Z"), "{deleted}");
        assert!(message("", true).expect("it is gone").contains("version 3 was destroyed"));
        assert_eq!(message("", false), None);
        assert!(DeletedVersion::of(&Value::Null).is_none());
    }
}
