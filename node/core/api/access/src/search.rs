//! Assesses the subjects of one namespace for `who-can`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use conclave_budget::Charge;
use conclave_kernel::Error;
use conclave_kernel::identity::{self, AliasRecord, ENTITY_ALIASES};
use conclave_policy::{Acl, Capability};

use crate::cache::Cache;
use crate::directory::Directory;
use crate::escalation::{Actor, Deletions, Escalations, Method};
use crate::evaluator::{Caller, Compiled, Evaluator, layers};
use crate::grant::Grant;
use crate::probe::Probe;
use crate::reader::{Reader, Records};
use crate::subject::{Kind, Subject};
use crate::who_can::Query;

/// A query in one namespace, which is the first of its `admin_paths`.
pub(crate) struct Search<'a> {
    pub(crate) query: &'a mut Query,
    pub(crate) paths: Vec<String>,
    pub(crate) evaluator: Evaluator,
    pub(crate) directory: &'a Directory,
    /// Recent results that depend only on the ACL, by its ID.
    pub(crate) known: Cache<u64, Option<Arc<Access>>>,
}

pub(crate) struct Access {
    pub(crate) grants: Vec<Grant>,
    pub(crate) escalations: BTreeMap<Method, Grant>,
}

/// The least restricted grants, by the index of their probe and by their path.
type Best = BTreeMap<(usize, String), Grant>;

