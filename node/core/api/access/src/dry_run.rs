//! `sys/access/dry-run`: who would gain or lose what if a policy were written.
//!
//! One rule decides each path. Access therefore changes only where a changed rule decides, before
//! or after the write, and it suffices to compare examples of that rule's overlap with each other rule.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use conclave_budget::Charge;
use conclave_kernel::endpoint::Context;
use conclave_kernel::{Error, Response, policy_store};
use conclave_mount::fields::Integer;
use conclave_policy::{Acl, Capability, Policy, Position, RuleView, Source, weight};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::cache::Cache;
use crate::directory::{Directory, Holders};
use crate::evaluator::{Evaluator, layers, withheld};
use crate::groups::Groups;
use crate::page::Page;
use crate::pattern::{self, Area};
use crate::reader::Reader;
use crate::subject::{KINDS, Subject};
use crate::{probe, roles};

#[derive(Deserialize, JsonSchema)]
pub(crate) struct Body {
    /// The name of the policy, which need not exist.
    name: String,
    /// The new policy in HCL or JSON, optionally base64-encoded.
    policy: String,
    /// The `next` value of the previous page.
    after: Option<String>,
    /// The page size, up to 10,000. Defaults to 1,000.
    limit: Option<Integer>,
}

pub(crate) async fn serve(cx: &mut Context<'_>, body: Body) -> Result<Response, Error> {
    let mut page = Page::new(&KINDS, body.after, body.limit)?;
    let (name, home) = (body.name.to_lowercase(), cx.call.location.namespace.clone());
    let reader = &mut Reader::for_request(cx, page.memory()).await?;
    let (text, new) = conclave_sys_api::parse_policy(&name, &body.policy)?;
    page.warnings.extend(caveats(reader, &name)?);

    let old = policy_store::load_parsed(&mut reader.tx, &name)?;
    let (removed, added) =
        (rules_not_in(old.as_ref(), Some(&new)), rules_not_in(Some(&new), old.as_ref()));
    reader.charge(old.iter().flat_map(Policy::rules).map(|rule| rule.weight()).sum())?;
    let area = Area::new(removed.values().chain(added.values()).cloned());
    let names = reader.policy_names()?;
    let before = Evaluator::load(reader, home.clone(), names, &area).await?;
    let after = before.with_draft(reader, &name, text, new, &area)?;
    let directory = Directory::load(reader, &(&before.relevant() | &after.relevant())).await?;
    let roles = roles::load(reader, Some(&name)).await?;
    let roles = directory.roles(reader, roles).await?;
    roles::warn_of_unknown(reader, &home.path, &mut page).await?;

    let mut holders = Holders::new(&directory, BTreeSet::from([name.clone()]), roles);
    holders.add_batch_tokens(reader, &mut page).await?;
    let mut comparison =
        Comparison { name, before, after, removed, added, known: Cache::new(reader)? };
    while let Some(mut subject) = holders.next(reader).await? {
        let changes = comparison.of(reader, &directory.groups, &mut subject).await?;
        if changes.is_empty() {
            continue;
        }
        page.try_add(subject.kind.name(), &[&subject.name, &subject.id], || {
            let mut row = subject.view(&home.path, &subject.aliases(&mut reader.tx)?);
            row["changes"] = json!(Vec::from_iter(changes.iter().take(CHANGES_MAX)));
            row["truncated"] = (changes.len() > CHANGES_MAX).into();
            Ok(row)
        })?;
    }
    let summary = json!({"name": comparison.name, "complete": page.is_complete});
    page.into_response("subjects", summary)
}

/// Returns warnings about side effects of overwriting the policy `name`: it loses its expiry, or
/// starts to apply to newer child namespaces. Returns none for a new policy.
fn caveats(reader: &mut Reader<'_>, name: &str) -> Result<Vec<String>, Error> {
    let Some(old) = policy_store::load(&mut reader.tx, name, reader.now_ms)? else {
        return Ok(Vec::new());
    };
    let caveats = [
        (
            old.expires_ms > 0,
            "the stored policy expires; a write without an expiration makes it permanent",
        ),
        (
            old.version > 0 && !old.covers_later_namespaces,
            "a write also applies the policy to child namespaces that were created after it",
        ),
    ];
    Ok(caveats.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.into()).collect())
}

