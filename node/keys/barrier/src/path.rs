//! The plaintext paths by which callers address rows and directories.

/// A namespace's permanent ID. It is never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct NamespaceId(pub [u8; 16]);

/// A mount's permanent ID. It is never reused, and rows are stored under it, so a remount moves no
/// row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct MountId(pub [u8; 16]);

impl NamespaceId {
    /// The root namespace, from which all others descend.
    pub const ROOT: Self = Self([0; 16]);
}

impl MountId {
    /// The reserved mount of the core rows, such as tokens, policies and the mount table. The state
    /// machine recognizes writes to them by this all-zero ID.
    pub const CORE: Self = Self([0; 16]);
}

/// Selects the namespace in which a [`Path`] is resolved.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Owner {
    /// The root namespace, whichever namespace the transaction is in.
    Cluster,
    /// The transaction's current namespace.
    Namespace,
}

/// The plaintext path of a row or directory. A transaction encrypts it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Path {
    /// The namespace that contains it.
    pub owner: Owner,
    /// The mount that contains it.
    pub mount: MountId,
    /// The names below the mount. Empty only for the mount's root directory.
    pub segments: Vec<String>,
    /// Whether the row is *flat*: its directory does not track additions and removals, so a commit
    /// cannot detect them. Such a directory can be scanned, but not listed with
    /// [`Transaction::list`](crate::Transaction::list).
    pub flat: bool,
}

impl Path {
    /// Whether this row is in `directory` or one of its subdirectories, assuming the same
    /// namespace. False for a flat row, which listings never include.
    pub(crate) fn is_below(&self, directory: &Self) -> bool {
        !self.flat
            && self.mount == directory.mount
            && self.segments.len() > directory.segments.len()
            && self.segments.starts_with(&directory.segments)
    }

    /// The path of the child `name`.
    pub(crate) fn child(&self, name: String) -> Self {
        let mut child = self.clone();
        child.segments.push(name);
        child
    }
}
