//! Follows a leak through the history: from a credential to those that it created, and so on.
//!
//! One namespace is in memory at a time. Only the digests of the compromised tokens carry over.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use conclave_budget::Charge;
use conclave_kernel::call::Call;
use conclave_kernel::namespaces::NamespaceRecord;
use conclave_kernel::{Error, Kernel};

use super::credentials::{self, Found, Status};
use super::scope::Scope;
use super::subject::Subject;
use crate::coverage::Window;
use crate::journal::{Segments, yield_now};
use crate::record::{
    Access, Action, Activity, Actor, Credential, ENTRY_BYTES, Entry, Kind, Object, Span, weight,
};
use crate::snapshot::{Reader, charged_entry};

/// A search of the request's namespace and its descendants.
pub(super) struct Trace<'a, 'b> {
    /// The combined window of the namespaces that were searched so far.
    pub(super) window: Option<Window>,
    /// Whether a descendant is sealed, locked or closed to the caller.
    pub(super) has_skipped: bool,
    pub(super) subject: &'b mut Subject,
    pub(super) reader: &'b Reader<'a>,
    pub(super) memory: Charge,
    kernel: &'a Kernel,
    call: &'a Call<'a>,
    namespaces: std::vec::IntoIter<Arc<NamespaceRecord>>,
    /// The digests of the compromised tokens so far.
    tokens: BTreeSet<Vec<u8>>,
}

/// The effects of a leak in one namespace.
pub(super) struct Part<'a> {
    pub(super) scope: Scope<'a>,
    /// The compromised credentials, in the order of their revocation.
    pub(super) credentials: Vec<Found>,
    pub(super) history: Segments,
    pub(super) memory: Charge,
}

impl<'a, 'b> Trace<'a, 'b> {
    /// Starts a search at the request's namespace. Parents are searched before their children,
    /// because a token acts only in its own namespace and below.
    pub(super) fn new(
        kernel: &'a Kernel,
        call: &'a Call<'a>,
        reader: &'b Reader<'a>,
        subject: &'b mut Subject,
        report: &Charge,
    ) -> Result<Self, Error> {
        let (home, table) =
            (&call.location.namespace, kernel.namespaces.at(&mut kernel.transaction())?);
        let mut namespaces = vec![home.clone()];
        namespaces.extend(table.below(&home.path).cloned());
        Ok(Self {
            window: None,
            has_skipped: false,
            subject,
            reader,
            memory: report.part(0)?,
            kernel,
            call,
            namespaces: namespaces.into_iter(),
            tokens: BTreeSet::new(),
        })
    }

