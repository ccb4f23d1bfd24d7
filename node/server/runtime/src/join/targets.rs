//! Limits which addresses an unauthenticated join request can make this node dial, and what its
//! errors reveal about them. See `docs/develop/decisions/0028-join-allowlist.md`.

use bytes::Bytes;
use conclave_core::{Error, ErrorCode};

use crate::config::Address;
use crate::peer::{JoinError, JoinRefusal};

/// The addresses that a join request may dial.
pub(super) enum JoinTargets {
    /// The `retry_join` peers, whatever the request specifies.
    Configured(Vec<String>),
    /// The addresses in the request, because the configuration has no `retry_join`.
    Open,
}

impl JoinTargets {
    /// `peers` are the addresses in `retry_join`.
    pub(super) fn new(peers: Vec<String>) -> Self {
        if peers.is_empty() { Self::Open } else { Self::Configured(peers) }
    }

    /// The addresses to dial, given those that a request or join token specifies.
    pub(super) fn addresses(&self, mut requested: Vec<String>) -> Result<Vec<String>, Error> {
        if let Self::Configured(peers) = self {
            return Ok(peers.clone());
        }
        requested.truncate(REQUESTED_MAX);
        // A malformed address may be a misplaced secret, so it must not reach DNS or the log.
        if requested.iter().any(|text| Address::parse(text).is_none()) {
            return Err(Error::invalid("a member's address is not host:port, such as node1:8201"));
        }
        Ok(requested)
    }

    /// Converts a failed join into the client's error. Its code is `code`, or `PermissionDenied` if
    /// the cluster rejected the credential.
    pub(super) fn error(&self, error: &JoinError, code: ErrorCode) -> Error {
        let (code, generic) = match error {
            JoinError::NotReady { reason, .. } if reason.starts_with(NO_LINK) => {
                (code, Some(NO_LINK))
            }
            JoinError::Unreachable { .. }
            | JoinError::NotReady { .. }
            | JoinError::NoLeader { .. } => (code, Some(NO_MEMBER)),
            JoinError::NotAccepted { .. } => (ErrorCode::PermissionDenied, Some(NOT_ACCEPTED)),
            JoinError::Refused { reason, .. } => {
                let fixed = [JoinRefusal::EXPECTS_TIEBREAKER, JoinRefusal::EXPECTS_KEY_HOLDER];
                (code, fixed.into_iter().find(|text| reason == text).or(Some(REFUSED)))
            }
            JoinError::NotTheCluster { .. }
            | JoinError::BadAnswer { .. }
            | JoinError::Token(_)
            | JoinError::SecretFile { .. } => (code, Some(REFUSED)),
            JoinError::OwnKey(_) | JoinError::NoAddress => (code, None),
        };
        let unreachable = matches!(error, JoinError::Unreachable { .. });
        let message = match (self, generic) {
            (Self::Open, Some(generic)) => withhold(error, generic),
            (Self::Configured(_), _) if unreachable => format!("{error}; {ONLY_CONFIGURED}"),
            _ => error.to_string(),
        };
        let error = Error::new(code, message);
        // Mark the error as retryable. All `NO_MEMBER` errors are marked, so this leaks nothing
        // more.
        let later = generic == Some(NO_MEMBER) || generic == Some(NO_LINK);
        if later { error.with_data(Bytes::from_static(LATER)) } else { error }
    }
}

/// Logs `error` and returns `generic`, so that a client cannot use joins to probe other hosts.
fn withhold(error: &JoinError, generic: &str) -> String {
    // Log it escaped, because the remote host controls part of the text.
    let reason = error.to_string();
    tracing::warn!(?reason, "an attempt to join failed");
    generic.to_owned()
}

/// The most addresses that one request may specify. `retry_join` has the same limit.
const REQUESTED_MAX: usize = 32;
const ONLY_CONFIGURED: &str =
    "a join request may only name peers listed in `storage.raft.retry_join`: add the member there";
const NOT_ACCEPTED: &str = "the cluster did not accept this node; create a new join token, or unseal with its current shares";
const REFUSED: &str = "this node cannot join that cluster; see its log for the reason";
const NO_MEMBER: &str = "no member admitted this node; see this node's log and try again, or list \
                         a member in `storage.raft.retry_join`";
const NO_LINK: &str = JoinRefusal::NO_LINK_TO_LEADER;
const LATER: &[u8] = conclave_proto::ErrorCode::JOIN_LATER;

#[cfg(test)]
mod tests {
    use super::*;

    fn list(address: &str) -> Vec<String> {
        vec![address.to_owned()]
    }

    #[test]
    fn configured_peers_override_requested_addresses() {
        let targets = JoinTargets::new(list("one:8201"));
        assert_eq!(targets.addresses(list("other:22")).unwrap(), ["one:8201"]);
        assert_eq!(targets.addresses(Vec::new()).unwrap(), ["one:8201"]);
    }

    #[test]
    fn requested_addresses_are_limited_and_validated() {
        let targets = JoinTargets::new(Vec::new());
        assert_eq!(
            targets.addresses(vec!["two:8201".to_owned(); 99]).unwrap().len(),
            REQUESTED_MAX
        );
        assert!(!targets.addresses(list("hunter2")).unwrap_err().message.contains("hunter2"));
    }

    #[test]
    fn the_response_from_a_requested_address_is_withheld() {
        let detail = || "detail".to_owned();
        for (error, expected) in [
            (JoinError::Unreachable { address: detail(), reason: detail() }, NO_MEMBER),
            (JoinError::NotReady { address: detail(), reason: detail() }, NO_MEMBER),
            (JoinError::NotReady { address: detail(), reason: format!("{NO_LINK}; x") }, NO_LINK),
            (JoinError::BadAnswer { address: detail(), reason: detail() }, REFUSED),
            (JoinError::NotTheCluster { address: detail() }, REFUSED),
            (JoinError::NoLeader { address: detail() }, NO_MEMBER),
            (JoinError::Refused { address: detail(), reason: detail() }, REFUSED),
            (JoinError::NotAccepted { address: detail(), reason: detail() }, NOT_ACCEPTED),
        ] {
            let returned = JoinTargets::Open.error(&error, ErrorCode::InvalidRequest);
            assert_eq!(returned.message, expected);
            assert_eq!(
                returned.data.as_deref(),
                [NO_MEMBER, NO_LINK].contains(&expected).then_some(LATER),
                "{error}"
            );
        }
    }
}
