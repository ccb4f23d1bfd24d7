//! `sys/access/who-can`: the subjects that can use a path, or could give themselves access.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use conclave_budget::Charge;
use conclave_kernel::endpoint::Context;
use conclave_kernel::namespaces::{NamespaceRecord, NamespaceTable};
use conclave_kernel::{Error, Response, authorization, errors, policy_store, routing};
use conclave_mount::fields::{Integer, StringList};
use conclave_policy::{AccessRequest, Acl, Capability};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::cache::Cache;
use crate::directory::{Directory, Holders};
use crate::escalation::{AdminPaths, Escalations, Method};
use crate::evaluator::{Caller, Evaluator};
use crate::grant::Grant;
use crate::groups::Groups;
use crate::page::{Page, select};
use crate::pattern::Area;
use crate::probe::{self, OPERATIONS, Probe};
use crate::reader::Reader;
use crate::roles;
use crate::subject::{KINDS, Subject};

pub(crate) const ROUTE: &str = "sys/access/who-can";

#[derive(Deserialize, JsonSchema)]
pub(crate) struct Body {
    /// An API path, or a KV secret such as `secret/app`. It may begin with a child namespace.
    path: String,
    /// The capabilities to check. Defaults to all that the path supports.
    capabilities: Option<StringList>,
    /// The kinds of subject to list: `entity`, `group`, `role` or `token`. Defaults to all.
    kinds: Option<StringList>,
    /// The `next` value of the previous page.
    after: Option<String>,
    /// The page size, up to 10,000. Defaults to 1,000.
    limit: Option<Integer>,
}

pub(crate) async fn serve(cx: &mut Context<'_>, body: Body) -> Result<Response, Error> {
    let mut page = Page::new(&select("kinds", body.kinds, &KINDS)?, body.after, body.limit)?;
    let capabilities =
        select("capabilities", body.capabilities, &OPERATIONS.map(Capability::name))?;
    let capabilities: Vec<_> = capabilities.into_iter().filter_map(Capability::from_name).collect();
    let (kernel, table) = (cx.kernel, cx.kernel.namespaces.at(cx.tx)?);
    let (namespace, path) = cx.call.location.follow(&table, body.path.trim_start_matches('/'));
    let homes = visible_namespaces(cx, &table, &namespace, path)?;
    if homes.len() <= namespace.path.matches('/').count() {
        page.warnings.push(format!(
            "subjects of parent namespaces are omitted unless you may use {ROUTE} there"
        ));
    }
    let mounts = kernel.in_namespace(cx.tx, namespace.id()?, |tx| kernel.mounts.at(tx))?;
    let probes = probe::for_path(kernel, &mounts, path, &capabilities)?;
    if probes.is_empty() {
        return Err(Error::invalid("a 'path' that ends in a slash supports only list and scan"));
    }
    page.warnings.extend(caveat(path, &probes).map(String::from));

    let mut reader = Reader::for_request(cx, page.memory()).await?;
    let mut query = Query { namespace, probes, admin_paths: Vec::new() };
    for home in homes {
        Box::pin(query.search(&mut reader, home, &mut page)).await?;
    }
    page.into_response("subjects", json!({"paths": query.paths(&cx.call.location.namespace)}))
}

/// The path's namespace and then its ancestors, as far as the caller may send this request there.
fn visible_namespaces(
    cx: &mut Context<'_>,
    table: &NamespaceTable,
    target: &Arc<NamespaceRecord>,
    path: &str,
) -> Result<Vec<Arc<NamespaceRecord>>, Error> {
    let (kernel, call, token) = (cx.kernel, cx.call, &cx.caller()?.record);
    let usage = authorization::usage(kernel, call.request, token, cx.tx)?;
    let mut parameters: Map<String, Value> = cx.request.parse()?;
    let (mut visible, mut namespace) = (Vec::new(), target.clone());
    loop {
        let base = target.below(&namespace.path).unwrap_or_default();
        parameters.insert("path".into(), [base, path].concat().into());
        let request = AccessRequest {
            usage: Some(&usage),
            parameters: Some(&parameters),
            wrap_ttl_ms: call.request.wrap.map(|wrap| wrap.ttl_ms),
            ..AccessRequest::new(ROUTE, Capability::Update)
        };
        let acl = authorization::token_acl(kernel, token, &namespace, call.now_ms, cx.tx)?;
        if namespace.id == call.location.namespace.id || acl.decide(&request).allowed {
            routing::check_unlocked(table, &namespace, ROUTE)?;
            visible.push(namespace.clone());
        } else if visible.is_empty() {
            return Err(errors::permission_denied());
        }
        if namespace.is_root() || namespace.id()? == token.namespace()? {
            return Ok(visible);
        }
        namespace = table.by_id(namespace.parent()?).cloned().unwrap_or_default();
    }
}