    /// Searches the next namespace that is open to the caller.
    pub(super) async fn next(&mut self) -> Result<Option<Part<'a>>, Error> {
        while let Some(namespace) = self.namespaces.next() {
            yield_now().await;
            match &mut self.window {
                Some(window) if !self.call.is_allowed_in(self.kernel, &namespace.path) => {
                    (self.has_skipped, window.complete) = (true, false);
                }
                _ => return self.search(&namespace).await.map(Some),
            }
        }
        Ok(None)
    }

    async fn search(&mut self, namespace: &NamespaceRecord) -> Result<Part<'a>, Error> {
        let prefix = namespace.below(&self.call.location.namespace.path).unwrap_or_default();
        let (kernel, wall, is_home) = (self.kernel, self.reader.wall, prefix.is_empty());
        let namespace = namespace.id()?;
        let mut snapshot = self.reader.load(namespace, &self.memory).await?;
        let (history, mounts) = (&snapshot.segments, snapshot.mounts.clone());
        let scope = Scope { kernel, namespace, prefix: prefix.to_owned(), mounts, wall };
        if is_home {
            self.subject.find_in(&scope, history).await?;
        }
        let mut credentials = self.credentials(history, is_home, &mut snapshot.memory).await?;
        self.memory.set(self.tokens.len() * ENTRY_BYTES)?;
        for found in &mut credentials {
            found.status = credentials::status(&scope, &found.record, &self.tokens).await?;
            yield_now().await;
        }
        let evicted = snapshot.head.evicted;
        let evicted_ms = evicted.uses_ms.max(evicted.changes_ms).max(evicted.credentials_ms);
        let window = snapshot.window(self.subject.needed_ms(), evicted_ms);
        match &mut self.window {
            Some(earlier) => earlier.include(window),
            None => self.window = Some(window),
        }
        Ok(Part { scope, credentials, history: snapshot.segments, memory: snapshot.memory })
    }

    /// Finds a namespace's compromised credentials, including those created indirectly, in the
    /// order of their revocation. It remembers the tokens for the search of child namespaces.
    async fn credentials(
        &mut self,
        history: &Segments,
        is_home: bool,
        memory: &mut Charge,
    ) -> Result<Vec<Found>, Error> {
        let Subject { since_ms, entity_ids, credentials: own, .. } = &*self.subject;
        let now_ms = self.reader.wall.cluster_ms;
        // The other credentials, by the digest of the token or the secret ID that created them.
        let mut children = BTreeMap::<Vec<u8>, Vec<Credential>>::new();
        let mut rest = Vec::new();
        let visit = history.visit(|segment| {
            for record in segment.credentials {
                let is_recent = record.created_ms >= *since_ms;
                let is_entitys = is_home && entity_ids.contains(&record.entity_id);
                // Revoking a service token ends its older leases, but a batch token owns none.
                let is_batch_lease = record.kind() == Kind::Lease
                    && record.creator.as_ref().is_some_and(|it| it.accessor.is_empty());
                let source = match (&record.creator, &record.secret_id) {
                    _ if is_entitys && (is_recent || record.expires_ms > now_ms) => None,
                    _ if !is_recent && !is_batch_lease => continue,
                    (Some(creator), _) if self.is_compromised(creator) => None,
                    (_, Some(secret_id)) => Some(secret_id.id.clone().into_bytes()),
                    (Some(creator), _) => Some(creator.digest.clone()),
                    (None, None) => continue,
                };
                memory.add(weight(&record) + 2 * ENTRY_BYTES)?;
                match source {
                    Some(source) => {
                        children.entry(source).or_insert_with(|| Vec::with_capacity(1)).push(record)
                    }
                    None => rest.push(record),
                }
            }
            Ok(())
        });
        visit.await?;
        let own = if is_home { own.as_slice() } else { &[] };
        memory.add(own.iter().map(weight).sum())?;
        let leaked = BTreeSet::from_iter(own.iter().map(|record| &record.id));
        rest.extend(own.iter().rev().cloned());
        let mut all = BTreeMap::new();
        while let Some(record) = rest.pop() {
            let source = match record.kind() {
                Kind::Token | Kind::BatchToken => {
                    self.tokens.insert(record.digest.clone());
                    record.digest.as_slice()
                }
                _ => record.id.as_bytes(),
            };
            rest.extend(children.remove(source).unwrap_or_default());
            let (key, is_leaked) = ((record.kind, record.id.clone()), leaked.contains(&record.id));
            let found = Found { record, is_leaked, status: Status::Active, error: String::new() };
            all.entry(key).or_insert(found);
        }
        let mut all = Vec::from_iter(all.into_values());
        all.sort_by_key(|found| (!found.is_leaked, found.record.kind, found.record.created_ms));
        Ok(all)
    }

    /// Collects the accesses of the compromised tokens and entities since the leak began.
    pub(super) async fn accesses(
        &self,
        history: &Segments,
        memory: &mut Charge,
    ) -> Result<BTreeMap<Access, Span>, Error> {
        let mut accesses = BTreeMap::<Access, Span>::new();
        let visit = history.visit(|segment| {
            let own = segment.activities.into_iter().filter(|it| self.is_compromised(&it.actor));
            for Entry { access, span } in own.flat_map(|activity| activity.entries) {
                charged_entry(&mut accesses, access, memory)?.merge(span);
            }
            Ok(())
        });
        visit.await?;
        accesses.retain(|_, span| span.last_ms >= self.subject.since_ms);
        Ok(accesses)
    }

    /// Finds the roles and users that the leak changed, with each entity that has logged in since.
    /// These logins may be the intruder's or the owner's, so they are reported and not followed.
    pub(super) async fn logins(
        &self,
        history: &Segments,
        accesses: &BTreeMap<Access, Span>,
        memory: &mut Charge,
    ) -> Result<BTreeSet<(Object, String)>, Error> {
        // A setting such as `users/ada/password` belongs to its user.
        let role = |object: &Object| {
            let segments = if object.path.starts_with("map/") { 3 } else { 2 };
            let path = Vec::from_iter(object.path.split('/').take(segments)).join("/");
            (object.mount.clone(), path.to_lowercase())
        };
        let (mut changed, mut logins) = (BTreeMap::new(), BTreeSet::new());
        for (access, span) in accesses {
            if access.action() == Action::Write && access.object.mount_path.starts_with("auth/") {
                memory.add(ENTRY_BYTES + access.object.path.len())?;
                let first_ms = changed.entry(role(&access.object)).or_insert(span.first_ms);
                *first_ms = span.first_ms.min(*first_ms);
            }
        }
        if changed.is_empty() {
            return Ok(logins);
        }
        let visit = history.visit(|segment| {
            for Activity { actor, entries } in segment.activities {
                // A login is recorded with an entity and without an accessor.
                if actor.entity_id.is_empty()
                    || !actor.accessor.is_empty()
                    || self.is_compromised(&actor)
                {
                    continue;
                }
                for Entry { access, span } in entries {
                    let key = role(&access.object);
                    if access.action() == Action::Use
                        && changed.get(&key).is_some_and(|ms| span.last_ms >= *ms)
                    {
                        memory.add(weight(&access.object))?;
                        logins.insert((
                            Object { path: key.1, ..access.object },
                            actor.entity_id.clone(),
                        ));
                    }
                }
            }
            Ok(())
        });
        visit.await?;
        Ok(logins)
    }

    fn is_compromised(&self, actor: &Actor) -> bool {
        let Subject { home, entity_ids, .. } = &*self.subject;
        self.tokens.contains(&actor.digest)
            || (actor.namespace == *home && entity_ids.contains(&actor.entity_id))
    }
}