impl Search<'_> {
    /// Finds the roles whose credentials lead to the queried access, through any number of other
    /// roles, and records them in the first of the query's `admin_paths`.
    pub(crate) async fn mark_roles(
        &mut self,
        reader: &mut Reader<'_>,
        mut roles: Vec<Arc<Subject>>,
    ) -> Result<(), Error> {
        let (granting, mut combines) = (self.evaluator.granting(), false);
        roles.extend(self.directory.stand_ins(reader, Vec::from_iter(granting.clone())).await?);
        self.query.admin_paths[0].add_roles(&roles);
        let groups = &self.directory.groups;
        let templated =
            BTreeSet::from_iter(self.evaluator.templated_groups().filter_map(|it| groups.find(it)));
        let fills_template = |role: &Subject| {
            role.kind == Kind::Group
                && groups.reachable(&role.groups, |_| true).iter().any(|it| templated.contains(it))
        };
        loop {
            let mut reached = Vec::new();
            for role in std::mem::take(&mut roles) {
                let leads = role.assigns_entities()
                    || fills_template(&role)
                    || (!role.policies.is_disjoint(&granting)
                        && self.leads_to_access(reader, Subject::clone(&role)).await?);
                if leads { &mut reached } else { &mut roles }.push(role);
            }
            if reached.is_empty() {
                let mounts = self.mounts_with_access(reader, &roles).await?;
                (reached, roles) = roles
                    .into_iter()
                    .partition(|role| role.any_alias_of().is_some_and(|it| mounts.contains(it)));
            }
            if !reached.is_empty() {
                self.query.admin_paths[0].mark_roles(reached);
            } else if std::mem::replace(&mut combines, true)
                || !self.add_intermediaries(reader, &roles).await?
            {
                return Ok(());
            }
        }
    }

    /// Registers the members of `roles` that have no access themselves, but could be a step in
    /// another subject's escalation. Returns whether there are any.
    async fn add_intermediaries(
        &mut self,
        reader: &mut Reader<'_>,
        roles: &[Arc<Subject>],
    ) -> Result<bool, Error> {
        let (admin, mut kept) = (&mut self.query.admin_paths[0], BTreeSet::new());
        for role in roles {
            let (mut role, memory) = (Subject::clone(role), &mut reader.memory.part(0)?);
            for caller in self.evaluator.callers(&role, &self.paths, memory)? {
                reader.step().await?;
                if self.evaluator.is_focused(&caller) || !admin.admits_to(&role) {
                    continue;
                }
                let groups = &self.directory.groups;
                let Compiled { acl, id } =
                    self.evaluator.acl(reader, groups, &mut role, &caller, &admin.namespace)?;
                if admin.add_intermediary(reader, &role, caller, acl.clone()).await?
                    && kept.insert(id)
                {
                    reader.charge(acl.weight())?;
                }
            }
        }
        Ok(!kept.is_empty())
    }

    /// Returns the accessors of the auth mounts at which one of `roles` could log in as an entity
    /// that has access.
    async fn mounts_with_access(
        &mut self,
        reader: &mut Reader<'_>,
        roles: &[Arc<Subject>],
    ) -> Result<BTreeSet<String>, Error> {
        let (mut open, mut found) = (BTreeSet::new(), BTreeSet::new());
        for role in roles {
            reader.step().await?;
            open.extend(role.any_alias_of().filter(|_| self.query.admin_paths[0].admits_to(role)));
        }
        let mut aliases = Records::of(ENTITY_ALIASES.directory());
        while !open.is_empty()
            && let Some(alias) = aliases.next::<AliasRecord>(reader).await?
        {
            if open.contains(&*alias.accessor)
                && let Some(entity) = identity::entity(&mut reader.tx, &alias.owner_id)?
                && let Some(entity) = self.directory.entity(entity)
                && self.leads_to_access(reader, entity).await?
            {
                open.remove(&*alias.accessor);
                found.insert(alias.accessor);
            }
        }
        Ok(found)
    }

    async fn leads_to_access(
        &mut self,
        reader: &mut Reader<'_>,
        mut subject: Subject,
    ) -> Result<bool, Error> {
        let memory = &mut reader.memory.part(0)?;
        Ok(self.assess(reader, &mut subject, memory).await?.is_some())
    }

    /// Evaluates a subject's access and, if that is partial or conditional, the ways in which it
    /// could get more. Returns `None` if it has neither. A result that is not cached is charged to
    /// `memory`.
    pub(crate) async fn assess(
        &mut self,
        reader: &mut Reader<'_>,
        subject: &mut Subject,
        memory: &mut Charge,
    ) -> Result<Option<Arc<Access>>, Error> {
        reader.step().await?;
        let callers = self.evaluator.callers(subject, &self.paths, memory)?;
        if callers.len() != 1 || !self.evaluator.is_focused(&callers[0]) {
            return self.evaluate(reader, subject, callers, memory).await;
        }
        let (groups, namespace) = (&self.directory.groups, &self.query.namespace);
        let id = self.evaluator.acl(reader, groups, subject, &callers[0], namespace)?.id;
        if let Some(known) = self.known.get(&id)? {
            return Ok(known);
        }
        let mut memory = memory.part(0)?;
        let access = self.evaluate(reader, subject, callers, &mut memory).await?;
        self.known.insert(id, access, memory.into_bytes())
    }

    async fn evaluate(
        &mut self,
        reader: &mut Reader<'_>,
        subject: &mut Subject,
        mut callers: Vec<Caller>,
        memory: &mut Charge,
    ) -> Result<Option<Arc<Access>>, Error> {
        let (mut best, mut kept) = (Best::new(), memory.part(0)?);
        for caller in &callers {
            self.add_grants(reader, subject, caller, &mut best, &mut kept).await?;
        }
        let free = best.iter().filter(|(_, grant)| grant.is_unconditional());
        let free = BTreeSet::from_iter(free.map(|((probe, _), _)| *probe));
        let has_all = free.len() == self.query.probes.len() && subject.bound_cidrs.is_empty();
        callers.retain(|caller| !has_all && !self.evaluator.is_focused(caller));

        let (groups, mut found) = (&self.directory.groups, Escalations::new(reader)?);
        for caller in &callers {
            for admin in &self.query.admin_paths {
                let acl =
                    &self.evaluator.acl(reader, groups, subject, caller, &admin.namespace)?.acl;
                let actor = Actor { caller, acl, base: self.evaluator.base(&admin.namespace) };
                admin.find(reader, subject, actor, &mut found).await?;
            }
            self.add_deletions(reader, subject, caller, &best, &mut found).await?;
        }
        drop(kept);
        let (mut grants, escalations) = (Vec::new(), found.grants);
        for grant in best.into_values() {
            reader.step().await?;
            grant.add_to(&mut grants, memory)?;
        }
        memory.add(found.memory.into_bytes())?;
        Ok((!grants.is_empty() || !escalations.is_empty())
            .then(|| Arc::new(Access { grants, escalations })))
    }

    async fn add_grants(
        &mut self,
        reader: &mut Reader<'_>,
        subject: &mut Subject,
        caller: &Caller,
        best: &mut Best,
        memory: &mut Charge,
    ) -> Result<(), Error> {
        reader.step().await?;
        let Query { namespace, mounts, probes, .. } = &*self.query;
        let acl =
            self.evaluator.acl(reader, &self.directory.groups, subject, caller, namespace)?.acl;
        let (base, namespace) = (self.evaluator.base(namespace), namespace.id()?);
        for (index, probe) in probes.iter().enumerate() {
            let mut add = |reader: &mut Reader<'_>, one: &Probe| {
                let Some(permission) = one.check(reader, namespace, &acl)? else { return Ok(()) };
                let path = [base, one.pattern()].concat();
                let grant = Grant::new(path.clone(), one.capability, permission, caller);
                grant.keep_if_best(best, (index, path), memory)
            };
            add(reader, probe)?;
            for path in probe.special_cases(&acl, base) {
                reader.step().await?;
                if let Some(one) = probe.narrowed(reader.kernel, mounts, &path) {
                    add(reader, &one)?;
                }
            }
        }
        Ok(())
    }

    /// Finds the policies, groups and entity that the caller could delete in order to get more
    /// access than its current grants in `before`, and adds those deletions to `found`.
    async fn add_deletions(
        &mut self,
        reader: &mut Reader<'_>,
        subject: &mut Subject,
        caller: &Caller,
        before: &Best,
        found: &mut Escalations,
    ) -> Result<(), Error> {
        let (groups, home) = (&self.directory.groups, &self.query.admin_paths[0]);
        let there = self.evaluator.acl(reader, groups, subject, caller, &self.query.namespace)?.acl;
        let acl = &self.evaluator.acl(reader, groups, subject, caller, &home.namespace)?.acl;
        let actor = Actor { caller, acl, base: "" };
        let Some(deletions) = Deletions::find(reader, home, groups, subject, actor).await? else {
            return Ok(());
        };
        let base = self.evaluator.base(&self.query.namespace).len();
        for kept in caller.policies.iter() {
            if !self.evaluator.grants(kept) {
                continue;
            }
            let (mut subject, rest) = deletions.keeping(kept);
            let (mut after, memory) = (Best::new(), &mut reader.memory.part(0)?);
            self.add_grants(reader, &mut subject, &rest, &mut after, memory).await?;
            for (key, grant) in &after {
                if before.get(key).is_none_or(|old| grant.is_less_restricted_than(old)) {
                    let policies = deciding(&there, &key.1[base..], grant.capabilities[0], caller);
                    deletions.report(reader, kept, &policies, found).await?;
                }
            }
        }
        Ok(())
    }
}

/// Returns the policies whose rules decide a request. If a template that cannot be rendered denies
/// it, no rule does, and this returns all of the caller's policies.
fn deciding(acl: &Acl, path: &str, capability: Capability, caller: &Caller) -> BTreeSet<String> {
    let rules = layers(acl).filter_map(|acl| acl.deciding_rule(path, capability));
    let sources = rules.flat_map(|rule| {
        rule.sources
            .iter()
            .filter(|it| it.capabilities.contains(Capability::Deny) == rule.grant.denies())
    });
    let policies = BTreeSet::from_iter(sources.map(|source| source.policy.to_string()));
    if policies.is_empty() { caller.policies.iter().cloned().collect() } else { policies }
}
