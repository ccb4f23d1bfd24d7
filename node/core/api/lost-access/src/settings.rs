//! The three-way merge of an object's settings, which takes only the changes that remove access.

use conclave_kernel::{Error, policy_store};
use conclave_lost_writes::AreaContext;
use conclave_mount::internal::{Meaning, three_way};
use conclave_mount::pattern::matches_glob;
use conclave_mount::repair::{LostRow, Remedy};
use conclave_mount::{Networks, Route};
use serde_json::{Map, Value};

use crate::findings;
use crate::holders::Holder;
use crate::restrictions::{Restrictions, only_denies, stored_name};

/// An object's settings, or one of them, in the three states.
pub(crate) struct Versions<'a> {
    /// `null` if it is unknown.
    pub(crate) base: &'a Value,
    pub(crate) old: &'a Value,
    pub(crate) current: &'a Value,
}

#[derive(Default)]
pub(crate) struct Merge {
    /// The fields to write.
    pub(crate) changes: Map<String, Value>,
    /// The fields with a change that may restrict, but cannot be applied.
    pub(crate) unproven: Vec<String>,
    /// Whether there are other changes, such as grants.
    pub(crate) has_rest: bool,
    /// What applies the unproven changes, if a restore cannot.
    pub(crate) remedy: Option<Remedy>,
}

impl Merge {
    /// Compares the three versions field by field, and selects the old cluster's changes that only
    /// remove access. `route` writes the object, and its request type declares how each field
    /// restricts.
    pub(crate) async fn of(
        cx: &mut AreaContext<'_>,
        (holder, route): (Holder<'_>, Option<Route>),
        Versions { base, old, current }: Versions<'_>,
    ) -> Result<Self, Error> {
        // Without a base, nothing tells which side made a change.
        let (mut merge, route) = (Self::default(), route.filter(|_| !base.is_null()));
        let differences = three_way::compare(base, old, current);
        for difference in differences.iter().filter(|it| old.get(it.field).is_some()) {
            let (field, old) = (&difference.field.to_owned(), difference.old);
            let values = Versions { base: difference.fork, old, current: difference.current };
            let meaning = route.and_then(|it| Meaning::of(&it, field)).unwrap_or(Meaning::Other);
            match meaning {
                Meaning::Policies | Meaning::AllowedPolicies => {
                    merge.policies(cx, holder, (field, meaning), &values).await?
                }
                Meaning::AllowList => merge.list((field, meaning), &values),
                Meaning::Bound | Meaning::BoundNetworks if old.is_array() => {
                    merge.list((field, meaning), &values)
                }
                Meaning::Scope | Meaning::ScopeNetworks | Meaning::ScopeDomains
                    if !entries(old).is_empty() =>
                {
                    merge.list((field, meaning), &values)
                }
                Meaning::Requirement if *old == true => merge.set(field, old.clone()),
                Meaning::Permission if *old == false => merge.set(field, old.clone()),
                Meaning::Limit if values.is_lowered() => merge.set(field, old.clone()),
                Meaning::Limit if *values.current == 0 => merge.unproven.push(field.clone()),
                Meaning::Requirement | Meaning::Permission | Meaning::Limit | Meaning::Neutral => {
                    merge.has_rest = true
                }
                _ => merge.unproven.push(field.clone()),
            }
        }
        Ok(merge)
    }

    /// Moves the selected changes to the unproven ones, because they could not be written.
    pub(crate) fn refuse(&mut self) {
        self.unproven.extend(std::mem::take(&mut self.changes).into_iter().map(|(name, _)| name));
    }

    /// Reports the applied and the unproven changes. If the old cluster's version has anything that
    /// was not applied, it declines the row, so that a later hook keeps it as a lost value.
    pub(crate) fn report(mut self, lost: &mut LostRow<'_>, object: &str) {
        self.unproven.sort_unstable();
        self.unproven.dedup();
        if !self.unproven.is_empty() {
            let fields = self.unproven.join(", ");
            let consequence = format!(
                "The old cluster changed {fields}; that is not applied, because it may also grant access."
            );
            lost.report(match self.remedy.take() {
                Some(remedy) => findings::unapplied(object, consequence).remedy(remedy),
                None => findings::not_written(object, consequence),
            });
        }
        if !self.changes.is_empty() {
            let fields = Vec::from_iter(self.changes.keys().cloned()).join(", ");
            let consequence =
                format!("The old cluster's restriction of {fields} applies here too.");
            lost.report(findings::restricted(object, consequence));
        }
        if self.has_rest || !self.unproven.is_empty() {
            lost.decline();
        }
    }

    fn set(&mut self, field: &str, value: Value) {
        self.changes.insert(field.into(), value);
    }

    /// Removes the entries that the old cluster removed, unless the shorter list could allow more.
    fn list(&mut self, (field, meaning): (&str, Meaning), values: &Versions<'_>) {
        let may_be_empty = meaning == Meaning::AllowList;
        let (mut kept, taken, added) = values.entries();
        let old = entries(values.old);
        for (own, theirs) in taken.iter().flat_map(|own| old.iter().map(move |it| (own, it))) {
            let shared = if matches!(meaning, Meaning::BoundNetworks | Meaning::ScopeNetworks) {
                shared_network(own, theirs)
            } else if may_include(meaning, own, theirs) || may_include(meaning, theirs, own) {
                self.unproven.push(field.into());
                Some(own)
            } else {
                None
            };
            let shared = shared.filter(|it| !kept.contains(it));
            kept.extend(shared.cloned());
        }
        if !may_be_empty && old.is_empty() {
            self.has_rest = true;
        } else if meaning == Meaning::BoundNetworks && entries(values.current).is_empty() {
            self.set(field, values.old.clone());
        } else if !may_be_empty && (kept.is_empty() || entries(values.base).is_empty()) {
            self.unproven.push(field.into());
        } else {
            self.has_rest |= added.iter().any(|it| !kept.contains(it));
            if taken.iter().any(|it| !kept.contains(it)) {
                self.set(field, values.encode(kept));
            }
        }
    }

    /// Merges a list of policies: removes those that the old cluster removed, unless that could
    /// lift a restriction, and adds those of its new ones that only deny.
    async fn policies(
        &mut self,
        cx: &mut AreaContext<'_>,
        holder: Holder<'_>,
        (field, meaning): (&str, Meaning),
        values: &Versions<'_>,
    ) -> Result<(), Error> {
        let (mut kept, taken, added) = values.entries();
        if !taken.is_empty() && !holder.may_lose(cx, &taken, &kept).await? {
            self.unproven.push(field.into());
            kept = entries(values.current);
            for name in taken {
                let others = Vec::from_iter(kept.iter().filter(|it| **it != name).cloned());
                if holder.may_lose(cx, &[name], &others).await? {
                    kept = others;
                }
            }
        }
        // Without this list, a token role allows all policies of its caller.
        if meaning == Meaning::AllowedPolicies && kept.is_empty() {
            self.unproven.push(field.into());
            return Ok(());
        }
        let mut others = Vec::new();
        for name in added {
            let policy = policy_store::load_parsed(cx.tx, &stored_name(&name))?;
            if policy.as_ref().is_some_and(only_denies) { &mut kept } else { &mut others }
                .push(name);
        }
        if !others.is_empty() {
            self.has_rest = true;
            if !Restrictions::load(cx).await?.uncovered_by(&others).is_empty() {
                self.unproven.push(field.into());
            }
        }
        if kept != entries(values.current) {
            self.set(field, values.encode(kept));
        }
        Ok(())
    }
}

impl Versions<'_> {
    /// Compares the versions of a list. Returns the current entries that stay, the current entries
    /// that the old cluster removed, and the entries that only it added.
    fn entries(&self) -> (Vec<String>, Vec<String>, Vec<String>) {
        let [base, old, current] = [self.base, self.old, self.current].map(entries);
        let added = old.iter().filter(|it| !base.contains(it) && !current.contains(it));
        let added = added.cloned().collect();
        let (kept, taken) =
            current.into_iter().partition(|it| old.contains(it) || !base.contains(it));
        (kept, taken, added)
    }

