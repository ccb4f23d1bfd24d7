//! Imports tokens from the roots of their trees down, whatever order they are stored in.
//!
//! A token is imported only if its parent is. The tree is first read into memory as hashes.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use conclave_kernel::tokens;

use super::token::{self, Parent, Stored};
use crate::grants::{Mounts, Outcome, Outcomes};
use crate::leases;
use crate::{Error, Namespace, Result, View};

/// The records of one namespace's tokens.
struct Store<'a> {
    namespace: &'a Namespace,
    tokens: View,
    leases: View,
}

struct Node<'a> {
    store: &'a Store<'a>,
    salted_id: &'a str,
    /// The key of its lease.
    lease: Option<&'a str>,
    /// `None` if the record is unreadable.
    hash: Option<[u8; 32]>,
    parent: Option<[u8; 32]>,
}

/// Imports the tokens of all namespaces, with their cubbyholes.
pub(super) fn import(namespaces: &[Rc<Namespace>], mounts: &Mounts<'_>) -> Result<Outcomes> {
    let stores = Vec::from_iter(namespaces.iter().map(|namespace| Store::new(namespace)));
    let nodes = Vec::from_iter(stores.iter().flat_map(Store::nodes));
    let known = BTreeSet::from_iter(nodes.iter().filter_map(|node| node.hash));
    let is_complete = nodes.iter().all(|node| node.hash.is_some());
    let mut outcomes = Outcomes::new();
    for node in parents_first(&nodes, &known) {
        let parent = match node.parent {
            None => Parent::None,
            // In Vault, a token outlives its parent's record, and a tidy makes it an orphan.
            Some(hash) if is_complete && !known.contains(&hash) => Parent::None,
            Some(hash) => Parent::Token(hash, outcomes.get(&hash).copied().unwrap_or_default()),
        };
        let outcome = node.import(parent, mounts)?;
        outcomes.extend(node.hash.map(|hash| (hash, outcome)));
    }
    Ok(outcomes)
}

/// All nodes, each after its parent. Those whose ancestors form a cycle are last.
fn parents_first<'a>(nodes: &'a [Node<'a>], known: &BTreeSet<[u8; 32]>) -> Vec<&'a Node<'a>> {
    let (mut ordered, mut waiting) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
    for node in nodes {
        match node.parent.filter(|parent| known.contains(parent)) {
            Some(parent) => waiting.entry(parent).or_default().push(node),
            None => ordered.push(node),
        }
    }
    let mut next = 0;
    while let Some(node) = ordered.get(next) {
        let children = node.hash.and_then(|hash| waiting.remove(&hash));
        ordered.extend(children.unwrap_or_default());
        next += 1;
    }
    ordered.extend(waiting.into_values().flatten());
    ordered
}

impl<'a> Store<'a> {
    fn new(namespace: &'a Namespace) -> Self {
        let tokens = namespace.source.mounted("sys/token/id/", "auth/token/");
        Self { namespace, tokens, leases: leases::records(namespace) }
    }

    fn nodes(&'a self) -> impl Iterator<Item = Node<'a>> {
        let by_name = BTreeMap::from_iter(self.leases.keys("").map(|key| (leases::name(key), key)));
        self.tokens.keys("").map(move |salted_id| {
            // The import of an unreadable record reports it.
            let [hash, parent] = self.read_ids(salted_id).unwrap_or_default();
            Node { store: self, salted_id, lease: by_name.get(salted_id).copied(), hash, parent }
        })
    }

    /// The hashes of a token's ID and its parent's.
    fn read_ids(&self, salted_id: &str) -> Option<[Option<[u8; 32]>; 2]> {
        let token = self.tokens.peek(salted_id).ok()??;
        let hash = |text: &str| tokens::hash(&self.namespace.kernel().barrier, text);
        let (id, parent) = (token.text("id").ok()?, token.text("parent").ok()?);
        Some([hash(&id), if parent.is_empty() { None } else { Some(hash(&parent)?) }])
    }
}

impl Node<'_> {
    fn import(&self, parent: Parent, mounts: &Mounts<'_>) -> Result<Outcome> {
        let Store { namespace, tokens, leases } = self.store;
        let mut outcome = Outcome::LeftOut;
        tokens.one(self.salted_id, |token| {
            let hash = self.hash.ok_or_else(|| {
                Error::failed("the ID of the token or its parent is missing or too long")
            })?;
            let lease = self.lease.map(|key| leases.get(key)).transpose()?.flatten();
            let (salted_id, lease) = (self.salted_id, lease.as_ref());
            let stored = Stored { namespace, source: tokens, salted_id, hash, token, lease };
            let result = token::import(&stored, parent, mounts);
            outcome = match &result {
                Ok(outcome) => *outcome,
                Err(Error::Discarded(_)) => Outcome::Ended,
                Err(_) => Outcome::LeftOut,
            };
            result.map(drop)
        })?;
        Ok(outcome)
    }
}
