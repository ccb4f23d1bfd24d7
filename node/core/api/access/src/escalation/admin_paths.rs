//! Checks an ACL against the routes that control access.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use conclave_kernel::mounts::MountTable;
use conclave_kernel::namespaces::NamespaceRecord;
use conclave_kernel::{Error, tokens, trash};
use conclave_mount::effects::CredentialKind;
use conclave_policy::{Acl, MergedRule, ROOT_POLICY, weight};

use super::control::{Control, Key, Names};
use super::lifting::Rule;
use super::{Escalations, Method, issuers};
use crate::evaluator::Caller;
use crate::grant::Grant;
use crate::pattern::{self, OTHER_NAME, intersect};
use crate::probe::Probe;
use crate::reader::Reader;
use crate::subject::Subject;

/// The paths of one namespace that control access.
pub(crate) struct AdminPaths {
    pub(crate) namespace: Arc<NamespaceRecord>,
    mounts: Arc<MountTable>,
    pub(super) controls: Vec<Control>,
    /// The roles that lead to access. Closer ones are in earlier maps, so that examples name them.
    pub(super) leading: Vec<Roles>,
    /// The other roles.
    pub(super) idle: Roles,
    /// See [`Self::add_intermediary`].
    pub(super) intermediaries: BTreeMap<String, Vec<(Caller, Arc<Acl>)>>,
    /// The rules that matter to the review, by policy.
    pub(super) rules: BTreeMap<String, Vec<Rule>>,
    /// The warning about the first subject whose escalation could be neither shown nor excluded.
    pub(crate) undecided: OnceLock<String>,
}

/// Roles by their path in lower case, and then as it is stored.
pub(super) type Roles = BTreeMap<(String, String), Arc<Subject>>;

/// A caller with its ACL in one namespace.
#[derive(Clone, Copy)]
pub(crate) struct Actor<'a> {
    pub(crate) caller: &'a Caller,
    pub(crate) acl: &'a Acl,
    /// The path of that namespace from the caller's own.
    pub(crate) base: &'a str,
}

/// A control, and a pattern for those of its paths that one rule matches.
pub(super) type Match<'a> = (&'a Control, String);

impl AdminPaths {
    /// Collects the routes of a namespace with which a subject could obtain access. The reader must
    /// be in `namespace`. `roles` are the login roles that may trust the namespace's CAs.
    pub(crate) async fn load(
        reader: &mut Reader<'_>,
        namespace: Arc<NamespaceRecord>,
        mut roles: Vec<&Subject>,
    ) -> Result<Self, Error> {
        let mounts = reader.kernel.mounts.at(&mut reader.tx)?;
        let mut controls = Control::of_system(reader.kernel);
        if trash::retention_ms(&mut reader.tx)? > 0 {
            controls.extend(Control::of_trash(reader.kernel));
        }
        for mount in Vec::from_iter(mounts.mounts().filter(|mount| mount.is_auth())) {
            reader.step().await?;
            controls.extend(Control::of_auth_mount(reader.kernel, mount));
        }
        roles.retain(|role| !role.authorities().is_empty());
        controls.extend(issuers::controls(reader, &mounts, &roles).await?);
        reader
            .charge(controls.iter().map(|it| size_of::<Control>() + 2 * it.pattern.len()).sum())?;
        let (leading, idle, intermediaries, rules, undecided) = Default::default();
        Ok(Self { namespace, mounts, controls, leading, idle, intermediaries, rules, undecided })
    }

    pub(crate) fn patterns(&self) -> impl Iterator<Item = &str> {
        self.controls.iter().map(|control| control.pattern.as_str())
    }

    /// Registers the namespace's roles as not leading to access, until [`Self::mark_roles`] says
    /// that they do.
    pub(crate) fn add_roles(&mut self, roles: &[Arc<Subject>]) {
        self.idle.extend(roles.iter().map(|role| (key(&role.id), role.clone())));
    }

    /// Records that the credentials of these roles lead to access.
    pub(crate) fn mark_roles(&mut self, roles: Vec<Arc<Subject>>) {
        let roles = Roles::from_iter(roles.into_iter().map(|role| (key(&role.id), role)));
        roles.keys().for_each(|key| _ = self.idle.remove(key));
        self.leading.push(roles);
    }

    pub(crate) fn marked_roles(&self) -> impl Iterator<Item = &Subject> {
        self.leading.iter().flat_map(Roles::values).map(|role| &**role)
    }

    /// Returns whether a request to Conclave might return the credentials for a login with this
    /// role, such as a secret ID or a certificate.
    pub(crate) fn admits_to(&self, role: &Subject) -> bool {
        let admits =
            |it: &Control| matches!(&it.names, Names::Roles(at) if role.id.starts_with(at));
        !role.authorities().is_empty() || self.controls.iter().any(admits)
    }

