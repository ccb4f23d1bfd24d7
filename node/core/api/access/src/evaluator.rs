//! Compiles the ACLs of many subjects.
//!
//! Each policy is parsed once and reduced to the rules that can affect the reviewed paths. Most
//! subjects then have the same few rules, and share one ACL. The node's own cache is not used, so a
//! review does not evict the ACLs of requests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use conclave_budget::Charge;
use conclave_kernel::namespaces::NamespaceRecord;
use conclave_kernel::policy_store::{self, PolicyRecord, PolicyRevision, ROOT_POLICY};
use conclave_kernel::tokens::TokenRecord;
use conclave_kernel::{Error, authorization, rows, transaction};
use conclave_policy::{Acl, IdentityView, Policy, Position, Source, weight};

use crate::cache::Cache;
use crate::groups::Groups;
use crate::pattern::Area;
use crate::reader::Reader;
use crate::subject::{Kind, Subject};
use crate::template::{self, Assumed};

/// The reduced policies of one namespace.
pub(crate) struct Evaluator {
    pub(crate) home: Arc<NamespaceRecord>,
    policies: BTreeMap<String, Arc<Reduced>>,
    /// The name and text of a policy that is evaluated as if it were stored.
    draft: Option<(String, String)>,
    focus: Option<Focus>,
    acls: Cache<Vec<String>, Compiled>,
    compilations: u64,
}

/// See [`Evaluator::focus`].
#[derive(Clone)]
struct Focus {
    /// Concatenated, in lower case.
    paths: String,
    /// The policies that it does not apply to.
    exceptions: BTreeSet<String>,
}

struct Reduced {
    policy: Arc<Policy>,
    revision: PolicyRevision,
    grants: bool,
    selectors: BTreeSet<String>,
    /// The paths of the templated rules that grant something.
    templates: Vec<String>,
    expiry_ms: BTreeMap<Position, u64>,
}

/// One caller that a subject stands for. Only groups and roles stand for several.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) policies: Arc<[String]>,
    pub(crate) assumed: Assumed,
}

#[derive(Clone)]
pub(crate) struct Compiled {
    pub(crate) acl: Arc<Acl>,
    /// Equal only for the same ACL of one evaluator.
    pub(crate) id: u64,
}

impl Evaluator {
    /// Loads the named policies of the namespace `home`, which the reader must be in. It keeps only
    /// the rules that can match the paths under review (`area`), and omits a policy without such
    /// rules, except `root`.
    pub(crate) async fn load(
        reader: &mut Reader<'_>,
        home: Arc<NamespaceRecord>,
        names: Vec<String>,
        area: &Area,
    ) -> Result<Self, Error> {
        let (policies, acls) = (BTreeMap::new(), Cache::new(reader)?);
        let mut evaluator =
            Self { home, policies, draft: None, focus: None, acls, compilations: 0 };
        for name in names {
            reader.step().await?;
            if let Some(policy) = policy_store::load_parsed(&mut reader.tx, &name)? {
                evaluator.insert(reader, name, policy, area)?;
            }
        }
        Ok(evaluator)
    }

    /// Returns a copy of the evaluator in which the policy `name` has the given text. `parsed` must
    /// match `text`.
    pub(crate) fn with_draft(
        &self,
        reader: &mut Reader<'_>,
        name: &str,
        text: String,
        parsed: Policy,
        area: &Area,
    ) -> Result<Self, Error> {
        let mut after = Self {
            draft: Some((name.into(), text)),
            acls: Cache::new(reader)?,
            home: self.home.clone(),
            policies: self.policies.clone(),
            focus: self.focus.clone(),
            compilations: self.compilations,
        };
        after.policies.remove(name);
        after.insert(reader, name.into(), parsed, area)?;
        Ok(after)
    }

