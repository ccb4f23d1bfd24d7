//! Bounds the work that one peer's certificates cause, over all the anchors that are tried.

/// The work done for one handshake or login.
#[derive(Debug, Default)]
pub struct Budget {
    anchors: usize,
    cost: usize,
    pub(super) anchor_signatures: usize,
    pub(super) name_comparisons: usize,
}

/// A limit of a [`Budget`] that its owner's own work also counts towards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Limit {
    /// More than this many trusted certificates were tried.
    Anchors(usize),
    /// Too many bytes were parsed and compared.
    Cost,
}

impl Budget {
    /// Accounts for trying one trusted certificate. Returns false once too many have been tried.
    pub fn add_anchor(&mut self) -> bool {
        self.anchors += 1;
        self.anchors <= ANCHORS_MAX
    }

    /// Accounts for parsing or comparing about this many bytes. Returns false if that is too much.
    pub fn add_cost(&mut self, bytes: usize) -> bool {
        self.cost = self.cost.saturating_add(bytes);
        self.cost <= COST_MAX
    }

    /// The limit that is exceeded, if any.
    pub fn exceeded(&self) -> Option<Limit> {
        let by_cost = (self.cost > COST_MAX).then_some(Limit::Cost);
        by_cost.or((self.anchors > ANCHORS_MAX).then_some(Limit::Anchors(ANCHORS_MAX)))
    }
}

const ANCHORS_MAX: usize = 100;
const COST_MAX: usize = 256 << 20;
