//! What to do with one name, and what to record of it. It has no effects.
//!
//! A request that timed out, or whose leader died, may still reach the platform after a newer one. So
//! a name with such a request is *in doubt* for a while, and is checked again afterwards.

use conclave_destinations::{Owner, Seen};
use conclave_routes::sync::ADOPTION_ADVICE;
use conclave_sync_state::Item;

use crate::setup::CALL_TIME_MAX;

/// What makes the platform agree with the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    /// It already does.
    None,
    Write,
    Delete,
    /// The name belongs to somebody else.
    Refuse(&'static str),
}

/// Whether the record shows that the platform has the value with this `digest`, so that no request
/// is needed. An empty `digest` stands for a deletion.
pub(crate) fn is_settled(item: &Item, digest: &[u8]) -> bool {
    item.is_confirmed && item.digest == digest && item.error.is_empty() && !item.is_adopted
}

/// Whether a name is in doubt, and its unanswered request can no longer arrive. The name must then
/// be checked again.
pub(crate) fn is_doubt_due(item: &Item, now_ms: u64) -> bool {
    item.doubt_until_ms != 0 && item.doubt_until_ms <= now_ms
}

/// Chooses the action that gives the platform the value with this `digest`, or deletes the name if
/// `digest` is empty. It compares the record, `item`, with what an inspection has `seen`.
pub(crate) fn decide(item: &Item, digest: &[u8], seen: &Seen, now_ms: u64) -> Action {
    let may_be_overtaken = is_doubt_due(item, now_ms) && item.doubted != digest;
    let is_trusted = item.is_confirmed && item.digest == digest && !may_be_overtaken;
    let (is_wanted, is_current) = (
        !digest.is_empty(),
        match seen {
            Seen::Absent => digest.is_empty(),
            Seen::Unknown => is_trusted,
            Seen::Present(remote) => {
                let conflict = match remote.owner {
                    Owner::This => None,
                    Owner::Unmarkable if item.is_created => None,
                    Owner::Other => Some(OTHER_OWNER),
                    Owner::Nobody | Owner::Unmarkable => Some(NO_OWNER),
                };
                match conflict {
                    Some(_) if digest.is_empty() => true,
                    Some(_) if item.is_adopted => false,
                    Some(conflict) => return Action::Refuse(conflict),
                    None if digest.is_empty() => remote.is_deleted,
                    None => remote.is_current.unwrap_or(is_trusted && remote.stamp == item.stamp),
                }
            }
        },
    );
    match (is_current, is_wanted) {
        (true, _) => Action::None,
        (false, true) => Action::Write,
        (false, false) => Action::Delete,
    }
}

/// Updates the record after an inspection. If the outcome of the last request is unknown, the name
/// is in doubt until that request can no longer arrive. A doubt whose time has passed is cleared,
/// because this inspection has checked it.
pub(crate) fn review_doubt(item: &mut Item, now_ms: u64) {
    if item.is_open {
        let is_first = item.doubt_until_ms == 0 || item.doubted == item.digest;
        item.doubted = if is_first { item.digest.clone() } else { vec![0] };
        (item.doubt_until_ms, item.is_open) = (now_ms + DOUBT_MS, false);
    } else if is_doubt_due(item, now_ms) {
        (item.doubt_until_ms, item.doubted) = (0, Vec::new());
    }
}

/// Records that a request for `digest` is about to be sent, so that a new leader knows that the
/// name may have changed.
pub(crate) fn begin(item: &mut Item, digest: &[u8]) {
    item.digest = digest.to_vec();
    (item.is_open, item.is_confirmed, item.is_claimed) = (true, false, true);
    item.is_created |= !digest.is_empty();
}

/// Records that the platform has the value with this `digest`, and clears any error. `stamp` is the
/// platform's version of the secret, by which a drift check detects a change.
pub(crate) fn confirm(item: &mut Item, digest: &[u8], stamp: String, now_ms: u64) {
    if !item.is_confirmed || item.digest != digest {
        item.updated_ms = now_ms;
    }
    (item.digest, item.stamp) = (digest.to_vec(), stamp);
    (item.is_confirmed, item.is_open, item.is_adopted) = (true, false, false);
    (item.error, item.error_status) = (String::new(), 0);
    item.is_claimed |= !digest.is_empty();
}

/// Whether the record can be removed: the name is deleted at the platform, and no earlier write can
/// still arrive.
pub(crate) fn is_finished(item: &Item) -> bool {
    is_settled(item, &[]) && item.doubt_until_ms == 0
}

/// Builds the error for an [`Action::Refuse`]: its cause, and the two ways to resolve it.
pub(crate) fn conflict_error(cause: &str) -> String {
    format!("{cause}; choose another name, or take it over with {ADOPTION_ADVICE}")
}

const NO_OWNER: &str =
    "a secret with this name exists at the destination, and this sync did not create it";
const OTHER_OWNER: &str = "another sync owns the secret with this name";

/// How long a request can take to arrive, from the moment at which it is found to be open.
const DOUBT_MS: u64 = CALL_TIME_MAX.as_secs() * 1000 + 10_000;