    fn insert(
        &mut self,
        reader: &mut Reader<'_>,
        name: String,
        mut policy: Policy,
        area: &Area,
    ) -> Result<(), Error> {
        policy.retain(|rule| area.is_affected_by(rule));
        let is_root = name == ROOT_POLICY;
        if policy.rules().next().is_none() && !is_root {
            return Ok(());
        }
        let policy = Arc::new(policy);
        let mut reduced = Reduced {
            policy: policy.clone(),
            revision: PolicyRevision::of(&mut reader.tx, &name)?,
            grants: is_root,
            selectors: BTreeSet::new(),
            templates: Vec::new(),
            expiry_ms: BTreeMap::new(),
        };
        for rule in policy.rules() {
            reader.charge(rule.weight())?;
            let grants = rule.grant.capabilities.grants_any();
            reduced.grants |= grants;
            reduced.selectors.extend(rule.selectors.iter().copied().map(String::from));
            reduced.expiry_ms.extend(rule.expires_ms.map(|ms| (rule.position, ms)));
            reduced.templates.extend((grants && !rule.selectors.is_empty()).then_some(rule.path));
        }
        self.policies.insert(name, Arc::new(reduced));
        Ok(())
    }

    /// Lets more callers share a compiled ACL, by leaving identity values that do not occur in
    /// `paths` out of the cache key. This applies to subjects whose policies grant nothing on the
    /// paths in `elsewhere`. **Only `paths` may then be evaluated for such a subject**, because an
    /// omitted value could affect decisions on other paths.
    pub(crate) async fn focus(
        &mut self,
        reader: &mut Reader<'_>,
        paths: &[String],
        elsewhere: &Area,
    ) -> Result<(), Error> {
        let mut exceptions = BTreeSet::new();
        for (name, reduced) in &self.policies {
            reader.step().await?;
            let is_exception = reduced.policy.rules().any(|rule| {
                template::may_overflow(&rule)
                    || (rule.grant.capabilities.grants_any() && elsewhere.is_affected_by(&rule))
            });
            exceptions.extend(is_exception.then(|| name.clone()));
        }
        self.focus = Some(Focus { paths: paths.concat().to_lowercase(), exceptions });
        Ok(())
    }

    pub(crate) fn is_focused(&self, caller: &Caller) -> bool {
        self.focus.as_ref().is_some_and(|focus| {
            !caller.policies.iter().any(|name| focus.exceptions.contains(name))
        })
    }

    /// Returns the names of the policies with a rule that can match the paths under review.
    pub(crate) fn relevant(&self) -> BTreeSet<String> {
        self.policies.keys().cloned().collect()
    }