    fn encode(&self, list: Vec<String>) -> Value {
        if self.current.is_string() { list.join(",").into() } else { list.into() }
    }

    fn is_lowered(&self) -> bool {
        let numbers = self.old.as_u64().zip(self.current.as_u64());
        self.current == self.base && numbers.is_some_and(|(old, now)| (1..now).contains(&old))
    }
}

/// Returns the smaller of two CIDR blocks if one contains the other.
fn shared_network<'a>(one: &'a String, other: &'a String) -> Option<&'a String> {
    let parse = |it: &String| Networks::parse(std::slice::from_ref(it)).ok();
    let (first, second) = parse(one).zip(parse(other))?;
    if second.cover(&first) { Some(one) } else { first.cover(&second).then_some(other) }
}

/// Whether the list entry `wide` may match `narrow`, as a glob or a parent domain. That depends on
/// the engine and the role, so this assumes that both are enabled.
fn may_include(meaning: Meaning, wide: &str, narrow: &str) -> bool {
    matches_glob(wide, narrow)
        || (meaning == Meaning::ScopeDomains && narrow.ends_with(&format!(".{wide}")))
}

/// Returns the non-empty entries of a JSON list, or of a comma-separated string.
pub(crate) fn entries(value: &Value) -> Vec<String> {
    let listed = value.as_array().into_iter().flatten().filter_map(Value::as_str);
    let all = listed.chain(value.as_str().into_iter().flat_map(|it| it.split(',').map(str::trim)));
    all.filter(|it| !it.is_empty()).map(String::from).collect()
}
