//! Stored policies, and what a token's policies amount to.
//!
//! Whatever can change the rights of a token that is there also rewrites the `authority` row. A
//! request reads that one row instead of every policy of its token, its entity and the entity's
//! groups, which makes it a condition of the commit, and finds what was compiled before under the
//! row's revision.
//!
//! A name may have slashes: `team/reader` is a row `reader` in a directory `team`. What is no name
//! can stand in a token all the same, and then means a policy that is not there.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use conclave_barrier::{NamespaceId, Path, Transaction};
use prost::Message;

use crate::identity::{self, Holder};
pub(crate) use crate::policy::TEXT_BYTES_MAX;
use crate::policy::{Acl, Policy, weight};
use crate::token::{DEFAULT_POLICY, ROOT_POLICY, WRAPPING_POLICY};
use crate::{Error, errors, rows};

/// Standings of a namespace that are kept; at the bound all are dropped.
const COMPILED_MAX: usize = 4096;

/// What is kept may weigh so much in all namespaces; above it the heaviest loses all that it has.
const WEIGHT_MAX: usize = 128 << 20;

/// Namespaces of which any are kept; at the bound all are dropped.
const NAMESPACES_MAX: usize = 1024;

/// The longest name.
pub(crate) const NAME_BYTES_MAX: usize = 512;

/// The most segments of a name.
const NAME_SEGMENTS_MAX: usize = 16;

/// Names in one answer.
const NAMES_MAX: usize = 100_000;

/// A policy as it is stored. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct PolicyRecord {
    /// As it was written.
    #[prost(string, tag = "1")]
    pub(crate) text: String,
    /// When.
    #[prost(uint64, tag = "2")]
    pub(crate) modified_ms: u64,
    /// Counts the writes under this name.
    #[prost(uint64, tag = "3")]
    pub(crate) version: u64,
    /// Whether the next write must name this version.
    #[prost(bool, tag = "4")]
    pub(crate) cas_required: bool,
    /// From when on it is as if it were not there; 0: never.
    #[prost(uint64, tag = "5")]
    pub(crate) expires_ms: u64,
    /// Whether it applies in namespaces that are created after it. Not set by version 0.1.0, whose
    /// policies must not widen by an upgrade.
    #[prost(bool, tag = "6")]
    pub(crate) covers_later_namespaces: bool,
}

impl PolicyRecord {
    fn lives(&self, now_ms: u64) -> bool {
        self.expires_ms == 0 || now_ms < self.expires_ms
    }
}

/// What a token amounts to.
#[derive(Clone)]
pub(crate) struct Standing {
    pub(crate) acl: Arc<Acl>,
    /// Who holds it; none where it stands for nobody.
    pub(crate) holder: Option<Arc<Holder>>,
}

/// The namespace that a token is used in, where that is below its own.
pub(crate) struct Below<'a> {
    pub(crate) id: NamespaceId,
    /// Its path from the token's namespace, with its slash.
    pub(crate) path: &'a str,
    /// Policies written until then give nothing in it; what they keep back holds.
    pub(crate) made_after: u64,
}

/// The revision at which a policy was written last; 0 for what is built in.
#[derive(Clone, Copy, Default)]
pub(crate) struct Written(u64);

impl Written {
    /// Of the policy with this name. `root` and a policy that covers later namespaces count as newer
    /// than everything.
    pub(crate) fn of(tx: &mut Transaction, name: &str) -> Result<Self, Error> {
        if name == ROOT_POLICY
            || load_even_ended(tx, name)?.is_some_and(|record| record.covers_later_namespaces)
        {
            return Ok(Self(u64::MAX));
        }
        tx.revision_of(&rows::policy(name)).map(Self).map_err(errors::from_barrier)
    }

    /// Whether the policy grants anything in a child namespace that was created after this revision.
    pub(crate) fn reaches(self, made_after: u64) -> bool {
        self.0 > made_after
    }
}

/// What was worked out at one revision of the authority row of a namespace.
#[derive(Default)]
struct Compiled {
    revision: u64,
    count: usize,
    /// Of all that was put in, in bytes.
    weight: usize,
    /// By the namespace where a token is used.
    places: BTreeMap<NamespaceId, Places>,
}

