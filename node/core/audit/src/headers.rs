//! The request headers to log.

use std::collections::BTreeMap;

/// An allow-list: a header that is not in it is left out of every line.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HeaderRules(BTreeMap<String, bool>);

impl HeaderRules {
    /// Logs a header, hashed if `hmac` is set. Names are case-insensitive.
    pub fn allow(&mut self, name: &str, hmac: bool) {
        self.0.insert(name.to_ascii_lowercase(), hmac);
    }

    /// Stops logging a header.
    pub fn forbid(&mut self, name: &str) {
        self.0.remove(&name.to_ascii_lowercase());
    }

    /// Whether the header is hashed; `None` if it is not logged.
    #[must_use]
    pub fn hmac(&self, name: &str) -> Option<bool> {
        self.0.get(&name.to_ascii_lowercase()).copied()
    }

    /// The lower-case names, and whether each header is hashed.
    pub fn iter(&self) -> impl Iterator<Item = (&str, bool)> {
        self.0.iter().map(|(name, hmac)| (name.as_str(), *hmac))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_allowed_headers_are_logged_in_any_case() {
        let mut rules = HeaderRules::default();
        rules.allow("X-Team", false);
        rules.allow("cookie", true);
        assert_eq!(rules.hmac("x-TEAM"), Some(false));
        assert_eq!(rules.hmac("Cookie"), Some(true));
        assert_eq!(rules.hmac("x-vault-token"), None);
        rules.forbid("COOKIE");
        assert_eq!(rules.iter().collect::<Vec<_>>(), [("x-team", false)]);
    }
}
