//! `list_scan_response_keys_filter_path`: a key is listed only if the caller can read the rendered
//! path, or list it if the key is a directory.

/// A path template with the placeholders `{{ .path }}` (the listed path) and `{{ .key }}`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListFilter {
    parts: Vec<Part>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Part {
    Text(Box<str>),
    Path,
    Key,
}

/// An invalid filter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ListFilterError {
    #[error("unable to compile template: unbalanced '{{{{' and '}}}}'; write each as a pair")]
    Unbalanced,
    /// An unknown placeholder.
    #[error("unable to compile template: only {{{{ .path }}}} and {{{{ .key }}}} are supported")]
    Unknown,
    /// Every key would render to the same path.
    #[error("resulted in same path for two different keys; use {{{{ .key }}}} in it")]
    WithoutKey,
}

impl ListFilter {
    /// The literal parts; placeholders are empty.
    pub(crate) fn parts(&self) -> impl Iterator<Item = &str> {
        self.parts.iter().map(|part| match part {
            Part::Text(text) => &**text,
            Part::Path | Part::Key => "",
        })
    }

    /// Parses a filter.
    ///
    /// # Errors
    /// The syntax is invalid, or `{{ .key }}` is missing.
    pub(crate) fn new(text: &str) -> Result<Self, ListFilterError> {
        let mut parts = Vec::new();
        let mut rest = text;
        while let Some((before, after)) = rest.split_once("{{") {
            let (name, after) = after.split_once("}}").ok_or(ListFilterError::Unbalanced)?;
            if before.contains("}}") {
                return Err(ListFilterError::Unbalanced);
            }
            parts.push(Part::Text(before.into()));
            parts.push(match name.trim() {
                ".path" => Part::Path,
                ".key" => Part::Key,
                _ => return Err(ListFilterError::Unknown),
            });
            rest = after;
        }
        if rest.contains("}}") {
            return Err(ListFilterError::Unbalanced);
        }
        parts.push(Part::Text(rest.into()));
        if !parts.contains(&Part::Key) {
            return Err(ListFilterError::WithoutKey);
        }
        Ok(Self { parts })
    }

    /// Renders the path to check for `key` in a LIST of `path`.
    pub fn path_for(&self, path: &str, key: &str) -> String {
        let mut rendered = String::new();
        for part in &self.parts {
            rendered.push_str(match part {
                Part::Text(text) => text,
                Part::Path => path,
                Part::Key => key,
            });
        }
        rendered
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_and_key_are_substituted() {
        let filter = ListFilter::new("{{ .path }}x/{{.key}}").unwrap();
        assert_eq!(filter.path_for("kv/metadata/", "a"), "kv/metadata/x/a");
    }

    #[test]
    fn invalid_filters_are_rejected() {
        use ListFilterError::{Unbalanced, Unknown, WithoutKey};
        let cases = [
            ("kv/x", WithoutKey),
            ("{{ .path }}", WithoutKey),
            ("{{ .key }", Unbalanced),
            (".key }}", Unbalanced),
            ("{{ .key }} }}", Unbalanced),
            ("{{ .key | upper }}", Unknown),
        ];
        for (text, error) in cases {
            assert_eq!(ListFilter::new(text), Err(error), "{text}");
        }
    }
}