#[derive(Default)]
struct Places {
    /// By entity, and by the policies that the token has itself.
    rights: BTreeMap<String, BTreeMap<Vec<String>, Standing>>,
    /// Policies that say the same whoever asks, by all the names that count.
    acls: BTreeMap<Vec<String>, Arc<Acl>>,
}

/// Compiled policies by what stands in a token.
#[derive(Default)]
pub(crate) struct PolicyCache {
    /// By the namespace whose policies they are. Bounded by [`NAMESPACES_MAX`] and [`WEIGHT_MAX`].
    newest: Mutex<BTreeMap<NamespaceId, Compiled>>,
}

impl PolicyCache {
    /// What a token with these policies and this entity may do, in this transaction's view and
    /// namespace. Names without a policy add nothing. The token of an entity that is gone or disabled is
    /// refused.
    pub(crate) fn rights(
        &self,
        tx: &mut Transaction,
        names: &[String],
        entity_id: &str,
        now_ms: u64,
    ) -> Result<Standing, Error> {
        self.rights_below(tx, None, names, entity_id, now_ms)
    }

    /// The same in a namespace below, by the policies of the one that the transaction is in.
    pub(crate) fn rights_below(
        &self,
        tx: &mut Transaction,
        below: Option<&Below<'_>>,
        names: &[String],
        entity_id: &str,
        now_ms: u64,
    ) -> Result<Standing, Error> {
        let revision = tx.revision_of(&rows::authority()).map_err(errors::from_barrier)?;
        let place = (tx.namespace(), below.map_or(tx.namespace(), |below| below.id));
        if let Some(rights) = self.find(place, revision, names, entity_id, now_ms) {
            return Ok(rights);
        }
        let holder = match entity_id {
            "" => None,
            id => Some(identity::holder(tx, id)?.ok_or_else(errors::permission_denied)?),
        };
        let all = holder.as_ref().map_or(Cow::Borrowed(names), |holder| holder.with(names));
        let acl = match self.find_shared(place, revision, &all, now_ms) {
            Some(acl) => acl,
            None => self.compile(tx, (revision, below), &all, holder.as_ref(), now_ms)?,
        };
        let rights = Standing { acl, holder: holder.map(Arc::new) };
        // One that says the same to everybody was weighed when it was compiled.
        let is_shared = self.find_shared(place, revision, &all, now_ms);
        let is_shared = is_shared.is_some_and(|acl| Arc::ptr_eq(&acl, &rights.acl));
        let of_acl = if is_shared { 0 } else { rights.acl.weight() };
        let of_holder = rights.holder.as_deref().map_or(0, Holder::weight);
        self.keep(place, revision, of_acl + of_holder + weight::of_strings(names), |kept| {
            let of_entity = kept.rights.entry(entity_id.to_owned()).or_default();
            of_entity.insert(names.to_vec(), rights.clone());
        });
        Ok(rights)
    }

