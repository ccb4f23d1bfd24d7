//! What a request is for, which decides whether a node with a full disk serves it.

use crate::{Class, Operation};

/// What a request is for. All purposes but [`Self::Ordinary`] may use a full disk's reserve.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Purpose {
    /// Reads or stores data, or issues a credential.
    Ordinary,
    /// Obtains a token, or renews a token or lease.
    Login,
    /// Changes a setting that can restrict access, or that a removal depends on, such as a policy.
    /// Repeating it can grow the state.
    Control,
    /// Deletes or revokes something that exists.
    Removal,
}

impl Purpose {
    /// The purpose of a mount's route that declares none.
    pub fn of(class: Class, operation: Operation, is_public: bool) -> Self {
        match (class, operation) {
            (_, Operation::Delete) => Self::Removal,
            (Class::Auth, _) if is_public => Self::Login,
            (Class::Auth, Operation::Write | Operation::Patch) => Self::Control,
            _ => Self::Ordinary,
        }
    }
}