    /// Returns the names of the policies that grant a capability on the paths under review.
    pub(crate) fn granting(&self) -> BTreeSet<String> {
        self.policies
            .iter()
            .filter(|(_, policy)| policy.grants)
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// Iterates over the loaded policies with their names. Each has only the rules that can match
    /// the paths under review.
    pub(crate) fn policies(&self) -> impl Iterator<Item = (&String, &Policy)> {
        self.policies.iter().map(|(name, reduced)| (name, &*reduced.policy))
    }

    /// Returns the group names and IDs that occur in the templates of the policies that grant a
    /// capability. Membership in such a group can change what a template matches.
    pub(crate) fn templated_groups(&self) -> impl Iterator<Item = &str> {
        let selectors = self.policies.values().filter(|it| it.grants).flat_map(|it| &it.selectors);
        selectors.filter_map(|selector| template::group_of(selector))
    }

    pub(crate) fn grants(&self, policy: &str) -> bool {
        self.policies.get(policy).is_some_and(|policy| policy.grants)
    }

    pub(crate) fn expiry_ms(&self, source: &Source) -> Option<u64> {
        self.policies.get(&*source.policy)?.expiry_ms.get(&source.position).copied()
    }

    /// Returns the path of `namespace` relative to the namespace of the policies. It is empty
    /// unless `namespace` is a descendant.
    pub(crate) fn base<'n>(&self, namespace: &'n NamespaceRecord) -> &'n str {
        namespace.below(&self.home.path).unwrap_or_default()
    }

    /// Expands a subject into the callers to evaluate, each a set of policies with assumed identity
    /// values. Callers without assumed values come first. A group or role gets a caller for each
    /// set of values with which a template would match one of `paths`. If `paths` is empty,
    /// membership is assumed in each group that a template names. Each policy of a token role is
    /// evaluated separately.
    pub(crate) fn callers(
        &self,
        subject: &Subject,
        paths: &[String],
        memory: &mut Charge,
    ) -> Result<Vec<Caller>, Error> {
        let names = subject.policies.iter().cloned();
        let sets: Vec<Arc<[String]>> = match subject.kind {
            Kind::TokenRole => names
                .filter(|name| self.policies.contains_key(name))
                .map(|name| Arc::from([name]))
                .collect(),
            _ => vec![names.collect()],
        };
        let mut callers = Vec::new();
        for policies in sets {
            let mut all = BTreeSet::from([Assumed::new()]);
            let mut add = |assumed: Assumed| {
                let bytes = weight::of_metadata(&assumed);
                if all.insert(assumed) { memory.add(bytes) } else { Ok(()) }
            };
            for (_, reduced) in self.among(&policies).filter(|_| subject.is_collective()) {
                for text in &reduced.templates {
                    for mut assumed in paths.iter().filter_map(|path| template::solve(text, path)) {
                        assumed.retain(|selector, _| !subject.knows(selector));
                        add(assumed)?;
                    }
                }
                let of_groups = reduced
                    .selectors
                    .iter()
                    .filter(|one| paths.is_empty() && template::group_of(one).is_some());
                for one in of_groups.filter(|one| !subject.knows(one)) {
                    add(Assumed::from([(one.clone(), "*".to_owned())]))?;
                }
            }
            callers.extend(
                all.into_iter().map(|assumed| Caller { policies: policies.clone(), assumed }),
            );
        }
        callers.sort_by_key(|caller| caller.assumed.len());
        Ok(callers)
    }

    /// Compiles a caller's ACL in `namespace`, or returns it from the cache. `namespace` must be
    /// the namespace of the policies, or a descendant of it.
    pub(crate) fn acl(
        &mut self,
        reader: &mut Reader<'_>,
        groups: &Groups,
        subject: &mut Subject,
        caller: &Caller,
        namespace: &NamespaceRecord,
    ) -> Result<Compiled, Error> {
        if let Some(token) = &subject.inheriting {
            let mut key = vec![
                rows::encode(&token.login_private),
                namespace.path.clone(),
                token.entity_id.clone(),
            ];
            key.extend_from_slice(&token.policies);
            return self.cached(key, |this| this.compile_inheriting(reader, token, namespace));
        }
        let selectors: Vec<&String> =
            self.among(&caller.policies).flat_map(|(_, one)| &one.selectors).collect();
        if selectors.iter().any(|selector| template::needs_resolving(selector)) {
            subject.resolve(&mut reader.tx)?;
        }
        let assumes = subject.is_collective() && !selectors.is_empty();
        let assumed = assumes.then(|| assume(groups, subject, &selectors, &caller.assumed));
        let view = assumed.as_ref().or(subject.entity.as_ref());

        // The empty strings separate the parts, and these keys from those of inheriting tokens.
        let mut key = vec![String::new(), namespace.path.clone()];
        key.extend(self.among(&caller.policies).map(|(name, _)| name.clone()));
        key.push(String::new());
        let focus = self.focus.as_ref().filter(|_| self.is_focused(caller));
        for selector in selectors {
            let value = view.and_then(|view| view.value(selector)).unwrap_or_default();
            let is_unrelated =
                focus.is_some_and(|focus| template::cannot_match(value, &focus.paths));
            key.push(if is_unrelated { String::new() } else { ["=", value].concat() });
        }
        self.cached(key, |this| Ok(this.compile(caller, view, namespace, reader.now_ms)))
    }

    fn compile(
        &self,
        caller: &Caller,
        view: Option<&IdentityView>,
        namespace: &NamespaceRecord,
        now_ms: u64,
    ) -> Arc<Acl> {
        let base = self.base(namespace);
        let policies = self.among(&caller.policies).map(|(_, reduced)| {
            match base.is_empty() || reduced.revision.reaches(namespace.made_after) {
                true => reduced.policy.clone(),
                false => Arc::new(Policy::clone(&reduced.policy).without_capabilities()),
            }
        });
        Arc::new(Acl::compile(&policies.collect::<Vec<_>>(), view, now_ms).for_namespace(base))
    }

    /// Compiles the ACL of a token that inherits restrictions from its creators. They may belong to
    /// other entities and namespaces, so the kernel does the work.
    fn compile_inheriting(
        &self,
        reader: &mut Reader<'_>,
        token: &TokenRecord,
        namespace: &NamespaceRecord,
    ) -> Result<Arc<Acl>, Error> {
        let mut tx = transaction::aside(&reader.kernel.barrier, &mut reader.tx);
        if let Some((name, text)) = self.draft.clone() {
            rows::write(
                &mut tx,
                &rows::policy(&name),
                &PolicyRecord { text, ..PolicyRecord::default() },
            )?;
        }
        authorization::uncached_token_acl(reader.kernel, token, namespace, reader.now_ms, &mut tx)
    }

    fn cached(
        &mut self,
        key: Vec<String>,
        compile: impl FnOnce(&Self) -> Result<Arc<Acl>, Error>,
    ) -> Result<Compiled, Error> {
        if let Some(compiled) = self.acls.get(&key)? {
            return Ok(compiled);
        }
        self.compilations += 1;
        let compiled = Compiled { acl: compile(self)?, id: self.compilations };
        let bytes =
            layers(&compiled.acl).map(Acl::weight).sum::<usize>() + weight::of_strings(&key);
        self.acls.insert(key, compiled, bytes)
    }

    fn among<'a>(
        &'a self,
        names: &'a [String],
    ) -> impl Iterator<Item = (&'a String, &'a Arc<Reduced>)> {
        names.iter().filter_map(|name| self.policies.get_key_value(name))
    }
}