    fn compile(
        &self,
        tx: &mut Transaction,
        (revision, below): (u64, Option<&Below<'_>>),
        names: &[String],
        holder: Option<&Holder>,
        now_ms: u64,
    ) -> Result<Arc<Acl>, Error> {
        let mut policies = Vec::with_capacity(names.len());
        for name in names {
            let Some(policy) = load_parsed(tx, name)? else { continue };
            let gives = match below {
                Some(below) => Written::of(tx, name)?.reaches(below.made_after),
                None => true,
            };
            policies.push(Arc::new(if gives { policy } else { policy.without_capabilities() }));
        }
        let acl = Acl::compile(&policies, holder.map(|holder| &holder.view), now_ms);
        let acl = Arc::new(acl.for_namespace(below.map_or("", |below| below.path)));
        if !policies.iter().any(|policy| policy.is_templated()) {
            let place = (tx.namespace(), below.map_or(tx.namespace(), |below| below.id));
            self.keep(place, revision, acl.weight() + weight::of_strings(names), |kept| {
                kept.acls.insert(names.to_vec(), acl.clone());
            });
        }
        Ok(acl)
    }

    /// Whether a policy with this name is there.
    pub(crate) fn exists(
        &self,
        tx: &mut Transaction,
        name: &str,
        now_ms: u64,
    ) -> Result<bool, Error> {
        Ok(name == ROOT_POLICY || load(tx, name, now_ms)?.is_some())
    }

    fn find(
        &self,
        (of, used_in): (NamespaceId, NamespaceId),
        revision: u64,
        names: &[String],
        entity_id: &str,
        now_ms: u64,
    ) -> Option<Standing> {
        let newest = self.newest.lock().unwrap_or_else(PoisonError::into_inner);
        let compiled = newest.get(&of).filter(|compiled| compiled.revision == revision)?;
        let of_entity = compiled.places.get(&used_in)?.rights.get(entity_id)?;
        of_entity.get(names).filter(|rights| holds(&rights.acl, now_ms)).cloned()
    }

    fn find_shared(
        &self,
        (of, used_in): (NamespaceId, NamespaceId),
        revision: u64,
        names: &[String],
        now_ms: u64,
    ) -> Option<Arc<Acl>> {
        let newest = self.newest.lock().unwrap_or_else(PoisonError::into_inner);
        let compiled = newest.get(&of).filter(|compiled| compiled.revision == revision)?;
        let acl = compiled.places.get(&used_in)?.acls.get(names)?;
        holds(acl, now_ms).then(|| acl.clone())
    }

    /// `weight`: of what `put` adds. Room is made before, so that what is heavier than the bound
    /// by itself is kept until the next comes.
    fn keep(
        &self,
        (of, used_in): (NamespaceId, NamespaceId),
        revision: u64,
        weight: usize,
        put: impl FnOnce(&mut Places),
    ) {
        let mut newest = self.newest.lock().unwrap_or_else(PoisonError::into_inner);
        if newest.len() >= NAMESPACES_MAX && !newest.contains_key(&of) {
            newest.clear();
        }
        make_room(&mut newest);
        let compiled = newest.entry(of).or_default();
        if revision < compiled.revision {
            return;
        }
        if revision > compiled.revision || compiled.count >= COMPILED_MAX {
            *compiled = Compiled { revision, ..Compiled::default() };
        }
        compiled.count += 1;
        compiled.weight += weight;
        put(compiled.places.entry(used_in).or_default());
    }
}

/// Who fills the cache does not make other namespaces compile anew.
fn make_room(newest: &mut BTreeMap<NamespaceId, Compiled>) {
    while newest.values().map(|compiled| compiled.weight).sum::<usize>() > WEIGHT_MAX
        && let Some(heaviest) = newest.values_mut().max_by_key(|compiled| compiled.weight)
    {
        *heaviest = Compiled { revision: heaviest.revision, ..Compiled::default() };
    }
}

/// Whether none of its rules has ended since.
fn holds(acl: &Acl, now_ms: u64) -> bool {
    acl.valid_until_ms().is_none_or(|end_ms| now_ms < end_ms)
}

/// The policy with this name. `default` is there until somebody writes another.
pub(crate) fn load(
    tx: &mut Transaction,
    name: &str,
    now_ms: u64,
) -> Result<Option<PolicyRecord>, Error> {
    Ok(load_even_ended(tx, name)?.filter(|record| record.lives(now_ms)))
}

fn load_even_ended(tx: &mut Transaction, name: &str) -> Result<Option<PolicyRecord>, Error> {
    if !is_name(name) {
        return Ok(None);
    }
    if name == WRAPPING_POLICY {
        return Ok(Some(PolicyRecord { text: WRAPPING_TEXT.into(), ..PolicyRecord::default() }));
    }
    match tx.get(&rows::policy(name)).map_err(errors::from_barrier)? {
        Some(row) => PolicyRecord::decode(row.value)
            .map(Some)
            .map_err(|error| Error::internal(format!("a policy cannot be read: {error}"))),
        None if name == DEFAULT_POLICY => {
            Ok(Some(PolicyRecord { text: DEFAULT_TEXT.into(), ..PolicyRecord::default() }))
        }
        None => Ok(None),
    }
}

/// Its rules end with it, so that what is compiled of them knows when it must be compiled anew.
fn load_parsed(tx: &mut Transaction, name: &str) -> Result<Option<Policy>, Error> {
    if name == ROOT_POLICY {
        return Ok(Some(Policy::root()));
    }
    let Some(record) = load_even_ended(tx, name)? else { return Ok(None) };
    let parsed = Policy::parse(name, &record.text)
        .map_err(|error| Error::internal(format!("a stored policy does not parse: {error}")))?;
    Ok(Some(if record.expires_ms == 0 { parsed } else { parsed.expiring_at(record.expires_ms) }))
}

/// Whether a policy can have this name.
pub(crate) fn is_name(name: &str) -> bool {
    name.len() <= NAME_BYTES_MAX
        && name.split('/').count() <= NAME_SEGMENTS_MAX
        && conclave_mount::path::check(name).is_ok()
}

/// Stores a policy, under the next version. `parsed`: its text.
pub(crate) fn put(
    tx: &mut Transaction,
    name: &str,
    record: PolicyRecord,
    parsed: &Policy,
) -> Result<(), Error> {
    if parsed.depends_on_logins() {
        let row = rows::policies_on_logins();
        tx.put(&row, Bytes::new()).map_err(errors::from_barrier)?;
    }
    let version = load_even_ended(tx, name)?.map_or(0, |record| record.version) + 1;
    let record = PolicyRecord { version, ..record };
    tx.put(&rows::policy(name), record.encode_to_vec().into()).map_err(errors::from_barrier)?;
    touch(tx)
}

/// Removes a policy; no error where it is not there.
pub(crate) fn delete(tx: &mut Transaction, name: &str) -> Result<(), Error> {
    if !is_name(name) {
        return Ok(());
    }
    tx.delete(&rows::policy(name)).map_err(errors::from_barrier)?;
    touch(tx)
}

/// The names of all policies, `root` and `default` among them, sorted. One that has ended keeps its
/// name until it is written or removed.
pub(crate) fn names(tx: &mut Transaction) -> Result<Vec<String>, Error> {
    let mut names = vec![ROOT_POLICY.to_owned(), DEFAULT_POLICY.to_owned()];
    collect_names(tx, &rows::policies(), "", &mut names)?;
    names.sort_unstable();
    names.dedup();
    Ok(names)
}

/// The depth is bounded where names are made.
fn collect_names(
    tx: &mut Transaction,
    directory: &Path,
    prefix: &str,
    names: &mut Vec<String>,
) -> Result<(), Error> {
    let limit = NAMES_MAX.saturating_sub(names.len());
    let page = tx.list(directory, None, limit).map_err(errors::from_barrier)?;
    for name in page.names {
        if names.len() >= NAMES_MAX {
            return Ok(());
        }
        let whole = [prefix, &name].concat();
        match name.strip_suffix('/') {
            None => names.push(whole),
            Some(below) => {
                let mut directory = directory.clone();
                directory.segments.push(below.to_owned());
                collect_names(tx, &directory, &whole, names)?;
            }
        }
    }
    Ok(())
}

/// Whether any policy was ever written whose paths depend on what auth methods tell at logins. Where none
/// was, a login with other words changes nobody's rights.
pub(crate) fn depend_on_logins(tx: &mut Transaction) -> Result<bool, Error> {
    Ok(tx.get(&rows::policies_on_logins()).map_err(errors::from_barrier)?.is_some())
}

/// Standing that tokens have may have changed.
pub(crate) fn touch(tx: &mut Transaction) -> Result<(), Error> {
    tx.put(&rows::authority(), Bytes::new()).map_err(errors::from_barrier)
}

/// What every token may do: look after itself, its own cubbyhole, and what it was wrapped.
const DEFAULT_TEXT: &str = r#"# What every token may do unless it is made without this policy.

# Look after itself.
path "auth/token/lookup-self" {
  capabilities = ["read", "update"]
}
path "auth/token/renew-self" {
  capabilities = ["update"]
}
path "auth/token/revoke-self" {
  capabilities = ["update"]
}

# Ask what it may do.
path "sys/capabilities-self" {
  capabilities = ["update"]
}
path "sys/internal/ui/resultant-acl" {
  capabilities = ["read"]
}

# Keep what is its own.
path "cubbyhole/*" {
  capabilities = ["create", "read", "update", "delete", "list"]
}
path "sys/sessions/open" {
  capabilities = ["update"]
}
path "sys/sessions/close" {
  capabilities = ["update"]
}

# Log in to applications that let people log in here.
path "identity/oidc/provider/+/authorize" {
  capabilities = ["read", "update"]
}

# Look up, renew and end what was lent to it, by its id.
path "sys/leases/lookup" {
  capabilities = ["update"]
}
path "sys/leases/renew" {
  capabilities = ["update"]
}
path "sys/renew" {
  capabilities = ["update"]
}

# Check the status of a request that needs approval.
path "sys/control-group/request" {
  capabilities = ["update"]
}

# Pass things on.
path "sys/wrapping/wrap" {
  capabilities = ["update"]
}
path "sys/wrapping/lookup" {
  capabilities = ["update"]
}
path "sys/wrapping/unwrap" {
  capabilities = ["update"]
}
path "sys/tools/hash" {
  capabilities = ["update"]
}
path "sys/tools/hash/*" {
  capabilities = ["update"]
}
path "sys/tools/random" {
  capabilities = ["update"]
}
path "sys/tools/random/*" {
  capabilities = ["update"]
}
"#;

/// What a wrapping token may do, which nobody can change: open what it wraps. Who could `rewrap` could keep it
/// for ever, and it would look untouched.
const WRAPPING_TEXT: &str = r#"path "cubbyhole/response" {
  capabilities = ["read"]
}
path "sys/wrapping/unwrap" {
  capabilities = ["update"]
}
"#;