/// Finds the rules of `policy` that `other` lacks or has in another form. Returns a map from each
/// such rule's position in `policy` to the pattern of the paths that it can affect.
fn rules_not_in(policy: Option<&Policy>, other: Option<&Policy>) -> BTreeMap<Position, String> {
    fn by_path(policy: Option<&Policy>) -> BTreeMap<String, Vec<RuleView<'_>>> {
        let mut rules: BTreeMap<String, Vec<_>> = BTreeMap::new();
        policy
            .into_iter()
            .flat_map(Policy::rules)
            .for_each(|rule| rules.entry(rule.path.clone()).or_default().push(rule));
        rules
    }
    let (mut rules, others) = (by_path(policy), by_path(other));
    rules.retain(|path, rules| {
        let others =
            others.get(path).into_iter().flatten().map(|rule| (rule.grant, rule.expires_ms));
        others.ne(rules.iter().map(|rule| (rule.grant, rule.expires_ms)))
    });
    rules.values().flatten().map(|rule| (rule.position, pattern::reach(rule))).collect()
}

/// The difference on the paths of one pattern, where no other rule takes precedence.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct Change {
    path: String,
    gains: Vec<&'static str>,
    loses: Vec<&'static str>,
    /// The capabilities that stay, with other conditions.
    conditions_change: Vec<&'static str>,
}

struct Comparison {
    name: String,
    before: Evaluator,
    after: Evaluator,
    removed: BTreeMap<Position, String>,
    added: BTreeMap<Position, String>,
    /// Recent results, by the IDs of both ACLs.
    known: Cache<(u64, u64), Arc<[Change]>>,
}

impl Comparison {
    async fn of(
        &mut self,
        reader: &mut Reader<'_>,
        groups: &Groups,
        subject: &mut Subject,
    ) -> Result<BTreeSet<Change>, Error> {
        let (home, mut changes) = (self.before.home.clone(), BTreeSet::new());
        let memory = &mut reader.memory.part(0)?;
        let mut callers = self.before.callers(subject, &[], memory)?;
        callers.extend(self.after.callers(subject, &[], memory)?);
        for caller in callers {
            reader.step().await?;
            let before = self.before.acl(reader, groups, subject, &caller, &home)?;
            let after = self.after.acl(reader, groups, subject, &caller, &home)?;
            let found = match self.known.get(&(before.id, after.id))? {
                Some(known) => known,
                None => {
                    let found = self.compare(reader, &before.acl, &after.acl).await?;
                    let bytes = found.iter().map(|change| CHANGE_BYTES + change.path.len()).sum();
                    self.known.insert((before.id, after.id), found.into(), bytes)?
                }
            };
            changes.extend(found.iter().cloned());
            if changes.len() > CHANGES_MAX {
                break;
            }
        }
        Ok(changes)
    }

    async fn compare(
        &self,
        reader: &mut Reader<'_>,
        before: &Acl,
        after: &Acl,
    ) -> Result<Vec<Change>, Error> {
        let (changed, all) = self.patterns(before, after);
        // With inherited restrictions, a rule of each layer takes part in a decision.
        let rounds = layers(before).count() + layers(after).count() - 1;
        let mut found = Differences::default();
        let pattern_bytes = all.iter().chain(&changed).map(|it| weight::of_strings(&[it])).sum();
        let mut kept = reader.memory.part(pattern_bytes)?;
        for own in changed {
            let memory = &mut reader.memory.part(0)?;
            let parts = subdivide(reader, own, &all, rounds, memory).await?;
            // Only a rule with `+` tells the depths of a path apart.
            let has_segments =
                parts.iter().any(|part| part.contains('+') || part.contains(pattern::OTHER_NAME));
            let depth = if has_segments { pattern::DEPTH_MAX } else { 1 };
            for part in parts {
                reader.step().await?;
                for path in pattern::examples(&part, depth) {
                    probe::grantable().for_each(|capability| {
                        found.check([before, after], &part, &path, capability)
                    });
                }
                // The LIST of a folder also obeys the rules for its name without the slash.
                if let Some(folder) = part.strip_suffix('*').filter(|it| it.ends_with('/')) {
                    let path = &pattern::examples(folder, 1)[0];
                    for capability in [Capability::List, Capability::Scan] {
                        found.check([before, after], folder, path, capability);
                    }
                }
                kept.set(pattern_bytes + found.bytes)?;
                if found.changes.len() > CHANGES_MAX {
                    return Ok(found.changes.into_values().collect());
                }
            }
        }
        Ok(found.changes.into_values().collect())
    }

