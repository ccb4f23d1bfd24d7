//! The terms on which a node serves a request from its own state.

use conclave_barrier::ledger::ReadPoint;

/// Replaces the read barrier for one request. The node has checked that its state is recent enough.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct LocalRead {
    /// A revision that this node has applied, and an upper bound of the current cluster time.
    pub point: ReadPoint,
    /// An upper bound of the state's age. `None` if the leader confirmed the state after the
    /// request arrived.
    pub age_ms: Option<u64>,
    /// Whether an error goes to the client. Otherwise it is not audited, and the node must run the
    /// request again, because newer state may have the token or secret that was missing.
    pub is_final: bool,
}

impl LocalRead {
    /// See the fields.
    pub fn new(point: ReadPoint, age_ms: Option<u64>, is_final: bool) -> Self {
        Self { point, age_ms, is_final }
    }
}
