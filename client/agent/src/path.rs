//! API paths, as Vault's agent reads them in templates.

use std::collections::BTreeMap;

use percent_encoding::percent_decode_str;

/// A canonical path and its query parameters.
#[derive(Debug, PartialEq)]
pub(crate) struct Target {
    pub(crate) path: String,
    pub(crate) options: BTreeMap<String, String>,
}

impl Target {
    /// Reads a relative URL: the path is percent-decoded, and a fragment is dropped.
    pub(crate) fn from_url(text: &str) -> Self {
        let text = text.split_once('#').map_or(text, |(text, _)| text);
        let (path, query) = text.split_once('?').unwrap_or((text, ""));
        let options = url::form_urlencoded::parse(query.as_bytes()).into_owned().collect();
        Self { options, ..Self::from_path(&percent_decode_str(path).decode_utf8_lossy()) }
    }

    /// Resolves `.`, `..` and empty segments. No other character is special.
    pub(crate) fn from_path(text: &str) -> Self {
        let mut segments = Vec::new();
        for segment in text.split('/') {
            match segment {
                "" | "." => {}
                ".." => _ = segments.pop(),
                name => segments.push(name),
            }
        }
        Self { path: segments.join("/"), options: BTreeMap::new() }
    }
}
