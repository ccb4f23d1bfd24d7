//! The replicated record of the topology.

use std::collections::BTreeMap;

use prost::Message;

use crate::Labels;

/// What a new leader must know, even about members that are down. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct Record {
    /// The cluster's epoch when the record was written.
    #[prost(uint64, tag = "1")]
    pub epoch: u64,
    /// The labels of the members that have any, by Raft ID.
    #[prost(btree_map = "uint64, message", tag = "2")]
    pub labels: BTreeMap<u64, Labels>,
    /// The non-voters that autopilot may promote. All others are read replicas.
    #[prost(uint64, repeated, tag = "3")]
    pub standbys: Vec<u64>,
    /// The region in which the leader should be; empty for any.
    #[prost(string, tag = "4")]
    pub preferred_region: String,
    /// The region to which the voters were last moved; empty if they are not all there.
    #[prost(string, tag = "5")]
    pub voter_region: String,
    /// The switchover in progress.
    #[prost(message, optional, tag = "6")]
    pub switchover: Option<Switchover>,
    /// The names under which only a tiebreaker may join. A name stays when its member is removed.
    /// Since feature level 6.
    #[prost(string, repeated, tag = "7")]
    pub tiebreakers: Vec<String>,
    /// Unless it is empty, the only names under which a node may hold keys without an operator's
    /// consent. A name stays when its member is removed. Since feature level 6.
    #[prost(string, repeated, tag = "8")]
    pub key_holders: Vec<String>,
}

/// A planned move of the voters to one region.
#[derive(Clone, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct Switchover {
    /// The target region.
    #[prost(string, tag = "1")]
    pub region: String,
    /// The members of that region that are to vote.
    #[prost(uint64, repeated, tag = "2")]
    pub voters: Vec<u64>,
}

impl Record {
    /// Stores a member's labels.
    pub fn set_labels(&mut self, id: u64, labels: &Labels) {
        if *labels == Labels::default() {
            self.labels.remove(&id);
        } else {
            self.labels.insert(id, labels.clone());
        }
    }

    /// Whether a node with this name needs an operator's consent to hold keys.
    pub fn expects_tiebreaker(&self, name: &str) -> bool {
        let has_name = |names: &[String]| names.iter().any(|known| known == name);
        has_name(&self.tiebreakers) || !(self.key_holders.is_empty() || has_name(&self.key_holders))
    }

    /// Records whether the member with this name is a tiebreaker. Once no name is a tiebreaker's,
    /// every name may hold keys again.
    pub fn set_tiebreaker(&mut self, name: &str, is_tiebreaker: bool) {
        let is_restricted = !self.key_holders.is_empty();
        set_listed(&mut self.tiebreakers, name, is_tiebreaker);
        set_listed(&mut self.key_holders, name, is_restricted && !is_tiebreaker);
        if self.tiebreakers.is_empty() {
            self.key_holders.clear();
        }
    }

    /// From now on, only these names and earlier key holders may hold keys without consent.
    pub fn restrict_key_holders<'a>(&mut self, names: impl IntoIterator<Item = &'a str>) {
        for name in names {
            let is_tiebreaker = self.tiebreakers.iter().any(|known| known == name);
            set_listed(&mut self.key_holders, name, !is_tiebreaker);
        }
    }

    /// Whether the cluster has a tiebreaker, or remembers the name of one.
    pub fn has_tiebreaker(&self) -> bool {
        !self.tiebreakers.is_empty() || self.labels.values().any(|labels| labels.tiebreaker)
    }

    /// Lets autopilot promote a member whenever it does not vote.
    pub fn add_standby(&mut self, id: u64) {
        if !self.standbys.contains(&id) {
            self.standbys.push(id);
        }
    }

    /// Records that the voters have moved to `region`, and ends any switchover. Standbys elsewhere
    /// become read replicas, and a leader preference follows the voters.
    pub fn set_voter_region(&mut self, region: &str) {
        self.switchover = None;
        region.clone_into(&mut self.voter_region);
        if !self.preferred_region.is_empty() {
            region.clone_into(&mut self.preferred_region);
        }
        self.standbys.retain(|id| self.labels.get(id).is_some_and(|one| one.region == region));
    }

    /// Whether a joining node may vote. The configuration of a node in the voters' former region
    /// still asks for a vote.
    pub fn admits_voter(&self, labels: &Labels) -> bool {
        let region = self.switchover.as_ref().map_or(&self.voter_region, |one| &one.region);
        labels.tiebreaker || region.is_empty() || *region == labels.region
    }

    /// The record for a later epoch. A restore or recovery cancels a switchover.
    #[must_use]
    pub fn into_epoch(self, epoch: u64) -> Self {
        if self.epoch == epoch { self } else { Self { epoch, switchover: None, ..self } }
    }

    /// Whether the cluster uses no feature of this crate, and so needs no record.
    pub fn is_empty(&self) -> bool {
        *self == Self { epoch: self.epoch, ..Self::default() }
    }
}

fn set_listed(names: &mut Vec<String>, name: &str, is_listed: bool) {
    if !is_listed {
        names.retain(|known| known != name);
    } else if !names.iter().any(|known| known == name) {
        names.push(name.to_owned());
    }
}
