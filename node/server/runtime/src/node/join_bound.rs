//! Whom a node asks to let it in, and what a caller without a token learns of it (decision 0028).

use bytes::Bytes;
use conclave_core::{Error, ErrorCode};

use crate::config::Address;
use crate::peer::JoinError;

/// What the configuration lets a request to join dial.
pub(super) enum JoinBound {
    /// The peers of `retry_join`, whatever the request names.
    Configured(Vec<String>),
    /// There are none: what the request names.
    Open,
}

impl JoinBound {
    /// Of a node with these peer listeners in `retry_join`.
    pub(super) fn of(peers: Vec<String>) -> Self {
        if peers.is_empty() { Self::Open } else { Self::Configured(peers) }
    }

    /// Whom to ask where a request, or the token in it, names these.
    pub(super) fn addresses(&self, mut named: Vec<String>) -> Result<Vec<String>, Error> {
        if let Self::Configured(peers) = self {
            return Ok(peers.clone());
        }
        named.truncate(NAMED_MAX);
        // It may be a secret in the wrong field: neither the resolver nor the log gets it.
        if named.iter().any(|text| Address::parse(text).is_none()) {
            return Err(Error::invalid("a member's address is not host:port, such as node1:8201"));
        }
        Ok(named)
    }

    /// What the caller is told of a failed attempt; of kind `code` unless the proof was not accepted.
    pub(super) fn refusal(&self, error: &JoinError, code: ErrorCode) -> Error {
        let (code, instead) = match error {
            JoinError::Unreachable { .. }
            | JoinError::NotReady { .. }
            | JoinError::NoLeader { .. } => (code, Some(NO_MEMBER)),
            JoinError::NotAccepted { .. } => (ErrorCode::PermissionDenied, Some(NOT_ACCEPTED)),
            JoinError::Refused { .. }
            | JoinError::NotTheCluster { .. }
            | JoinError::BadAnswer { .. }
            | JoinError::Token(_)
            | JoinError::SecretFile { .. } => (code, Some(REFUSED)),
            JoinError::OwnKey(_) | JoinError::NoAddress => (code, None),
        };
        let silent = matches!(error, JoinError::Unreachable { .. });
        let message = match (self, instead) {
            (Self::Open, Some(instead)) => withhold(error, instead),
            (Self::Configured(_), _) if silent => format!("{error}; {BOUND}"),
            _ => error.to_string(),
        };
        let refusal = Error::new(code, message);
        // With all that `NO_MEMBER` stands for, so that the data tells no more than the sentence.
        let later = instead == Some(NO_MEMBER);
        if later { refusal.with_data(Bytes::from_static(LATER)) } else { refusal }
    }
}

/// What was met at an address of the caller's choice is for the log alone.
fn withhold(error: &JoinError, instead: &str) -> String {
    // Quoted, since the other side wrote part of it.
    let reason = error.to_string();
    tracing::warn!(?reason, "an attempt to join failed");
    instead.to_owned()
}

/// As many as `retry_join` may have.
const NAMED_MAX: usize = 32;
const BOUND: &str =
    "a join request may only name peers listed in `storage.raft.retry_join`: add the member there";
const NOT_ACCEPTED: &str = "the cluster did not accept this node; create a new join token, or unseal with its current shares";
const REFUSED: &str = "this node cannot join that cluster; see its log for the reason";
const NO_MEMBER: &str = "no member admitted this node; see this node's log and try again, or list \
                         a member in `storage.raft.retry_join`";
const LATER: &[u8] = conclave_proto::ErrorCode::JOIN_LATER;

#[cfg(test)]
mod tests {
    use super::*;

    fn list(address: &str) -> Vec<String> {
        vec![address.to_owned()]
    }

    #[test]
    fn configured_peers_stand_for_whatever_is_named() {
        let bound = JoinBound::of(list("one:8201"));
        assert_eq!(bound.addresses(list("other:22")).unwrap(), ["one:8201"]);
        assert_eq!(bound.addresses(Vec::new()).unwrap(), ["one:8201"]);
    }

    #[test]
    fn without_peers_a_few_well_formed_addresses_are_asked() {
        let bound = JoinBound::of(Vec::new());
        assert_eq!(bound.addresses(vec!["two:8201".to_owned(); 99]).unwrap().len(), NAMED_MAX);
        assert!(!bound.addresses(list("hunter2")).unwrap_err().message.contains("hunter2"));
    }

    #[test]
    fn what_was_met_at_a_named_address_is_not_told() {
        let met = || "met".to_owned();
        for (error, expected) in [
            (JoinError::Unreachable { address: met(), reason: met() }, NO_MEMBER),
            (JoinError::NotReady { address: met(), reason: met() }, NO_MEMBER),
            (JoinError::BadAnswer { address: met(), reason: met() }, REFUSED),
            (JoinError::NotTheCluster { address: met() }, REFUSED),
            (JoinError::NoLeader { address: met() }, NO_MEMBER),
            (JoinError::Refused { address: met(), reason: met() }, REFUSED),
            (JoinError::NotAccepted { address: met(), reason: met() }, NOT_ACCEPTED),
        ] {
            let told = JoinBound::Open.refusal(&error, ErrorCode::InvalidRequest);
            assert_eq!(told.message, expected);
            assert_eq!(told.data.as_deref(), (expected == NO_MEMBER).then_some(LATER), "{error}");
        }
    }
}
