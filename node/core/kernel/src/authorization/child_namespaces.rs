//! Computes a token's access to many child namespaces at once.
//!
//! Compiling its policies for each of thousands of namespaces would take seconds and flush the
//! cache. Instead, the request's ACL is reused, without the grants of policies that were stored
//! in format 1 before the namespace was created.

use std::collections::BTreeMap;
use std::sync::Arc;

use conclave_barrier::{NamespaceId, Transaction};
use conclave_policy::{Acl, Capabilities, MergedRule};

use crate::namespaces::NamespaceTable;
use crate::policy_store::PolicyRevision;
use crate::{Error, ErrorCode, Kernel};

/// The most rules that one listing examines, because any token can make it block a thread.
const RULES_NARROWED_MAX: usize = 50_000;

/// A token's ACL with the revisions of its policies.
pub struct ChildAccess {
    acl: Arc<Acl>,
    table: Arc<NamespaceTable>,
    /// The path of the token's namespace, to which its rules are relative.
    home: String,
    /// The revision of each policy that has a rule.
    written: BTreeMap<Arc<str>, PolicyRevision>,
}

impl ChildAccess {
    /// Loads the policy revisions of a token of the namespace `home`, whose current ACL is `acl`.
    pub fn new(
        kernel: &Kernel,
        home: NamespaceId,
        acl: Arc<Acl>,
        tx: &mut Transaction,
    ) -> Result<Self, Error> {
        let sources = acl.rules().iter().flat_map(|rule| &rule.sources);
        let mut written: BTreeMap<Arc<str>, PolicyRevision> =
            sources.map(|source| (source.policy.clone(), PolicyRevision::default())).collect();
        kernel.in_namespace(tx, home, |tx| {
            for (name, revision) in &mut written {
                *revision = PolicyRevision::of(tx, name)?;
            }
            Ok(())
        })?;
        let table = kernel.namespaces.at(tx)?;
        let home = table.path_of(home).unwrap_or_default().to_owned();
        Ok(Self { acl, table, home, written })
    }

    /// A rule's capabilities in the namespace that its path names. A rule with a wildcard before
    /// any namespace is reported as written.
    pub fn capabilities(&self, rule: &MergedRule) -> Capabilities {
        let full_path = [self.home.as_str(), rule.pattern.literal()].concat();
        let (named, _) = self.table.split(&full_path);
        match named.filter(|named| named.below(&self.home).is_some()) {
            Some(named) => rule.granted_by(|policy| self.counts(policy, named.made_after)),
            None => rule.grant.capabilities,
        }
    }

    /// The sorted paths, relative to `here`, of the namespaces in which the token has any access.
    /// Fails with `TooLarge` if that needs too many rules to be examined.
    pub fn namespaces(&self, here: &str) -> Result<Vec<&str>, Error> {
        // Group the namespaces by how many policies are too old to grant anything in them. Policies
        // drop out oldest first, so equal counts mean equal sets.
        let mut by_too_old: BTreeMap<usize, (u64, Vec<&str>)> = BTreeMap::new();
        for namespace in self.table.listed_below(here) {
            let made_after = namespace.made_after;
            let too_old = self.written.values().filter(|one| !one.reaches(made_after)).count();
            let (_, paths) = by_too_old.entry(too_old).or_insert((made_after, Vec::new()));
            paths.extend(namespace.below(here));
        }
        if by_too_old.len().saturating_sub(1) * self.acl.rules().len() > RULES_NARROWED_MAX {
            return Err(Error::new(
                ErrorCode::TooLarge,
                "the token's policies have too many rules and write times to list its namespaces; \
                 use fewer rules, write the policies again, or list sys/namespaces",
            ));
        }
        let mut shown = Vec::new();
        for (too_old, (made_after, paths)) in by_too_old {
            let counts = |policy: &str| self.counts(policy, made_after);
            let narrowed = (too_old > 0).then(|| self.acl.display_only(counts));
            let acl: &Acl = narrowed.as_ref().unwrap_or(&self.acl);
            shown.extend(paths.into_iter().filter(|path| acl.shows_mount(path)));
        }
        shown.sort_unstable();
        Ok(shown)
    }

    fn counts(&self, policy: &str, made_after: u64) -> bool {
        self.written.get(policy).is_some_and(|written| written.reaches(made_after))
    }
}