    /// Returns the patterns of the changed rules, and those of all rules, with their templates
    /// rendered for one caller.
    fn patterns(&self, before: &Acl, after: &Acl) -> (BTreeSet<String>, BTreeSet<String>) {
        let (mut changed, mut all) =
            (&withheld(before) ^ &withheld(after), &withheld(before) | &withheld(after));
        for (acl, positions) in [(before, &self.removed), (after, &self.added)] {
            let is_changed = |source: &Source| {
                *source.policy == *self.name && positions.contains_key(&source.position)
            };
            for rule in layers(acl).flat_map(Acl::rules) {
                changed.extend(rule.sources.iter().any(is_changed).then(|| rule.pattern.text()));
                all.insert(rule.pattern.text());
            }
        }
        (changed, all)
    }
}

/// Splits `own`, the pattern of a changed rule, into the parts that other rules may decide. Returns
/// `own`, followed by its overlaps with up to `rounds` of `others` at a time. Fails if there are
/// more than `PARTS_MAX` parts.
async fn subdivide(
    reader: &mut Reader<'_>,
    own: String,
    others: &BTreeSet<String>,
    rounds: usize,
    memory: &mut Charge,
) -> Result<Vec<String>, Error> {
    let (mut seen, mut parts, mut start) = (BTreeSet::from([own.clone()]), vec![own], 0);
    for _ in 0..rounds {
        let end = parts.len();
        for index in start..end {
            reader.step().await?;
            let mut new: Vec<_> =
                others.iter().flat_map(|other| pattern::overlaps(&parts[index], other)).collect();
            new.retain(|part| seen.insert(part.clone()));
            memory.add(2 * weight::of_strings(&new))?;
            parts.extend(new);
            if parts.len() > PARTS_MAX {
                return Err(Error::invalid(format!(
                    "a changed rule has more than {PARTS_MAX} overlaps with other rules; narrow it"
                )));
            }
        }
        start = end;
    }
    Ok(parts)
}

/// The changes between two ACLs.
#[derive(Default)]
struct Differences {
    changes: BTreeMap<String, Change>,
    /// The reported patterns, by capability and deciding rules.
    reported: BTreeMap<(Capability, Vec<Option<String>>), Vec<String>>,
    bytes: usize,
}

impl Differences {
    /// Compares the two ACLs on `path`, which is an example of the pattern `part`, and records a
    /// change if they differ. It skips a change that a wider recorded pattern already covers.
    fn check(&mut self, acls: [&Acl; 2], part: &str, path: &str, capability: Capability) {
        let [old, new] =
            acls.map(|acl| probe::on_example(acl, path, capability).map(|one| one.constraints));
        let Some(path) = probe::request_path(path, capability).filter(|_| old != new) else {
            return;
        };
        let deciding =
            |acl: &Acl| acl.deciding_rule(&path, capability).map(|rule| rule.pattern.text());
        let rules: Vec<_> = acls.into_iter().flat_map(layers).map(deciding).collect();
        // The example stands only for the paths that the same rules decide.
        let part = rules
            .iter()
            .flatten()
            .fold(part.to_owned(), |part, rule| pattern::intersect(&part, rule).unwrap_or(part));
        let bytes =
            CHANGE_BYTES + 3 * part.len() + rules.iter().flatten().map(String::len).sum::<usize>();
        let reported = self.reported.entry((capability, rules)).or_default();
        if reported.iter().any(|wider| pattern::overlaps(wider, &part).contains(&part)) {
            return;
        }
        self.bytes += bytes;
        reported.push(part.clone());
        let change =
            self.changes.entry(part.clone()).or_insert(Change { path: part, ..Change::default() });
        let list = match (old, new) {
            (None, _) => &mut change.gains,
            (_, None) => &mut change.loses,
            _ => &mut change.conditions_change,
        };
        if !list.contains(&capability.name()) {
            list.push(capability.name());
        }
    }
}

const PARTS_MAX: usize = 50_000;
/// The most changes that are listed for one subject.
const CHANGES_MAX: usize = 500;
/// The size of a change without its path.
const CHANGE_BYTES: usize = 512;
