//! Escalations that need several credentials: one writes a policy or entity that another has.

use std::collections::BTreeSet;
use std::sync::Arc;

use conclave_kernel::Error;
use conclave_policy::{Acl, weight};

use super::admin_paths::candidates;
use super::control::Names;
use super::{Actor, AdminPaths, Escalations, Method};
use crate::evaluator::Caller;
use crate::grant::Grant;
use crate::reader::Reader;
use crate::subject::Subject;

/// The request with which a subject obtains the first role of a chain.
type FirstStep = Arc<(Method, Grant)>;

impl AdminPaths {
    /// Keeps the ACL of a role without access, if it may write a policy or an entity, or use another
    /// role. Returns whether it did.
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
                Names::Own(_) => !one.0.method.deletes(),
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

    /// Adds the first step of an escalation that combines the subject and the roles it can reach.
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
                    if matches!(one.0.names, Names::Own(_)) && !one.0.method.deletes() {
                        memory.add(2 * weight::of_strings(&[&one.1]))?;
                        writes.push((actor, one, first.clone()));
                    }
                }
            }
        }
        for (owner, to_owner) in owners {
            let mut owner = owner.clone();
            for (actor, write, to_writer) in &writes {
                if let Some((method, grant)) = to_writer.as_deref().or(to_owner.as_deref())
                    && self.write_own(reader, *actor, write, &mut owner).await?.is_some()
                {
                    return found.insert(*method, grant.clone());
                }
            }
        }
        Ok(())
    }
}
