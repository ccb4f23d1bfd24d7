//! The inputs of Vault's series: the node's state, and its own metrics.

use std::collections::BTreeMap;
use std::time::Duration;

use super::reading::Observations;
use crate::sample::{Labels, Sample, parse_line};

/// The state of the node at the time of a scrape.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct NodeState {
    /// The cluster's name.
    pub cluster: String,
    /// The node's name.
    pub name: String,
    /// Whether it is unsealed; `None` on a tiebreaker, which is meant to stay sealed.
    pub is_unsealed: Option<bool>,
    /// Whether it is the unsealed leader, and has a quorum.
    pub is_active: bool,
    /// Whether it is the unsealed leader, even without a quorum.
    pub is_leader: bool,
    /// The monotonic time.
    pub now: Duration,
    /// Further series. Samples with the same name must be adjacent.
    pub samples: Vec<Sample>,
    /// Whether the configuration sets `emulate_vault`.
    #[doc(hidden)]
    pub emulates_vault: bool,
    /// Further summaries of Vault's, by their dotted names without the prefix.
    #[doc(hidden)]
    pub operations: Vec<(String, Observations)>,
}

/// The samples of a scrape, by name.
pub(super) struct Page<'a> {
    pub(super) node: &'a NodeState,
    samples: BTreeMap<&'a str, Vec<(Labels<'a>, f64)>>,
}

impl<'a> Page<'a> {
    pub(super) fn new(text: &'a str, node: &'a NodeState) -> Self {
        let mut samples = BTreeMap::<_, Vec<_>>::new();
        for (name, labels, value) in text.lines().filter_map(parse_line) {
            samples.entry(name).or_default().push((labels, value));
        }
        Self { node, samples }
    }

    pub(super) fn all(&self, name: &str) -> &[(Labels<'a>, f64)] {
        self.samples.get(name).map_or(&[], Vec::as_slice)
    }

    /// The value of a series without labels.
    pub(super) fn get(&self, name: &str) -> Option<f64> {
        self.all(name).first().map(|(_, value)| *value)
    }

    /// The sum of the selected series; 0 if there are none.
    pub(super) fn sum(&self, name: &str, selects: impl Fn(&Labels<'_>) -> bool) -> f64 {
        let selected = self.all(name).iter().filter(|(labels, _)| selects(labels));
        selected.fold(0.0, |sum, (_, value)| sum + value)
    }

    pub(super) fn total(&self, name: &str) -> f64 {
        self.sum(name, |_| true)
    }
}