/// Iterates over an ACL and the ACLs of the token's creators, whose restrictions it inherits.
pub(crate) fn layers(acl: &Acl) -> impl Iterator<Item = &Acl> {
    std::iter::once(acl).chain(acl.ancestors().iter().map(conclave_policy::Ancestor::acl))
}

/// Returns the path patterns that an ACL, or one that it inherits, denies because a template could
/// not be rendered.
pub(crate) fn withheld(acl: &Acl) -> BTreeSet<String> {
    layers(acl).flat_map(Acl::withheld_prefixes).map(|prefix| [prefix, "*"].concat()).collect()
}

/// Builds the identity with which templates are rendered for a group or role: it has the assumed
/// values, and placeholders for the rest. Groups and a role's entity keep their real values.
fn assume(
    groups: &Groups,
    subject: &Subject,
    selectors: &[&String],
    assumed: &Assumed,
) -> IdentityView {
    let named = assumed.keys().filter_map(|selector| groups.find(template::group_of(selector)?));
    let direct: Vec<_> = named.chain(subject.groups.iter().copied()).collect();
    let new = || IdentityView { groups: groups.views(&direct), ..IdentityView::default() };
    let mut view = subject.entity.clone().unwrap_or_else(new);
    for &selector in selectors.iter().filter(|it| subject.entity.is_none() || !subject.knows(it)) {
        if let Some(field) = template::field(&mut view, selector) {
            let value = subject.known.get(selector).or_else(|| assumed.get(selector));
            *field = value.cloned().unwrap_or_else(|| template::placeholder(selector));
        }
    }
    view
}
