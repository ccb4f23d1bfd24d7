//! Warnings about fields that are accepted, for compatibility with Vault, but have no effect.

use conclave_mount::{Notice, Response};

use crate::driver::Action;
use crate::plugin;

#[derive(Default)]
pub(crate) struct Warnings(pub(crate) Vec<String>);

impl Warnings {
    /// Adds a warning if `is_set`.
    pub(crate) fn no_effect(&mut self, is_set: bool, field: &str, reason: &str) {
        if is_set {
            self.0.push(format!("'{field}' has no effect: {reason}"));
        }
    }

    /// Adds a warning if there are `statements` and the plugin does not run them.
    pub(crate) fn unused_statements(
        &mut self,
        plugin: &str,
        action: Action,
        statements: &[String],
    ) {
        let field = match action {
            Action::Create => "creation_statements",
            Action::Renew => "renew_statements",
            Action::Revoke => "revocation_statements",
            Action::SetPassword => "rotation_statements",
            Action::SetOwnPassword => "root_rotation_statements",
        };
        let is_unused = !statements.is_empty() && !plugin::uses_statements(plugin, action);
        self.no_effect(is_unused, field, "the connection's plugin does not run them");
    }

    /// Uses the core's wording, which tells the audit log that the names may be mistyped secrets.
    pub(crate) fn unrecognized<'a>(&mut self, names: impl Iterator<Item = &'a str>) {
        let names = names.take(NAMES_MAX).collect::<Vec<_>>().join(" ");
        if !names.is_empty() {
            self.0.push(format!("{}: [{names}]", Notice::UnrecognizedParameters));
        }
    }

    pub(crate) fn into_response(self) -> Response {
        Response { warnings: self.0, ..Response::empty() }
    }
}

const NAMES_MAX: usize = 20;