fn caveat(path: &str, probes: &[Probe]) -> Option<&'static str> {
    if probes.iter().all(|probe| probe.route().is_none()) {
        Some(
            "nothing serves this path with these capabilities; the result shows what policies would allow",
        )
    } else if probes.iter().filter_map(Probe::route).any(|route| route.public) {
        Some("this path is served without a token, so anyone can use it")
    } else if path.ends_with('*') || path.split('/').any(|segment| segment == "+") {
        Some(
            "'*' and '+' are taken as names; rules for single paths that they would match are not considered",
        )
    } else {
        None
    }
}

struct Query {
    namespace: Arc<NamespaceRecord>,
    probes: Vec<Probe>,
    /// Of each namespace that was searched. Subjects of its ancestors can escalate through it too.
    admin_paths: Vec<AdminPaths>,
}

impl Query {
    /// The probed paths, relative to `home`.
    fn paths(&self, home: &NamespaceRecord) -> Vec<String> {
        let base = self.namespace.below(&home.path).unwrap_or_default();
        let mut paths: Vec<_> =
            self.probes.iter().map(|probe| [base, probe.path.as_str()].concat()).collect();
        paths.dedup();
        paths
    }

    /// The patterns of the paths that control access, relative to `home`.
    fn admin_patterns(&self, home: &NamespaceRecord) -> Vec<String> {
        let mut patterns = Vec::new();
        for admin in &self.admin_paths {
            let base = admin.namespace.below(&home.path).unwrap_or_default();
            patterns.extend(admin.patterns().map(|pattern| [base, pattern].concat()));
        }
        patterns
    }

    /// Adds the subjects of `home` to the page.
    async fn search(
        &mut self,
        reader: &mut Reader<'_>,
        home: Arc<NamespaceRecord>,
        page: &mut Page,
    ) -> Result<(), Error> {
        reader.kernel.enter(&mut reader.tx, home.id()?)?;
        self.admin_paths.insert(0, AdminPaths::load(reader, home.clone())?);
        let names = reader.policy_names()?;
        let (paths, admin_patterns) = (self.paths(&home), self.admin_patterns(&home));
        let area = Area::new([&paths[..], &admin_patterns[..]].concat());
        let mut evaluator = Evaluator::load(reader, home.clone(), names, &area).await?;
        evaluator.focus(reader, &paths, &Area::new(admin_patterns)).await?;
        let directory = Directory::load(reader, &evaluator.relevant()).await?;
        let (granting, groups) = (evaluator.granting(), &directory.groups);
        let mut search =
            Search { paths, query: self, evaluator, groups, known: Cache::new(reader)? };

        let mut roles = roles::load(reader, None).await?;
        roles.retain(|role| role.assigns_entities || !role.policies.is_disjoint(&granting));
        reader.charge(roles.iter().map(roles::weight_of).sum())?;
        search.mark_roles(reader, roles.clone()).await?;

        let wall = reader.kernel.wall_time(reader.now_ms);
        let mut holders = Holders::new(&directory, granting, roles);
        while let Some(mut subject) = holders.next(reader).await? {
            let memory = &mut reader.memory.part(0)?;
            if page.wants(subject.kind.name())
                && let Some(access) = search.assess(reader, &mut subject, memory).await?
            {
                let Access { grants, escalations } = &*access;
                page.try_add(
                    subject.kind.name(),
                    &[&home.path, &subject.name, &subject.id],
                    || {
                        let view =
                            |grant: &Grant| grant.view(&subject, &search.evaluator, groups, wall);
                        let mut row = subject.view(&home.path, &subject.aliases(&mut reader.tx)?);
                        row["grants"] = grants.iter().map(view).collect();
                        row["escalations"] = escalations
                            .iter()
                            .map(|(method, grant)| method.view(view(grant)))
                            .collect();
                        Ok(row)
                    },
                )?;
            }
        }
        Ok(())
    }
}

/// A query in one namespace, which is the first of its `admin_paths`.
struct Search<'a> {
    query: &'a mut Query,
    paths: Vec<String>,
    evaluator: Evaluator,
    groups: &'a Groups,
    /// Recent results that depend only on the ACL, by its ID.
    known: Cache<u64, Option<Arc<Access>>>,
}

struct Access {
    grants: Vec<Grant>,
    escalations: BTreeMap<Method, Grant>,
}

