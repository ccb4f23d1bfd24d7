//! Why a node is out of sync with a leader: the one explanation that all status commands show.

use std::collections::BTreeMap;
use std::fmt;

/// What a node that is out of sync learns by calling every member once.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Observation {
    /// The node's own ID.
    pub own: u64,
    /// The members' names.
    pub names: BTreeMap<u64, String>,
    /// The voters. There are two sets during a membership change, and a quorum needs both.
    pub voter_sets: Vec<Vec<u64>>,
    /// The other members that responded, each with the leader that it is in sync with.
    pub responses: BTreeMap<u64, Option<u64>>,
}

/// The conclusion from an [`Observation`]. It displays as complete sentences.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Diagnosis {
    node: String,
    finding: Finding,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Finding {
    Behind { leader: String },
    Separated { leader: String },
    NoLeader { reached: usize, voters: usize },
    NoQuorum { reached: usize, voters: usize },
}

impl Observation {
    /// Whether a member responded, or is the node itself.
    pub fn reaches(&self, id: u64) -> bool {
        id == self.own || self.responses.contains_key(&id)
    }

    /// A member in sync with a leader proves a quorum, however few voters this node reaches.
    pub fn diagnose(&self) -> Diagnosis {
        let name = |id: u64| self.names.get(&id).cloned().unwrap_or_else(|| format!("node {id}"));
        // A follower may not have noticed yet that its leader has lost the quorum.
        let is_credible = |id: &u64| *id != self.own;
        let leader = self.responses.values().flatten().copied().find(is_credible);
        let count =
            |set: &Vec<u64>| (set.iter().filter(|id| self.reaches(**id)).count(), set.len());
        let is_majority = |(reached, voters): &(usize, usize)| reached * 2 > *voters;
        let weakest = self.voter_sets.iter().map(count).min_by_key(is_majority).unwrap_or_default();
        let (reached, voters) = weakest;
        let finding = match leader {
            Some(id) if self.reaches(id) => Finding::Behind { leader: name(id) },
            Some(id) => Finding::Separated { leader: name(id) },
            None if is_majority(&weakest) => Finding::NoLeader { reached, voters },
            None => Finding::NoQuorum { reached, voters },
        };
        Diagnosis { node: name(self.own), finding }
    }
}

impl Diagnosis {
    /// Whether another member is in sync with a leader.
    pub fn has_leader(&self) -> bool {
        matches!(self.finding, Finding::Behind { .. } | Finding::Separated { .. })
    }

    /// Whether no election can help the node: it reaches no quorum, or not the others' leader.
    pub fn is_isolated(&self) -> bool {
        matches!(self.finding, Finding::Separated { .. } | Finding::NoQuorum { .. })
    }

    /// Whether the node found no sign of a quorum. Only then can a forced promotion be right.
    pub fn lacks_quorum(&self) -> bool {
        matches!(self.finding, Finding::NoQuorum { .. })
    }
}

impl fmt::Display for Diagnosis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let node = &self.node;
        match &self.finding {
            Finding::Behind { leader } => write!(
                f,
                "The cluster works; {leader} leads, and {node} reaches it but has not caught up. \
                 If that lasts, check that members can connect to {node}."
            ),
            Finding::Separated { leader } => write!(
                f,
                "The cluster works; {leader} leads, and {node} cannot reach it. Check the network."
            ),
            Finding::NoLeader { reached, voters } => write!(
                f,
                "No leader: {node} reaches {reached} of {voters} voters, which is a majority, but \
                 none reports a leader. Check their logs and the links between them."
            ),
            Finding::NoQuorum { reached, voters } => write!(
                f,
                "No quorum: {node} reaches {reached} of {voters} voters, and no member that has a \
                 leader. The other voters are down, or cut off from {node}."
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Node 0 leads if it can call a majority. The last node is a read replica.
    #[test]
    fn in_no_network_does_a_diagnosis_contradict_the_facts() {
        for (size, stride) in [(3, 1), (4, 3), (6, 9_999_991)] {
            for links in (0..1_u64 << (size * size)).step_by(stride) {
                let calls =
                    |from: u64, to: u64| from == to || (links >> (from * size + to)) & 1 == 1;
                let reached = |from| (0..size - 1).filter(|to| calls(from, *to)).count() as u64;
                let has_majority = |from| reached(from) * 2 > size - 1;
                let is_in_sync = |id| has_majority(0) && calls(0, id) && calls(id, 0);
                for own in (0..size).filter(|id| !is_in_sync(*id)) {
                    let others = (0..size).filter(|id| *id != own && calls(own, *id));
                    let has_proof = others.clone().any(is_in_sync);
                    let responses = others.map(|id| (id, is_in_sync(id).then_some(0))).collect();
                    let (names, voter_sets) = (BTreeMap::new(), vec![(0..size - 1).collect()]);
                    let diagnosis = Observation { own, names, voter_sets, responses }.diagnose();
                    let text = diagnosis.to_string();
                    for (claim, is_true) in [
                        ("The cluster works; node 0 leads", has_proof),
                        ("cannot reach it", has_proof && !calls(own, 0)),
                        ("reaches it", has_proof && calls(own, 0)),
                        ("No leader", !has_proof && has_majority(own)),
                        ("No quorum", !has_proof && !has_majority(own)),
                        ("No quorum", diagnosis.lacks_quorum()),
                        (format!("{} of {} voters", reached(own), size - 1).as_str(), !has_proof),
                    ] {
                        assert_eq!(text.contains(claim), is_true, "{links:b}: {text}");
                    }
                }
            }
        }
    }

    #[test]
    fn a_quorum_needs_every_voter_set() {
        let voter_sets = vec![vec![1], vec![1, 2, 3]];
        let diagnosis = Observation { own: 1, voter_sets, ..Observation::default() }.diagnose();
        assert!(diagnosis.to_string().starts_with("No quorum: node 1 reaches 1 of 3 voters"));
    }
}
