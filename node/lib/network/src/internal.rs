//! Items for the other crates of this workspace. They are outside the compatibility promise.

use crate::{AddressRule, ValidationRule};

/// The entries of an allow-list in their canonical form, which [`AddressRule::parse`] accepts.
pub fn allowed(rule: &AddressRule) -> Vec<String> {
    let name =
        |name: &String| if name.starts_with('.') { format!("*{name}") } else { name.clone() };
    let networks = rule.networks.iter().map(|network| network.trunc().to_string());
    networks.chain(rule.names.iter().map(name)).collect()
}

/// The restrictions on ACME validation.
pub fn validation(rule: &AddressRule) -> ValidationRule {
    rule.validation
}
