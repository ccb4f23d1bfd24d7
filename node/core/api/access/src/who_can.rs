//! `sys/access/who-can`: the subjects that can use a path, or could give themselves access.

use std::collections::BTreeSet;
use std::sync::Arc;

use conclave_kernel::endpoint::Context;
use conclave_kernel::mounts::MountTable;
use conclave_kernel::namespaces::{NamespaceRecord, NamespaceTable};
use conclave_kernel::{Error, Response, authorization, errors, routing};
use conclave_mount::fields::{Integer, StringList};
use conclave_policy::{AccessRequest, Capability};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::cache::Cache;
use crate::directory::{Directory, Holders};
use crate::escalation::AdminPaths;
use crate::evaluator::Evaluator;
use crate::grant::Grant;
use crate::page::{Page, select};
use crate::pattern::Area;
use crate::probe::{OPERATIONS, Probe};
use crate::reader::Reader;
use crate::search::{Access, Search};
use crate::subject::{KINDS, Subject};
use crate::{object, roles, syncs};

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
        page.warn_of_gap(format!(
            "subjects of parent namespaces are omitted unless you may use {ROUTE} there"
        ));
    }
    let mut reader = Reader::for_request(cx, page.memory()).await?;
    kernel.enter(&mut reader.tx, namespace.id()?)?;
    let mounts = kernel.mounts.at(&mut reader.tx)?;
    let probes =
        Box::pin(object::probes(&mut reader, &mounts, path, &capabilities, &mut page)).await?;
    if probes.is_empty() {
        return Err(Error::invalid("a 'path' that ends in a slash supports only list and scan"));
    }
    page.warnings.extend(caveat(path, &probes).map(String::from));
    let syncs = Box::pin(syncs::receivers(&mut reader, &mounts, &probes)).await?;

    let mut query = Query { namespace, mounts, probes, admin_paths: Vec::new() };
    for home in homes {
        Box::pin(query.search(&mut reader, home, &mut page)).await?;
    }
    let mut roles = query.admin_paths.iter().flat_map(AdminPaths::marked_roles);
    if roles.any(|it| !it.authorities().is_empty()) {
        page.warn_of_gap(OTHER_ISSUERS.into());
    }
    for warning in query.admin_paths.iter().filter_map(|admin| admin.undecided.get()) {
        page.warn_of_gap(warning.clone());
    }
    let paths = query.paths(&cx.call.location.namespace);
    let summary = json!({"paths": paths, "syncs": syncs, "complete": page.is_complete});
    page.into_response("subjects", summary)
}

/// Returns the namespaces whose subjects the response may list: the path's namespace and then those
/// of its ancestors in which the caller may send this request. It stops at the namespace of the
/// caller's token. Fails if the caller may not send the request in the path's namespace.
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

pub(crate) struct Query {
    pub(crate) namespace: Arc<NamespaceRecord>,
    pub(crate) mounts: Arc<MountTable>,
    pub(crate) probes: Vec<Probe>,
    /// Of each namespace that was searched. Subjects of its ancestors can escalate through it too.
    pub(crate) admin_paths: Vec<AdminPaths>,
}

impl Query {
    /// Returns the distinct paths that the query evaluates, relative to the namespace `home`.
    fn paths(&self, home: &NamespaceRecord) -> Vec<String> {
        let base = self.namespace.below(&home.path).unwrap_or_default();
        let mut seen = BTreeSet::new();
        let paths = self.probes.iter().map(Probe::pattern).filter(|path| seen.insert(*path));
        paths.map(|path| [base, path].concat()).collect()
    }

    /// Returns the certificate roles that lead to access in the namespace that was searched last,
    /// with their paths relative to `home`. A CA in `home` may issue certificates for them.
    fn certificate_roles(&self, home: &NamespaceRecord) -> Vec<Subject> {
        let Some(admin) = self.admin_paths.first() else { return Vec::new() };
        let base = admin.namespace.below(&home.path).unwrap_or_default();
        let roles = admin.marked_roles().filter(|role| !role.authorities().is_empty());
        let rebased = |role: &Subject| {
            let mut new = Subject::new(role.kind, String::new(), [base, &role.id].concat(), vec![]);
            new.role.clone_from(&role.role);
            new
        };
        roles.map(rebased).collect()
    }

    /// Returns the patterns of the paths that control access in the namespaces searched so far,
    /// relative to the namespace `home`.
    fn admin_patterns(&self, home: &NamespaceRecord) -> Vec<String> {
        let mut patterns = Vec::new();
        for admin in &self.admin_paths {
            let base = admin.namespace.below(&home.path).unwrap_or_default();
            patterns.extend(admin.patterns().map(|pattern| [base, pattern].concat()));
        }
        patterns
    }

    /// Adds to `page` the subjects of the namespace `home` that have the queried access, or can
    /// escalate to it.
    async fn search(
        &mut self,
        reader: &mut Reader<'_>,
        home: Arc<NamespaceRecord>,
        page: &mut Page,
    ) -> Result<(), Error> {
        reader.kernel.enter(&mut reader.tx, home.id()?)?;
        roles::warn_of_unknown(reader, &home.path, page).await?;
        let (roles, below) = (roles::load(reader, None).await?, self.certificate_roles(&home));
        reader.charge(below.iter().map(roles::weight_of).sum())?;
        let mut admin =
            AdminPaths::load(reader, home.clone(), roles.iter().chain(&below).collect()).await?;
        admin.mark_roles(below.into_iter().map(Arc::new).collect());
        self.admin_paths.insert(0, admin);
        let names = reader.policy_names()?;
        let (paths, admin_patterns) = (self.paths(&home), self.admin_patterns(&home));
        let area = Area::new([&paths[..], &admin_patterns[..]].concat());
        let mut evaluator = Evaluator::load(reader, home.clone(), names, &area).await?;
        let admin_area = Area::new(admin_patterns);
        evaluator.focus(reader, &paths, &admin_area).await?;
        self.admin_paths[0].add_rules(reader, &evaluator, &admin_area).await?;
        let directory = Directory::load(reader, &evaluator.relevant()).await?;
        self.admin_paths[0].add_roles(&directory.disabled_roles(reader, &roles).await?);
        let (granting, groups) = (evaluator.granting(), &directory.groups);
        let mut search = Search {
            paths,
            query: self,
            evaluator,
            directory: &directory,
            known: Cache::new(reader)?,
        };

        let roles = directory.roles(reader, roles).await?;
        search.mark_roles(reader, roles.clone()).await?;

        let wall = reader.kernel.wall_time(reader.now_ms);
        let mut holders = Holders::new(&directory, granting, roles);
        holders.add_batch_tokens(reader, page).await?;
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

const OTHER_ISSUERS: &str = "a certificate role leads to access; those who have a certificate, or get \
    one through ACME or from a CA outside its namespace and that namespace's parents, are not listed";