    /// Finds the ways in which the actor could escalate in this namespace, and adds them to
    /// `found`. To escalate is to obtain access that the actor's policies do not grant.
    /// [`super::Deletions`] finds the deletions of the actor's own restrictions.
    pub(crate) async fn find(
        &self,
        reader: &mut Reader<'_>,
        subject: &mut Subject,
        actor: Actor<'_>,
        found: &mut Escalations,
    ) -> Result<(), Error> {
        let (mut writes, mut logins, mut memory) = (Vec::new(), Vec::new(), reader.memory.part(0)?);
        let mut deletes = false;
        for rule in actor.acl.rules() {
            reader.step().await?;
            for one in self.matches(rule, actor.base) {
                let (control, common) = &one;
                deletes |= control.method.deletes();
                if control.method.deletes() || found.is_settled(control.method) {
                    continue;
                }
                memory.add(weight::of_strings(&[common]))?;
                let grant = match control.names {
                    Names::Any => self.best(reader, actor, control, actor.examples(common)).await?,
                    Names::Own(_) if !actor.base.is_empty() => None,
                    Names::Own(_) => self.write_own(reader, actor, &one, subject).await?,
                    _ => self.assume(reader, actor, &one, subject).await?,
                };
                grant.map(|grant| found.insert(control.method, grant)).transpose()?;
                match control.names {
                    Names::Any => {}
                    Names::Own(_) => writes.push(one),
                    _ => logins.push(one),
                }
            }
        }
        for login in &logins {
            self.prepare_role(reader, actor, login, &writes, found).await?;
        }
        let may_combine =
            !(logins.is_empty() || (writes.is_empty() && self.intermediaries.is_empty()));
        if found.grants.is_empty() && (deletes || may_combine) {
            Box::pin(self.combine(reader, subject, actor, found)).await?;
        }
        Ok(())
    }

