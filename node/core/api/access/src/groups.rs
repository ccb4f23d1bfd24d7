//! The groups of a namespace and their nesting.

use std::collections::{BTreeMap, BTreeSet};

use conclave_kernel::Error;
use conclave_kernel::identity::membership::{self, Member};
use conclave_kernel::identity::{GROUPS, GroupRecord};
use conclave_policy::fold::fold_name;
use conclave_policy::{GroupView, weight};
use prost::Message;

use crate::reader::{Reader, Records};
use crate::subject::assignable;

/// All groups, sorted by name. Other types refer to them by index.
#[derive(Default)]
pub(crate) struct Groups {
    pub(crate) records: Vec<GroupRecord>,
    parents: Vec<Vec<usize>>,
    by_id: BTreeMap<String, usize>,
}

impl Groups {
    pub(crate) async fn load(reader: &mut Reader<'_>) -> Result<Self, Error> {
        let (mut scan, mut records) = (Records::of(GROUPS.directory()), Vec::new());
        while let Some(mut group) = scan.next::<GroupRecord>(reader).await? {
            reader
                .charge(GROUP_BYTES + group.encoded_len() + weight::of_strings(&group.policies))?;
            reader.charge(weight::of_metadata(&group.metadata))?;
            group.policies = assignable(group.policies);
            records.push(group);
        }
        records.sort_by_cached_key(|group| fold_name(&group.name));
        let by_id: BTreeMap<String, usize> =
            records.iter().map(|group| group.id.clone()).zip(0..).collect();
        let mut parents = vec![Vec::new(); records.len()];
        for (parent, group) in records.iter().enumerate() {
            reader.step().await?;
            let children = membership::members(&mut reader.tx, group, Member::Group)?;
            reader.charge(children.len() * size_of::<usize>())?;
            children
                .iter()
                .filter_map(|id| by_id.get(id))
                .for_each(|&child| parents[child].push(parent));
        }
        Ok(Self { records, parents, by_id })
    }

    pub(crate) fn find(&self, id_or_name: &str) -> Option<usize> {
        let by_name = || {
            self.records
                .binary_search_by_key(&fold_name(id_or_name), |group| fold_name(&group.name))
        };
        self.by_id.get(id_or_name).copied().or_else(|| by_name().ok())
    }

    /// Returns the policies of the groups at the indexes in `direct`, and of their ancestors. A
    /// policy may occur more than once.
    pub(crate) fn policies(&self, direct: &[usize]) -> impl Iterator<Item = &String> {
        self.walk(direct, |_| true).into_iter().flat_map(|(group, _)| &self.records[group].policies)
    }

    /// Returns the groups at the indexes in `direct` and their ancestors, in the form that policy
    /// templates read.
    pub(crate) fn views(&self, direct: &[usize]) -> Vec<GroupView> {
        let view = |(group, _): (usize, _)| {
            let GroupRecord { id, name, metadata, .. } = self.records[group].clone();
            GroupView { id, name, metadata }
        };
        self.walk(direct, |_| true).into_iter().map(view).collect()
    }

    /// Returns the group names on a shortest chain from one of the `direct` groups to a group that
    /// has `policy`, which shows how a member gets the policy. The result is empty if no such chain
    /// exists.
    pub(crate) fn chain(&self, direct: &[usize], policy: &str) -> Vec<&str> {
        let walk = self.walk(direct, |_| true);
        let has_policy =
            |group: usize| self.records[group].policies.iter().any(|name| name == policy);
        let last = walk.iter().position(|(group, _)| has_policy(*group));
        let steps = std::iter::successors(last, |&step| walk[step].1);
        let mut names: Vec<_> =
            steps.map(|step| self.records[walk[step].0].name.as_str()).collect();
        names.reverse();
        names
    }

    /// Returns the indexes of the `direct` groups and their ancestors, as if the groups that fail
    /// `exists` were deleted.
    pub(crate) fn reachable(&self, direct: &[usize], exists: impl Fn(usize) -> bool) -> Vec<usize> {
        self.walk(direct, exists).into_iter().map(|(group, _)| group).collect()
    }

    /// Visits the `direct` groups and their ancestors, breadth first. Returns each group with the
    /// position in the result of the group through which it was reached. It skips the groups that
    /// fail `exists`.
    fn walk(
        &self,
        direct: &[usize],
        exists: impl Fn(usize) -> bool,
    ) -> Vec<(usize, Option<usize>)> {
        let mut seen: BTreeSet<usize> = direct.iter().copied().filter(|it| exists(*it)).collect();
        let mut steps: Vec<_> = seen.iter().map(|&group| (group, None)).collect();
        let mut at = 0;
        while let Some(&(group, _)) = steps.get(at) {
            let unseen = self.parents[group].iter().filter(|it| exists(**it) && seen.insert(**it));
            steps.extend(unseen.map(|&parent| (parent, Some(at))));
            at += 1;
        }
        steps
    }
}

const GROUP_BYTES: usize = 1024;
