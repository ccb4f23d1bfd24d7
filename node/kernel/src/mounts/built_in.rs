//! What looks like a mount and is the core itself.

use crate::mounts::MountRecord;

/// One of the three.
pub(crate) struct BuiltIn {
    /// With a slash at its end.
    pub(crate) path: &'static str,
    pub(crate) kind: &'static str,
    pub(crate) accessor: &'static str,
    /// `secret` or `auth`.
    pub(crate) class: &'static str,
    pub(crate) description: &'static str,
}

impl BuiltIn {
    pub(crate) const SYSTEM: Self = Self {
        path: "sys/",
        kind: "system",
        accessor: "system_00000001",
        class: "secret",
        description: "control, policy and debugging",
    };
    pub(crate) const IDENTITY: Self = Self {
        path: "identity/",
        kind: "identity",
        accessor: "identity_00000001",
        class: "secret",
        description: "identity store",
    };
    pub(crate) const TOKEN: Self = Self {
        path: "auth/token/",
        kind: "token",
        accessor: "auth_token_00000001",
        class: "auth",
        description: "token based credentials",
    };

    /// As a mount that nobody has tuned.
    pub(crate) fn record(&self) -> MountRecord {
        MountRecord {
            path: self.path.into(),
            kind: self.kind.into(),
            id: vec![0; 16],
            accessor: self.accessor.into(),
            description: self.description.into(),
            ..MountRecord::default()
        }
    }

    /// The one that serves a route of the core.
    pub(crate) fn at(path: &str) -> &'static Self {
        let mut others = [&Self::TOKEN, &Self::IDENTITY].into_iter();
        others.find(|other| path.starts_with(other.path)).unwrap_or(&Self::SYSTEM)
    }
}
