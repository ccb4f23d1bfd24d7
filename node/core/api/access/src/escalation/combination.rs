//! Escalations that need several credentials: one writes or deletes a policy, entity or group that
//! another has.

use std::collections::BTreeSet;
use std::sync::Arc;

use conclave_kernel::Error;
use conclave_policy::{Acl, MergedRule, weight};

use super::admin_paths::{Match, candidates};
use super::control::Names;
use super::{Actor, AdminPaths, Escalations, Method};
use crate::evaluator::Caller;
use crate::grant::Grant;
use crate::reader::Reader;
use crate::subject::Subject;

/// The request with which a subject obtains the first role of a chain.
type FirstStep = Arc<(Method, Grant)>;

impl AdminPaths {
    /// Stores the ACL of an intermediary: a role that has no access itself, if it may change a
    /// policy or an identity, or use another role. Such a role can be one step of a longer
    /// escalation. Returns whether the ACL was stored.
    pub(crate) async fn add_intermediary(
        &mut self,
        reader: &mut Reader<'_>,
        role: &Subject,
        caller: Caller,
        acl: Arc<Acl>,
    ) -> Result<bool, Error> {
        let mut is_useful = false;
        for rule in acl.rules() {
            reader.step().await?;
            let actor = Actor { caller: &caller, acl: &acl, base: "" };
            is_useful |= self.matches(rule, "").iter().any(|one| match one.0.names {
                Names::Own(_) => true,
                Names::Any => one.0.method == Method::WriteRole,
                _ => candidates(&self.idle, actor, one).any(|(other, _)| other.id != role.id),
            });
        }
        if is_useful {
            let names = weight::of_strings(&caller.policies) + weight::of_strings(&[&role.id]);
            reader.charge(names + weight::of_metadata(&caller.assumed))?;
            self.intermediaries.entry(role.id.clone()).or_default().push((caller, acl));
        }
        Ok(is_useful)
    }

    /// Searches for an escalation that combines the subject's permissions with those of the roles
    /// whose credentials it can obtain, and adds its first step to `found`.
    pub(super) async fn combine(
        &self,
        reader: &mut Reader<'_>,
        subject: &Subject,
        actor: Actor<'_>,
        found: &mut Escalations,
    ) -> Result<(), Error> {
        let mut owners = Vec::from_iter(actor.base.is_empty().then_some((subject, None)));
        let mut seen = BTreeSet::from_iter(owners.iter().map(|(it, _)| &it.id));
        let mut open: Vec<(Actor<'_>, Option<FirstStep>)> = vec![(actor, None)];
        let (mut writes, mut memory) = (Vec::new(), reader.memory.part(0)?);
        let mut writes_roles = false;
        while let Some((actor, first)) = open.pop() {
            for rule in actor.acl.rules() {
                reader.step().await?;
                for one in self.matches(rule, actor.base) {
                    for (role, paths) in candidates(&self.idle, actor, &one) {
                        if !seen.contains(&role.id)
                            && let Some(grant) = self.best(reader, actor, one.0, paths).await?
                        {
                            memory.add(grant.weight())?;
                            let first = first.clone().or(Some(Arc::new((one.0.method, grant))));
                            for (caller, acl) in
                                self.intermediaries.get(&role.id).into_iter().flatten()
                            {
                                open.push((Actor { caller, acl, base: "" }, first.clone()));
                            }
                            seen.insert(&role.id);
                            owners.push((role, first));
                        }
                    }
                    writes_roles |= one.0.method == Method::WriteRole && assigns_policies(rule);
                    if matches!(one.0.names, Names::Own(_)) {
                        memory.add(2 * weight::of_strings(&[&one.1]))?;
                        writes.push((actor, one, first.clone()));
                    }
                }
            }
        }
        for (owner, to_owner) in &owners {
            if let Some((method, grant)) =
                self.prepare(reader, actor.base, owner, to_owner.as_deref(), &writes).await?
            {
                return found.insert(method, grant);
            }
        }
        // Neither the entity of such a login nor the policies of such a role are known.
        let picks_entity =
            owners.iter().any(|(it, first)| first.is_some() && it.any_alias_of().is_some());
        let writes_policies = writes.iter().any(|(_, one, _)| one.0.method == Method::WritePolicy);
        if (picks_entity && !writes.is_empty()) || (writes_roles && writes_policies) {
            self.undecided.get_or_init(|| format!(
                "the {} {:?} may get access, because it can change policies or identities and choose \
                 those of a login",
                subject.kind.name(), subject.name
            ));
        }
        Ok(())
    }

    /// Checks whether one of `writes` could give `owner` access. If so, returns the first request
    /// that the subject would send: the write itself, or the one that obtains a role on the way.
    /// `to_owner` is the request that leads to `owner`, unless that is the subject.
    async fn prepare(
        &self,
        reader: &mut Reader<'_>,
        base: &str,
        owner: &Subject,
        to_owner: Option<&(Method, Grant)>,
        writes: &[(Actor<'_>, Match<'_>, Option<FirstStep>)],
    ) -> Result<Option<(Method, Grant)>, Error> {
        let mut owner = owner.clone();
        for (actor, write, to_writer) in writes {
            let (method, is_actor) = (write.0.method, to_writer.is_none() && to_owner.is_none());
            let grant = match method.deletes() {
                true => self.lift(reader, *actor, write.0, &owner, is_actor).await?,
                false => self.write_own(reader, *actor, write, &mut owner).await?,
            };
            let Some(grant) = grant else { continue };
            return Ok(Some(match (to_writer.as_deref(), to_owner) {
                (None, None) => (method, grant),
                (None, Some((_, next))) if method.deletes() => {
                    (method, grant.followed_by(next, [base, &owner.id].concat()))
                }
                (Some(first), _) | (None, Some(first)) => first.clone(),
            }));
        }
        Ok(None)
    }
}

fn assigns_policies(rule: &MergedRule) -> bool {
    let constraints = rule.grant.parameter_constraints();
    let allowed = constraints.get("allowed_parameters").and_then(|it| it.as_object());
    allowed.is_some_and(|names| names.keys().any(|name| name.ends_with("policies")))
}
