//! Normalizes the paths and query parameters of the command line.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::{Failure, output};

/// Trims whitespace and calls [`normalize`]. An empty path is an error.
pub(crate) fn clean(path: &str) -> Result<String, Failure> {
    let path = normalize(path.trim());
    if path.is_empty() {
        return Err(Failure::local(
            "the path is empty; specify one such as secret/data/app".into(),
        ));
    }
    Ok(path)
}

/// Removes leading, trailing and repeated slashes.
pub(crate) fn normalize(path: &str) -> String {
    path.split('/').filter(|segment| !segment.is_empty()).collect::<Vec<_>>().join("/")
}

/// Converts `key=value` data to query parameters. Lists are joined with commas.
pub(crate) fn query(data: &serde_json::Map<String, Value>) -> BTreeMap<String, String> {
    let text = |value: &Value| match value {
        Value::Array(items) => items.iter().map(output::plain).collect::<Vec<_>>().join(","),
        other => output::plain(other),
    };
    data.iter().map(|(key, value)| (key.clone(), text(value))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn extra_slashes_are_removed() {
        assert_eq!(clean(" /secret//a/ ").ok().as_deref(), Some("secret/a"));
        assert!(clean("/").is_err());
    }

    #[test]
    fn data_becomes_a_query() {
        let data = json!({"version": "2", "list": ["a", "b"]});
        let query = query(data.as_object().expect("an object"));
        assert_eq!(query["version"], "2");
        assert_eq!(query["list"], "a,b");
    }
}
