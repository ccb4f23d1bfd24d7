//! The system API's entries in the mount list.

use conclave_audit::MountPart;

use super::record::MountRecord;

/// A part of the system API that is listed as a mount.
pub struct BuiltIn {
    /// The mount path with a trailing slash.
    pub path: &'static str,
    /// The mount type.
    pub kind: &'static str,
    /// The mount accessor, which is the same in every cluster.
    pub accessor: &'static str,
    /// The mount class: `secret` or `auth`.
    pub(crate) class: &'static str,
    pub(crate) description: &'static str,
}

impl BuiltIn {
    /// The `sys/` mount.
    pub const SYSTEM: Self = Self {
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
    /// The `auth/token/` mount.
    pub const TOKEN: Self = Self {
        path: "auth/token/",
        kind: "token",
        accessor: "auth_token_00000001",
        class: "auth",
        description: "token based credentials",
    };

    /// A mount record with default settings.
    pub fn record(&self) -> MountRecord {
        MountRecord {
            path: self.path.into(),
            kind: self.kind.into(),
            id: vec![0; 16],
            accessor: self.accessor.into(),
            description: self.description.into(),
            ..MountRecord::default()
        }
    }

    /// The built-in mount that contains a system path.
    pub fn at(path: &str) -> &'static Self {
        let mut others = [&Self::TOKEN, &Self::IDENTITY].into_iter();
        others.find(|other| path.starts_with(other.path)).unwrap_or(&Self::SYSTEM)
    }
}

impl From<&BuiltIn> for MountPart<'_> {
    fn from(&BuiltIn { path, kind, accessor, class, .. }: &BuiltIn) -> Self {
        Self { point: path, kind, accessor, class, ..Self::default() }
    }
}