#[cfg(test)]
mod tests {
    use conclave_barrier::ledger::Ledger;

    use super::*;
    use crate::testing::Bench;

    /// The layout on disk.
    #[test]
    fn golden_layout() {
        let record = PolicyRecord {
            text: "t".into(),
            modified_ms: 1,
            version: 2,
            cas_required: true,
            expires_ms: 3,
            covers_later_namespaces: true,
        };
        assert_eq!(hex::encode(record.encode_to_vec()), "0a017410011802200128033001");
    }

    /// Every set of names is compiled by itself, and names without a policy cost nothing to make up.
    #[test]
    fn heavy_policies_do_not_pile_up() {
        let bench = Bench::new();
        let rule = |number| format!("path \"{number}\" {{ capabilities = [\"read\"] }}\n");
        let text: String = (0..10_000).map(rule).collect();
        bench.write("sys/policies/acl/heavy", &serde_json::json!({"policy": text})).unwrap();

        let cache = PolicyCache::default();
        let compile = |number: usize| {
            let mut tx = bench.barrier.transaction(bench.ledger.view());
            let names = ["heavy".to_owned(), number.to_string()];
            Arc::downgrade(&cache.rights(&mut tx, &names, "", 0).unwrap().acl)
        };
        let first = compile(0);
        let fitting = WEIGHT_MAX / first.upgrade().unwrap().weight();
        let others: Vec<_> = (1..fitting).map(compile).collect();
        assert!(first.upgrade().is_some(), "there is room so far");
        let last = compile(fitting);
        assert!(others.iter().chain([&first]).all(|acl| acl.upgrade().is_none()));
        assert!(last.upgrade().is_some(), "what is in use is not compiled for each request");
    }

    #[test]
    fn the_heaviest_namespace_makes_room() {
        let compiled = |weight| Compiled { revision: 7, weight, ..Compiled::default() };
        let [light, heavy] = [1, 2].map(|number| NamespaceId([number; 16]));
        let mut newest = BTreeMap::from([(light, compiled(1)), (heavy, compiled(WEIGHT_MAX))]);
        make_room(&mut newest);
        assert_eq!((newest[&light].weight, newest[&heavy].weight), (1, 0));
        assert_eq!(newest[&heavy].revision, 7, "an older view must not fill it again");
    }

    #[test]
    fn the_policies_of_every_cluster_parse() {
        assert!(Policy::parse(DEFAULT_POLICY, DEFAULT_TEXT).is_ok());
        assert!(Policy::parse(WRAPPING_POLICY, WRAPPING_TEXT).is_ok());
    }
}
