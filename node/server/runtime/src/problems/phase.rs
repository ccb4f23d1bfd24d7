//! The problems of a node's phase.

use conclave_routes::problems::{Finding, Kind, Remedy};

use super::Services;
use crate::phase::Phase;

pub(super) fn check(node: &Services) -> Vec<Finding> {
    if node.base.is_tiebreaker() || !matches!(node.base.phase(), Phase::Sealed(_)) {
        return Vec::new();
    }
    let remedy = Remedy::Unseal { address: node.base.config.api_addr.to_string() };
    vec![Finding::new(Kind::NodeSealed, "", "the node is sealed", remedy)]
}
