//! The policies, groups and entity that a subject could delete to be rid of their restrictions.

use std::collections::{BTreeMap, BTreeSet};

use conclave_budget::Charge;
use conclave_kernel::policy_store::DEFAULT_POLICY;
use conclave_kernel::{Error, tokens};

use super::control::{Key, Names};
use super::{Actor, AdminPaths, Escalations, Method};
use crate::evaluator::Caller;
use crate::grant::Grant;
use crate::groups::Groups;
use crate::reader::Reader;
use crate::subject::Subject;

/// What one caller may delete of its own.
pub(crate) struct Deletions<'a> {
    subject: &'a Subject,
    caller: &'a Caller,
    groups: &'a Groups,
    allowed: BTreeMap<Target, Grant>,
    memory: Charge,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Target {
    Policy(String),
    Group(usize),
    /// A role's entity or alias. Its next login gets a new one.
    Entity,
}

impl<'a> Deletions<'a> {
    /// Finds which of the subject's own policies, groups and entity the actor may delete. Returns
    /// `None` if there are none. `home` is the subject's own namespace.
    pub(crate) async fn find(
        reader: &mut Reader<'_>,
        home: &AdminPaths,
        groups: &'a Groups,
        subject: &'a Subject,
        actor: Actor<'a>,
    ) -> Result<Option<Self>, Error> {
        let (allowed, memory) = (BTreeMap::new(), reader.memory.part(0)?);
        let mut this = Self { subject, caller: actor.caller, groups, allowed, memory };
        for rule in actor.acl.rules() {
            reader.step().await?;
            for (control, _) in home.matches(rule, "") {
                let Names::Own(key) = control.names else { continue };
                for (target, name) in this.targets(reader, home, control.method, key)? {
                    let paths = vec![control.path_to(&name)];
                    if let Some(grant) = home.best(reader, actor, control, paths).await? {
                        grant.keep_if_best(&mut this.allowed, target, &mut this.memory)?;
                    }
                }
            }
        }
        Ok((!this.allowed.is_empty()).then_some(this))
    }

    /// Returns the subject and the caller as they would be after all allowed deletions, except the
    /// deletions that would remove the policy `kept`.
    pub(crate) fn keeping(&self, kept: &str) -> (Subject, Caller) {
        let deleted = self.sparing(kept);
        let mut subject = match deleted.contains(&Target::Entity) {
            true => self.subject.without_entity(),
            false => self.subject.clone(),
        };
        subject.inheriting = None;
        let exists = |group| !deleted.contains(&Target::Group(group));
        let groups = self.groups.reachable(&subject.groups, exists);
        let of_groups = groups.iter().flat_map(|&group| &self.groups.records[group].policies);
        let held = BTreeSet::from_iter(subject.direct_policies.iter().chain(of_groups));
        let mut policies = self.caller.policies.to_vec();
        policies.retain(|it| held.contains(it) && !deleted.contains(&Target::Policy(it.clone())));
        (subject, Caller { policies: policies.into(), ..self.caller.clone() })
    }

    /// Adds to `found` each allowed deletion that removes one of the `restricting` policies from
    /// the subject, but not the policy `kept`.
    pub(crate) async fn report(
        &self,
        reader: &mut Reader<'_>,
        kept: &str,
        restricting: &BTreeSet<String>,
        found: &mut Escalations,
    ) -> Result<(), Error> {
        for target in self.sparing(kept) {
            reader.step().await?;
            let (method, helps) = match target {
                Target::Policy(name) => (Method::DeletePolicy, restricting.contains(name)),
                Target::Group(group) => {
                    let helps = self.groups.policies(&[*group]).any(|it| restricting.contains(it));
                    (Method::DeleteGroup, helps)
                }
                Target::Entity => {
                    let own = self.subject.without_entity().policies;
                    (Method::DeleteEntity, !restricting.is_subset(&own))
                }
            };
            if helps {
                found.insert(method, self.allowed[target].clone())?;
            }
        }
        Ok(())
    }

    /// Returns the allowed deletions, except those that would remove `policy` from the subject.
    fn sparing(&self, policy: &str) -> BTreeSet<&Target> {
        let Self { subject, groups, .. } = self;
        let is_direct = subject.direct_policies.iter().any(|name| name == policy);
        let chain = if is_direct { Vec::new() } else { groups.chain(&subject.groups, policy) };
        let is_needed = |target: &Target| match target {
            Target::Policy(name) => name == policy,
            Target::Group(group) => chain.contains(&groups.records[*group].name.as_str()),
            Target::Entity => {
                subject.policies.contains(policy)
                    && !subject.without_entity().policies.contains(policy)
            }
        };
        self.allowed.keys().filter(|target| !is_needed(target)).collect()
    }

    /// Returns the subject's policies, groups or entity that `method` could delete, each with the
    /// name or ID that `key` selects for the request's path.
    fn targets(
        &self,
        reader: &mut Reader<'_>,
        home: &AdminPaths,
        method: Method,
        key: Key,
    ) -> Result<Vec<(Target, String)>, Error> {
        let (subject, mut targets) = (self.subject, Vec::new());
        match (method, &subject.entity, subject.role.as_ref().and_then(|it| it.alias.as_ref())) {
            (Method::DeletePolicy, ..) => {
                let mut names = self.caller.policies.to_vec();
                if let Some(token) = &subject.inheriting {
                    names.extend(tokens::creators(token)?.into_iter().flat_map(|it| it.policies));
                }
                names.retain(|name| name != DEFAULT_POLICY);
                targets.extend(names.into_iter().map(|name| (Target::Policy(name.clone()), name)));
            }
            (Method::DeleteGroup, ..) => {
                for index in self.groups.reachable(&subject.groups, |_| true) {
                    let name =
                        key.of_group(reader, &home.namespace, &self.groups.records[index])?;
                    targets.push((Target::Group(index), name));
                }
            }
            (Method::DeleteEntity, Some(entity), Some(alias)) => {
                targets.push((Target::Entity, key.select(&entity.name, &entity.id, &alias.id)));
            }
            _ => {}
        }
        targets.retain(|(_, name)| !name.is_empty());
        Ok(targets)
    }
}
