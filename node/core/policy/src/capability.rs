//! The values of `capabilities = […]`.

use conclave_mount::Operation;

/// One capability.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Capability {
    /// Writing a new resource.
    Create,
    /// Deleting.
    Delete,
    /// No access, regardless of other rules for the same pattern.
    Deny,
    /// Listing keys.
    List,
    /// Updating part of a resource.
    Patch,
    /// Reading.
    Read,
    /// Restoring from a loaded snapshot.
    Recover,
    /// Listing keys recursively.
    Scan,
    /// Subscribing to events.
    Subscribe,
    /// Accessing root-protected paths.
    Sudo,
    /// Writing an existing resource.
    Update,
}

impl Capability {
    /// All capabilities, in the order of `sys/capabilities`.
    pub const ALL: [Self; 11] = [
        Self::Create,
        Self::Delete,
        Self::Deny,
        Self::List,
        Self::Patch,
        Self::Read,
        Self::Recover,
        Self::Scan,
        Self::Subscribe,
        Self::Sudo,
        Self::Update,
    ];

    /// The name used in policies.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Delete => "delete",
            Self::Deny => "deny",
            Self::List => "list",
            Self::Patch => "patch",
            Self::Read => "read",
            Self::Recover => "recover",
            Self::Scan => "scan",
            Self::Subscribe => "subscribe",
            Self::Sudo => "sudo",
            Self::Update => "update",
        }
    }

    /// The capability with this name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|capability| capability.name() == name)
    }

    /// The capability that `operation` needs. A write needs `update` if the resource exists.
    pub const fn of(operation: Operation, exists: bool) -> Self {
        match operation {
            Operation::Read => Self::Read,
            Operation::Write if exists => Self::Update,
            Operation::Write => Self::Create,
            Operation::List => Self::List,
            Operation::Delete => Self::Delete,
            Operation::Patch => Self::Patch,
            Operation::Scan => Self::Scan,
        }
    }

    /// Whether this is `list` or `scan`.
    pub const fn lists(self) -> bool {
        matches!(self, Self::List | Self::Scan)
    }

    /// Whether parameter constraints apply.
    pub(crate) const fn takes_parameters(self) -> bool {
        matches!(self, Self::Create | Self::Read | Self::Update | Self::Patch | Self::Recover)
    }

    const fn bit(self) -> u16 {
        1 << self as u16
    }
}

/// A set of capabilities.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Capabilities(u16);

impl Capabilities {
    /// Whether `capability` is in the set.
    pub const fn contains(self, capability: Capability) -> bool {
        self.0 & capability.bit() != 0
    }

    /// The set with `capability` in it.
    #[must_use]
    pub const fn with(self, capability: Capability) -> Self {
        Self(self.0 | capability.bit())
    }

    /// The union, or only `deny` if either set contains it.
    #[must_use]
    pub(crate) const fn union(self, other: Self) -> Self {
        Self(self.0 | other.0).settled()
    }

    /// Reduces a set that contains `deny` to `deny`.
    #[must_use]
    pub const fn settled(self) -> Self {
        if self.contains(Capability::Deny) { Self(Capability::Deny.bit()) } else { self }
    }

    /// Whether the set grants any access.
    pub const fn grants_any(self) -> bool {
        self.0 != 0 && !self.contains(Capability::Deny)
    }

    /// Whether the rule named no capability.
    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// The names, sorted.
    pub fn names(self) -> Vec<&'static str> {
        Capability::ALL.into_iter().filter(|c| self.contains(*c)).map(Capability::name).collect()
    }
}

impl FromIterator<Capability> for Capabilities {
    fn from_iter<I: IntoIterator<Item = Capability>>(capabilities: I) -> Self {
        capabilities.into_iter().fold(Self::default(), Self::with).settled()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_sorted_and_round_trip() {
        assert!(Capability::ALL.windows(2).all(|two| two[0].name() < two[1].name()));
        for capability in Capability::ALL {
            assert_eq!(Capability::from_name(capability.name()), Some(capability));
        }
        assert_eq!(Capability::from_name("root"), None);
    }

    #[test]
    fn a_write_needs_update_only_if_the_resource_exists() {
        assert_eq!(Capability::of(Operation::Write, false), Capability::Create);
        assert_eq!(Capability::of(Operation::Write, true), Capability::Update);
        assert_eq!(Capability::of(Operation::Scan, true), Capability::Scan);
    }

    #[test]
    fn deny_overrides_other_capabilities() {
        let read: Capabilities = [Capability::Read].into_iter().collect();
        let deny: Capabilities = [Capability::Sudo, Capability::Deny].into_iter().collect();
        assert_eq!(deny.names(), ["deny"]);
        assert_eq!(read.union(deny).names(), ["deny"]);
        assert!(read.grants_any() && !deny.grants_any() && !Capabilities::default().grants_any());
    }
}
