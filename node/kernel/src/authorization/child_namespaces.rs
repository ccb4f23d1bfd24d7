//! What a token's policies give in the namespaces below, for those who show that of many at once.
//!
//! Which policies give anything in a namespace is said by [`Written::reaches`]. A request is decided by policies
//! that were compiled for its namespace; doing so for thousands, to tell their names, would take seconds and
//! push all else out of the cache. So what was compiled for the request is narrowed by the age of its sources.

use std::collections::BTreeMap;
use std::sync::Arc;

use conclave_barrier::{NamespaceId, Transaction};

use super::record::NamespaceTable;
use crate::policies::Written;
use crate::policy::{Acl, Capabilities, MergedRule};
use crate::{Core, Error, ErrorCode};

/// Any token may ask, and nothing else runs on its thread meanwhile.
const RULES_NARROWED_MAX: usize = 50_000;

/// A token's rights where it is used, and how old the policies are that they come from.
pub(crate) struct Reach {
    acl: Arc<Acl>,
    table: Arc<NamespaceTable>,
    /// The path of the token's own namespace, where those of its rules begin.
    home: String,
    /// Of each policy that has a rule.
    written: BTreeMap<Arc<str>, Written>,
}

impl Reach {
    /// Of a token of the namespace `home` that may do `acl` in the transaction's.
    pub(crate) fn new(
        core: &Core,
        home: NamespaceId,
        acl: Arc<Acl>,
        tx: &mut Transaction,
    ) -> Result<Self, Error> {
        let sources = acl.rules().iter().flat_map(|rule| &rule.sources);
        let mut written: BTreeMap<Arc<str>, Written> =
            sources.map(|source| (source.policy.clone(), Written::default())).collect();
        core.at_home(tx, home, |tx| {
            for (name, revision) in &mut written {
                *revision = Written::of(tx, name)?;
            }
            Ok(())
        })?;
        let table = core.namespaces.at(tx)?;
        let home = table.path_of(home).unwrap_or_default().to_owned();
        Ok(Self { acl, table, home, written })
    }

    /// What a rule gives in the namespace that its path names. One that has a wildcard before it names any is
    /// about older and newer ones alike, and is told as it stands.
    pub(crate) fn capabilities(&self, rule: &MergedRule) -> Capabilities {
        let whole = [self.home.as_str(), rule.pattern.literal()].concat();
        let (named, _) = self.table.split(&whole);
        match named.filter(|named| named.below(&self.home).is_some()) {
            Some(named) => rule.granted_by(|policy| self.counts(policy, named.made_after)),
            None => rule.grant.capabilities,
        }
    }

    /// The namespaces in which anything might be allowed, sorted, by their paths from `here`, where the token is
    /// used. Those in which the same policies count are asked about together.
    ///
    /// # Errors
    /// `TooLarge` where that would go through more than [`RULES_NARROWED_MAX`] rules beyond the first such group.
    pub(crate) fn namespaces(&self, here: &str) -> Result<Vec<&str>, Error> {
        // Policies drop out in the order of their age, so how many are too old says which.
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