impl Search<'_> {
    /// Finds the roles whose credentials lead to access, through any number of other roles.
    async fn mark_roles(
        &mut self,
        reader: &mut Reader<'_>,
        mut roles: Vec<Subject>,
    ) -> Result<(), Error> {
        loop {
            let mut reached = Vec::new();
            for mut role in std::mem::take(&mut roles) {
                let memory = &mut reader.memory.part(0)?;
                match role.assigns_entities
                    || self.assess(reader, &mut role, memory).await?.is_some()
                {
                    true => reached.push(role),
                    false => roles.push(role),
                }
            }
            if reached.is_empty() {
                return Ok(());
            }
            self.query.admin_paths[0].add_roles(reader, &reached).await?;
        }
    }

    /// A subject's access and, if that is not all, its ways to get more. `None` if it has neither.
    /// A result that is not cached is charged to `memory`.
    async fn assess(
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
        let id = self
            .evaluator
            .acl(reader, self.groups, subject, &callers[0], &self.query.namespace)?
            .id;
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
        callers: Vec<Caller>,
        memory: &mut Charge,
    ) -> Result<Option<Arc<Access>>, Error> {
        let (query, groups) = (&*self.query, self.groups);
        let (base, namespace) = (self.evaluator.base(&query.namespace), query.namespace.id()?);
        let (mut grants, mut escalations) = (Vec::new(), Escalations::new(reader)?);
        let mut denied: Vec<&Probe> = query.probes.iter().collect();
        for caller in callers {
            reader.step().await?;
            let acl = self.evaluator.acl(reader, groups, subject, &caller, &query.namespace)?.acl;
            for probe in std::mem::take(&mut denied) {
                match probe.check(reader, namespace, &acl)? {
                    Some(permission) => Grant::new(
                        [base, probe.path.as_str()].concat(),
                        probe.capability,
                        permission,
                        &caller,
                    )
                    .add_to(&mut grants, memory)?,
                    None => denied.push(probe),
                }
            }
            if denied.is_empty() {
                break;
            } else if self.evaluator.is_focused(&caller) {
                continue;
            }
            for admin in &query.admin_paths {
                let acl =
                    self.evaluator.acl(reader, groups, subject, &caller, &admin.namespace)?.acl;
                let base = self.evaluator.base(&admin.namespace);
                admin.find(reader, subject, &caller, &acl, base, &mut escalations).await?;
            }
            for policy in deletable(&acl, &denied) {
                reader.step().await?;
                let deletion = Deletion { query, groups, policy: &policy, denied: &denied };
                let grant = deletion.check(reader, &mut self.evaluator, subject, &caller)?;
                if let Some(grant) = grant {
                    escalations.insert(Method::DeletePolicy, grant)?;
                }
            }
        }
        memory.add(escalations.memory.into_bytes())?;
        let escalations = escalations.grants;
        Ok((!grants.is_empty() || !escalations.is_empty())
            .then(|| Arc::new(Access { grants, escalations })))
    }
}

/// The policies whose rules decide the denied requests, if the ACL might delete a policy.
fn deletable(acl: &Acl, denied: &[&Probe]) -> BTreeSet<Arc<str>> {
    let deletes = acl.rules().iter().any(|rule| {
        rule.grant.capabilities.contains(Capability::Delete)
            && crate::pattern::intersect(&rule.pattern.text(), "sys/polic*").is_some()
    });
    let rules = denied
        .iter()
        .filter(|_| deletes)
        .filter_map(|probe| acl.deciding_rule(probe.path.as_str(), probe.capability));
    let policies = rules.flat_map(|rule| &rule.sources).map(|source| source.policy.clone());
    policies.filter(|policy| &**policy != policy_store::DEFAULT_POLICY).collect()
}

/// The deletion of a policy that overrides a subject's other rules.
struct Deletion<'a> {
    query: &'a Query,
    groups: &'a Groups,
    policy: &'a str,
    denied: &'a [&'a Probe],
}

impl Deletion<'_> {
    /// The grant that allows the deletion, if a denied request would then be allowed.
    fn check(
        &self,
        reader: &mut Reader<'_>,
        evaluator: &mut Evaluator,
        subject: &mut Subject,
        caller: &Caller,
    ) -> Result<Option<Grant>, Error> {
        let &Self { query, groups, policy, denied } = self;
        let home = &query.admin_paths[0];
        let acl = evaluator.acl(reader, groups, subject, caller, &home.namespace)?.acl;
        let mut grant = None;
        for directory in ["sys/policies/acl/", "sys/policy/"] {
            grant = grant.or(home.check(
                reader,
                caller,
                &acl,
                &[directory, policy].concat(),
                Method::DeletePolicy,
            )?);
        }
        let policies = caller.policies.iter().filter(|name| *name != policy).cloned().collect();
        let (mut subject, caller) = (subject.clone(), Caller { policies, ..caller.clone() });
        subject.inheriting = None;
        let without = evaluator.acl(reader, groups, &mut subject, &caller, &query.namespace)?.acl;
        for probe in denied {
            if probe.check(reader, query.namespace.id()?, &without)?.is_some() {
                return Ok(grant);
            }
        }
        Ok(None)
    }
}