    pub(super) fn matches(&self, rule: &MergedRule, base: &str) -> Vec<Match<'_>> {
        let Some(text) = intersect(&rule.pattern.text(), &[base, "*"].concat()) else {
            return Vec::new();
        };
        let within = |it| Some((it, Control::within(it, rule, &text[base.len()..])?));
        self.controls.iter().filter_map(within).collect()
    }

    /// Returns the least restricted grant with which the actor could obtain the credentials of
    /// another role that leads to access.
    async fn assume(
        &self,
        reader: &mut Reader<'_>,
        actor: Actor<'_>,
        one: &Match<'_>,
        subject: &Subject,
    ) -> Result<Option<Grant>, Error> {
        let mut best = None;
        for roles in &self.leading {
            for (role, paths) in candidates(roles, actor, one) {
                if (role.id != subject.id || !actor.base.is_empty())
                    && let Some(mut grant) = self.best(reader, actor, one.0, paths).await?
                {
                    let names_role = matches!(one.0.names, Names::Roles(_));
                    grant.role = (!names_role).then(|| [actor.base, &role.id].concat());
                    if grant.settles(&mut best) {
                        return Ok(best);
                    }
                }
            }
        }
        Ok(best)
    }

    /// Finds two-step escalations: the actor changes a role's policy or entity with one of
    /// `writes`, and then obtains that role's credentials with `login`.
    async fn prepare_role(
        &self,
        reader: &mut Reader<'_>,
        actor: Actor<'_>,
        login: &Match<'_>,
        writes: &[Match<'_>],
        found: &mut Escalations,
    ) -> Result<(), Error> {
        for roles in std::iter::once(&self.idle).chain(&self.leading) {
            for (role, paths) in candidates(roles, actor, login) {
                if writes.iter().all(|(control, _)| found.is_settled(control.method)) {
                    return Ok(());
                }
                let Some(next) = self.best(reader, actor, login.0, paths).await? else { continue };
                let mut role = role.clone();
                for write in writes {
                    if let Some(grant) = self.write_own(reader, actor, write, &mut role).await? {
                        let role = [actor.base, &role.id].concat();
                        found.insert(write.0.method, grant.followed_by(&next, role))?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns the least restricted grant with which the actor could rewrite one of the policies of
    /// `owner`, or its entity. Returns `None` if the matching rule allows neither.
    pub(super) async fn write_own(
        &self,
        reader: &mut Reader<'_>,
        actor: Actor<'_>,
        (control, common): &Match<'_>,
        owner: &mut Subject,
    ) -> Result<Option<Grant>, Error> {
        reader.step().await?;
        reader.kernel.in_namespace(&mut reader.tx, self.namespace.id()?, |tx| owner.resolve(tx))?;
        let by_id = control.names == Names::Own(Key::Id);
        let selector = if by_id { "identity.entity.id" } else { "identity.entity.name" };
        let names = match &owner.entity {
            _ if control.method == Method::WritePolicy && owner.is_disabled => Vec::new(),
            _ if control.method == Method::WritePolicy => {
                policy_names(reader, owner, &common[pattern::prefix(&control.pattern).len()..])
                    .await?
            }
            Some(entity) => Vec::from_iter(entity.value(selector).map(String::from)),
            None if owner.is_collective() => vec![crate::template::placeholder(selector)],
            None => Vec::new(),
        };
        let paths = names.iter().map(|name| control.path_to(name));
        self.best(reader, actor, control, paths.collect()).await
    }

    /// Evaluates the control's request on each of `paths`, and returns the least restricted grant
    /// that allows it. It ignores a write whose parameter constraints make it harmless. Returns
    /// `None` if no grant remains.
    pub(super) async fn best(
        &self,
        reader: &mut Reader<'_>,
        actor: Actor<'_>,
        control: &Control,
        paths: Vec<String>,
    ) -> Result<Option<Grant>, Error> {
        let mut best = None;
        for path in paths {
            reader.step().await?;
            for capability in control.declared.capabilities() {
                // A rule may name a path that no request can have.
                let Ok(mut probe) = Probe::new(reader.kernel, &self.mounts, &path, capability)
                else {
                    break;
                };
                probe.needs_sudo |= control.method == Method::CreateToken;
                if probe.is_served_by(&control.declared)
                    && let Some(permission) =
                        probe.check(reader, self.namespace.id()?, actor.acl)?
                    && !self
                        .is_confined(reader, actor, control, &probe, &permission.constraints)
                        .await?
                {
                    let path = [actor.base, &path.replace(OTHER_NAME, "*")].concat();
                    if Grant::new(path, capability, permission, actor.caller).settles(&mut best) {
                        return Ok(best);
                    }
                }
            }
        }
        Ok(best)
    }
}

impl Actor<'_> {
    fn examples(&self, common: &str) -> Vec<String> {
        crate::probe::examples(self.acl.ancestors().iter().map(|it| it.acl()), self.base, common)
    }
}

fn key(path: &str) -> (String, String) {
    (path.to_lowercase(), path.to_owned())
}

/// Returns the roles whose credentials the actor might obtain through a matching rule, each with
/// example paths to check against the actor's policies.
pub(super) fn candidates<'a, 'r: 'a>(
    roles: &'r Roles,
    actor: Actor<'a>,
    (control, common): &'a Match<'_>,
) -> Box<dyn Iterator<Item = (&'r Subject, Vec<String>)> + Send + 'a> {
    match &control.names {
        Names::TrustedBy(paths) => {
            let roles = paths.iter().filter_map(|path| roles.get(&key(path)));
            Box::new(roles.map(move |role| (&**role, actor.examples(common))))
        }
        Names::Roles(directory) => {
            let name = common[pattern::prefix(&control.pattern).len()..].replace(OTHER_NAME, "*");
            let has_slashes = control.pattern.ends_with('*');
            let ends = |it| matches!(it, '+' | '*') || (it == '/' && !has_slashes);
            let start = name.split(ends).next().unwrap_or_default();
            let is_whole = !name[start.len()..].starts_with(['+', '*']);
            let start = [directory, start].concat().to_lowercase();
            let following = roles.range((start.clone(), String::new())..);
            let is_role_id = control.declared.issues(CredentialKind::RoleId);
            let matching = following.take_while(move |((path, _), _)| {
                if is_whole { *path == start } else { path.starts_with(&start) }
            });
            Box::new(matching.filter_map(move |(_, role)| {
                let suffices = !is_role_id || role.role.as_ref()?.needs_only_role_id;
                let name = role.id.strip_prefix(directory).filter(|_| suffices)?;
                Some((&**role, vec![control.path_to(name)]))
            }))
        }
        Names::Any | Names::Own(_) => Box::new(std::iter::empty()),
    }
}

/// Returns the names of the policies that apply to `owner`, and that a rule for the names in
/// `pattern` might let the actor rewrite. For a token role, they include example names that the
/// role would allow.
async fn policy_names(
    reader: &mut Reader<'_>,
    owner: &Subject,
    pattern: &str,
) -> Result<Vec<String>, Error> {
    let mut names = owner.policies.clone();
    if let Some(token) = &owner.inheriting {
        names.extend(tokens::creators(token)?.into_iter().flat_map(|creator| creator.policies));
    }
    let start = pattern::prefix(pattern).to_lowercase();
    let record = owner.role.as_ref().and_then(|role| role.record.as_ref());
    if let Some(role) = record.filter(|role| role.names_policies()) {
        let any = pattern.replace('+', "*").to_lowercase();
        let mut memory = reader.memory.part(0)?;
        for glob in role.allowed_policies.iter().chain(&role.allowed_policies_glob).chain([&any]) {
            reader.step().await?;
            let longer = glob.find('*').map(|at| [&start, &glob[at..]].concat());
            let mut new =
                Vec::from_iter(longer.iter().chain([glob]).map(|it| it.replace('*', OTHER_NAME)));
            new.retain(|name| role.grants(name));
            memory.add(2 * weight::of_strings(&new))?;
            names.extend(new);
        }
    }
    Ok(names.into_iter().filter(|name| name.starts_with(&start) && name != ROOT_POLICY).collect())
}
