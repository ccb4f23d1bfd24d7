//! The three-way merge of an object's settings, which takes only the changes that remove access.

use conclave_kernel::{Error, policy_store};
use conclave_lost_writes::AreaContext;
use conclave_mount::Networks;
use conclave_mount::pattern::matches_glob;
use conclave_mount::repair::LostRow;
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
    pub(crate) command: Option<String>,
}

/// How a field restricts. Vault's API gives a name the same meaning everywhere.
enum Meaning {
    Policies,
    /// A caller must match one entry.
    Allowed,
    /// The same, but an empty list allows everyone.
    Bound,
    /// `true` restricts.
    Requirement,
    /// `false` restricts.
    Permission,
    /// A smaller number restricts, but 0 selects a default.
    Limit,
    Label,
    Unknown,
}

impl Meaning {
    fn of(field: &str) -> Self {
        match field {
            // GitHub's mappings have their policies in `value`.
            "policies" | "token_policies" | "allowed_policies" | "value" => Self::Policies,
            "assignments" | "entity_ids" | "group_ids" | "redirect_uris" | "allowed_client_ids" => {
                Self::Allowed
            }
            "bind_secret_id"
            | "disabled"
            | "disallow_reauthentication"
            | "enforce_hostnames"
            | "require_cn" => Self::Requirement,
            "name" | "display_name" => Self::Label,
            "allowed_policies_glob" => Self::Unknown,
            "cidr_list" => Self::Bound,
            _ if field.starts_with("allow_") => Self::Permission,
            _ if field.contains("bound_") || field.starts_with("allowed_") => Self::Bound,
            _ if ["ttl", "period", "num_uses"].iter().any(|it| field.ends_with(it)) => Self::Limit,
            _ => Self::Unknown,
        }
    }
}

impl Merge {
    pub(crate) async fn of(
        cx: &mut AreaContext<'_>,
        holder: Holder<'_>,
        Versions { base, old, current }: Versions<'_>,
    ) -> Result<Self, Error> {
        let (mut merge, has_base) = (Self::default(), !base.is_null());
        let is_engine = cx.mount.is_some_and(|mount| !mount.is_auth());
        for (field, old) in old.as_object().into_iter().flatten() {
            let values = Versions { base: &base[field], old, current: &current[field] };
            // A deprecated name is shown only after it was written.
            let is_alias = !current[format!("token_{field}")].is_null();
            if old == values.base || old == values.current || is_alias {
                continue;
            }
            match if has_base { Meaning::of(field) } else { Meaning::Unknown } {
                Meaning::Policies => merge.policies(cx, holder, field, &values).await?,
                Meaning::Allowed => merge.list(field, &values, true),
                // In a secrets engine, an empty list may allow everything or nothing.
                Meaning::Bound if is_engine && entries(old).is_empty() => {
                    merge.unproven.push(field.clone())
                }
                Meaning::Bound if old.is_array() || (is_engine && !field.ends_with("selector")) => {
                    merge.list(field, &values, false)
                }
                Meaning::Requirement if *old == true => merge.set(field, old.clone()),
                Meaning::Permission if *old == false => merge.set(field, old.clone()),
                Meaning::Limit if values.is_lowered() => merge.set(field, old.clone()),
                Meaning::Limit if *values.current == 0 => merge.unproven.push(field.clone()),
                Meaning::Requirement | Meaning::Permission | Meaning::Limit | Meaning::Label => {
                    merge.has_rest = true
                }
                Meaning::Bound | Meaning::Unknown => merge.unproven.push(field.clone()),
            }
        }
        Ok(merge)
    }

    /// Records that the changes could not be written.
    pub(crate) fn refuse(&mut self) {
        self.unproven.extend(std::mem::take(&mut self.changes).into_iter().map(|(name, _)| name));
    }

    /// Claims the row only if nothing is left to restore.
    pub(crate) fn report(mut self, lost: &mut LostRow<'_>, object: &str) {
        self.unproven.sort_unstable();
        self.unproven.dedup();
        if !self.unproven.is_empty() {
            let fields = self.unproven.join(", ");
            let consequence = format!(
                "The old cluster changed {fields}; that is not applied, because it may also grant access."
            );
            lost.report(match self.command.take() {
                Some(command) => findings::unapplied(object, consequence).command(command),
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

    fn list(&mut self, field: &str, values: &Versions<'_>, may_be_empty: bool) {
        let (mut kept, taken, added) = values.entries();
        let old = entries(values.old);
        for (own, theirs) in taken.iter().flat_map(|own| old.iter().map(move |it| (own, it))) {
            let shared = if field.contains("cidr") {
                shared_network(own, theirs)
            } else if may_include(field, own, theirs) || may_include(field, theirs, own) {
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
        } else if field.ends_with("bound_cidrs") && entries(values.current).is_empty() {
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

    async fn policies(
        &mut self,
        cx: &mut AreaContext<'_>,
        holder: Holder<'_>,
        field: &str,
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
        if field == "allowed_policies" && kept.is_empty() {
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
    /// The current entries that the old cluster kept, those that it took, and the ones it added.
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

/// The smaller of two CIDR blocks, if they overlap.
fn shared_network<'a>(one: &'a String, other: &'a String) -> Option<&'a String> {
    let parse = |it: &String| Networks::parse(std::slice::from_ref(it)).ok();
    let (first, second) = parse(one).zip(parse(other))?;
    if second.cover(&first) { Some(one) } else { first.cover(&second).then_some(other) }
}

/// Whether globs and subdomains count depends on the engine and the role.
fn may_include(field: &str, wide: &str, narrow: &str) -> bool {
    matches_glob(wide, narrow)
        || (field.ends_with("domains") && narrow.ends_with(&format!(".{wide}")))
}

/// The entries of a list, or of a comma-separated string.
pub(crate) fn entries(value: &Value) -> Vec<String> {
    let listed = value.as_array().into_iter().flatten().filter_map(Value::as_str);
    let all = listed.chain(value.as_str().into_iter().flat_map(|it| it.split(',').map(str::trim)));
    all.filter(|it| !it.is_empty()).map(String::from).collect()
}
