//! Compares one member's shared settings with those of the others.
//!
//! Every member ranks the values of a setting in the same way, so all agree on who should change:
//! a value outweighs its absence, then the value of more members wins, and then that of the oldest.
//! The leader has no say, or a failover would reverse the advice.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::keys::{Scope, scope};
use super::{Obstacle, Setting, SharedSettings};

/// A member that takes part in the comparison.
#[derive(Debug, Clone, Copy)]
pub struct Member<'a> {
    /// Its Raft ID. A lower one joined earlier.
    pub id: u64,
    /// Its `node_id`.
    pub name: &'a str,
    /// Its region, which may be empty.
    pub region: &'a str,
    /// False for a read replica.
    pub may_lead: bool,
    /// The settings that it runs with.
    pub shared: &'a SharedSettings,
}

/// A setting in which a member differs from others.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    /// The setting's [name](Setting::name).
    pub name: String,
    /// A sentence with the nodes and their values.
    pub detail: String,
    /// The member whose value it is compared with.
    pub other: String,
    /// `None` if the other members should change. Otherwise, the setting that this one should have.
    pub correction: Option<Result<Setting, Obstacle>>,
}

/// The settings in which `own` differs from one of `others`.
pub fn differences(own: &Member<'_>, others: &[Member<'_>]) -> Vec<Difference> {
    let all = || others.iter().chain([own]);
    let settings = all().flat_map(|member| &member.shared.settings);
    let by_keys: BTreeMap<_, _> = settings.map(|setting| (&setting.keys, setting)).collect();
    let compare = |setting: &Setting| {
        let is_for_leaders = matches!(scope(setting.keys.first()?)?, Scope::Leader(_));
        let concerns = |member: &&Member<'_>| member.may_lead || !is_for_leaders;
        let members = Vec::from_iter(all().filter(concerns));
        concerns(&own).then(|| Comparison { setting, members }.difference(own))?
    };
    by_keys.into_values().filter_map(compare).collect()
}

/// The members that one setting concerns.
struct Comparison<'a> {
    /// Any member's value, for the name.
    setting: &'a Setting,
    members: Vec<&'a Member<'a>>,
}

impl<'a> Comparison<'a> {
    fn difference(&self, own: &Member<'a>) -> Option<Difference> {
        let disagreeing = || self.members.iter().filter(|member| !self.agree(own, member));
        let other = *disagreeing().max_by_key(|member| self.rank(member))?;
        let names = disagreeing().filter(|member| self.agree(other, member));
        let names = Vec::from_iter(names.map(|member| member.name)).join(", ");
        let (name, [ours, theirs]) = (self.setting.name(), self.describe([own, other]));
        let is_outweighed = self.rank(other) > self.rank(own);
        Some(Difference {
            detail: format!("`{name}` is {ours} on {}, but {theirs} on {names}", own.name),
            name,
            other: other.name.to_owned(),
            correction: self.correction(own, other).filter(|_| is_outweighed),
        })
    }

    fn correction(
        &self,
        own: &Member<'a>,
        other: &Member<'a>,
    ) -> Option<Result<Setting, Obstacle>> {
        let theirs = self.value(other)?;
        let directories = [&other.shared.directories, &own.shared.directories];
        let moved = theirs.moved(directories, &|_| false);
        let Some(ours) = self.value(own) else { return Some(moved) };
        let merged = moved.as_ref().unwrap_or(theirs).with_own(ours, own.region == other.region);
        Some(match (merged.value.credential(""), moved) {
            (Some(key), _) => Err(Obstacle::Credential(key.to_owned())),
            (None, Err(Obstacle::Path(key, path)))
                if merged.value.names(&path) && !ours.value.names(&path) =>
            {
                Err(Obstacle::Path(key, path))
            }
            (None, _) => Ok(merged),
        })
    }

    fn value(&self, member: &Member<'a>) -> Option<&'a Setting> {
        member.shared.get(&self.setting.keys)
    }

    fn compared(&self, pair: [&Member<'a>; 2]) -> [Option<BTreeMap<String, String>>; 2] {
        let is_same_region = pair[0].region == pair[1].region;
        pair.map(|member| Some(self.value(member)?.compared(is_same_region)))
    }

    fn agree(&self, one: &Member<'a>, other: &Member<'a>) -> bool {
        let [one, other] = self.compared([one, other]);
        one == other
    }

    /// The ID decides between two members of a region that both agree with another region's.
    fn rank(&self, member: &Member<'a>) -> (bool, usize, Reverse<Option<u64>>, Reverse<u64>) {
        let agreeing = self.members.iter().filter(|other| self.agree(member, other));
        let ids = Vec::from_iter(agreeing.map(|other| other.id));
        let oldest = ids.iter().copied().min();
        (self.value(member).is_some(), ids.len(), Reverse(oldest), Reverse(member.id))
    }

    /// Each member's value. Of two blocks, only the keys that differ are shown.
    fn describe(&self, pair: [&Member<'a>; 2]) -> [String; 2] {
        let values = self.compared(pair);
        let get = |at: usize, key: &str| values[at].as_ref()?.get(key);
        let keys: BTreeSet<_> = values.iter().flatten().flat_map(BTreeMap::keys).collect();
        let keys = Vec::from_iter(keys.into_iter().filter(|key| get(0, key) != get(1, key)));
        [0, 1].map(|at| {
            let field = |key: &&String| {
                format!("{key} = {}", get(at, key).map_or("(default)", String::as_str))
            };
            let text = match (&values[at], get(at, "")) {
                (None, _) => "not set".to_owned(),
                (_, Some(scalar)) => scalar.clone(),
                _ if keys.is_empty() => "set".to_owned(),
                _ => format!("{{ {} }}", Vec::from_iter(keys.iter().map(field)).join(", ")),
            };
            match text.char_indices().nth(VALUE_CHARS_MAX) {
                Some((end, _)) => format!("{}...", &text[..end]),
                None => text,
            }
        })
    }
}

const VALUE_CHARS_MAX: usize = 200;
