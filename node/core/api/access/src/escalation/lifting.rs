//! The deletions that free another subject from a restriction, or free a subject to escalate.
//!
//! They are found by comparing rules, so a subject with several restrictions yields each one. Other
//! credentials may delete the rest.

use std::collections::BTreeSet;

use conclave_barrier::Transaction;
use conclave_kernel::identity::{GROUPS, GroupRecord, membership};
use conclave_kernel::{Error, tokens};
use conclave_policy::internal::{self as widening, Options, may_uncover};

use super::control::{Control, Names};
use super::{Actor, AdminPaths, Method};
use crate::evaluator::Evaluator;
use crate::grant::Grant;
use crate::pattern::Area;
use crate::reader::Reader;
use crate::subject::{Kind, Subject, assignable};

pub(super) struct Rule {
    pub(super) rule: widening::Rule,
    /// Whether it concerns a path that controls access.
    is_administrative: bool,
}

impl AdminPaths {
    /// Stores the rules of the evaluator's policies for [`Self::obstacles`]. `area` has the paths
    /// that control access.
    pub(crate) async fn add_rules(
        &mut self,
        reader: &mut Reader<'_>,
        evaluator: &Evaluator,
        area: &Area,
    ) -> Result<(), Error> {
        for (name, policy) in Vec::from_iter(evaluator.policies()) {
            reader.step().await?;
            let rules = self.rules.entry(name.clone()).or_default();
            for rule in policy.rules() {
                reader.charge(rule.weight())?;
                rules.push(Rule {
                    rule: widening::Rule::of(name, &rule),
                    is_administrative: area.is_affected_by(&rule),
                });
            }
        }
        Ok(())
    }

    /// Returns the members of `policies` that may limit what another member grants, so that
    /// deleting them could widen a subject's access. `default` is never returned, because it cannot
    /// be deleted. With `only_administrative`, only rules for paths that control access count.
    pub(super) async fn obstacles(
        &self,
        reader: &mut Reader<'_>,
        policies: &BTreeSet<String>,
        only_administrative: bool,
    ) -> Result<BTreeSet<String>, Error> {
        let rules_of = |name: &String| {
            let all = self.rules.get(name).into_iter().flatten();
            all.filter(|it| it.is_administrative || !only_administrative).map(|it| &it.rule)
        };
        let mut found = BTreeSet::new();
        let options = Options { exempts_default: true, ..Options::default() };
        for name in policies {
            let kept = Vec::from_iter(policies.iter().filter(|it| *it != name).flat_map(rules_of));
            for removed in rules_of(name) {
                reader.step().await?;
                if may_uncover(&[removed], &kept, options) {
                    found.insert(name.clone());
                    break;
                }
            }
        }
        Ok(found)
    }

    /// Returns the grant with which the actor could delete a policy, group or entity that restricts
    /// `owner`. If the owner `is_actor`, only restrictions on paths that control access count,
    /// because [`super::Deletions`] evaluates the restrictions on the reviewed paths exactly.
    /// Returns `None` if there is no such grant, or `owner` is a token role.
    pub(super) async fn lift(
        &self,
        reader: &mut Reader<'_>,
        actor: Actor<'_>,
        control: &Control,
        owner: &Subject,
        is_actor: bool,
    ) -> Result<Option<Grant>, Error> {
        let Names::Own(key) = control.names else { return Ok(None) };
        // The creator of a token chooses among the policies of a token role.
        if owner.kind == Kind::TokenRole
            || (owner.is_disabled && control.method != Method::DeleteEntity)
        {
            return Ok(None);
        }
        let mut policies = owner.policies.clone();
        if let Some(token) = &owner.inheriting {
            policies.extend(tokens::creators(token)?.into_iter().flat_map(|it| it.policies));
        }
        let obstacles = self.obstacles(reader, &policies, is_actor).await?;
        let alias = owner.role.as_ref().and_then(|role| role.alias.as_ref());
        let names = match (control.method, owner.entity.as_ref().zip(alias)) {
            (Method::DeletePolicy, _) => Vec::from_iter(obstacles),
            (Method::DeleteGroup, _) if !obstacles.is_empty() => {
                let find = |tx: &mut Transaction| groups_with(tx, owner, &obstacles);
                let groups =
                    reader.kernel.in_namespace(&mut reader.tx, self.namespace.id()?, find)?;
                let names = groups.iter().map(|it| key.of_group(reader, &self.namespace, it));
                names.collect::<Result<_, _>>()?
            }
            (Method::DeleteEntity, Some((entity, alias)))
                if owner.is_disabled || !obstacles.is_subset(&owner.without_entity().policies) =>
            {
                vec![key.select(&entity.name, &entity.id, &alias.id)]
            }
            _ => Vec::new(),
        };
        let paths =
            names.iter().filter(|it| !it.is_empty()).map(|it| control.path_to(it)).collect();
        self.best(reader, actor, control, paths).await
    }
}

/// Returns the groups through which `owner` has one of `policies`, including the nested groups on
/// the way.
fn groups_with(
    tx: &mut Transaction,
    owner: &Subject,
    policies: &BTreeSet<String>,
) -> Result<Vec<GroupRecord>, Error> {
    let id = match &owner.entity {
        None if owner.kind == Kind::Group => GROUPS.by_name(tx, &owner.name)?.map(|it| it.id),
        entity => entity.as_ref().map(|it| it.id.clone()),
    };
    let Some(id) = id else { return Ok(Vec::new()) };
    let has_any =
        |it: &GroupRecord| assignable(it.policies.clone()).iter().any(|it| policies.contains(it));
    let (mut open, mut edges, mut seen) = (vec![id], Vec::new(), BTreeSet::new());
    while let Some(member) = open.pop() {
        for group in membership::direct(tx, &member)? {
            open.extend(seen.insert(group.id.clone()).then(|| group.id.clone()));
            edges.push((member.clone(), group.id.clone(), has_any(&group)));
        }
    }
    // Walks back down from the groups that have such a policy.
    let mut open = Vec::from_iter(edges.iter().filter(|it| it.2).map(|it| &it.1));
    let mut found = Vec::new();
    while let Some(id) = open.pop() {
        if seen.remove(id) {
            open.extend(edges.iter().filter(|it| it.1 == *id).map(|it| &it.0));
            found.extend(GROUPS.load(tx, id)?);
        }
    }
    Ok(found)
}
