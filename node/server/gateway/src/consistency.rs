//! How stale a response may be, and how stale it was.

use std::sync::{Arc, OnceLock};

use http::{HeaderMap, HeaderName, HeaderValue, Request};

use crate::core::ReadLevel;
use crate::error::ApiError;
use crate::head::single;

/// What a client requires of the state that serves its request. The default is linearizable.
#[derive(Debug, Clone, Default)]
pub struct Consistency {
    /// Whether the node may use its own state, within the limits that the operator has set.
    pub allows_stale: bool,
    /// That state must include this revision.
    pub revision_min: u64,
    age: StateAge,
}

impl Consistency {
    /// Reports the age of the state in the response, whether that is a success or an error.
    pub fn report_age_ms(&self, age_ms: u64) {
        self.report_state(age_ms, false);
    }

    /// Also reports whether the node is cut off from the leader, so that clients try another.
    pub fn report_state(&self, age_ms: u64, is_cut_off: bool) {
        if let Some(cell) = &self.age.0 {
            cell.get_or_init(|| (age_ms, is_cut_off));
        }
    }

    /// Combines a request's headers with its read level. `allows_stale` is the default.
    pub(crate) fn parse(
        headers: &HeaderMap,
        level: ReadLevel,
        allows_stale: bool,
        age: Option<&StateAge>,
    ) -> Result<Self, ApiError> {
        let invalid =
            |name, expected| ApiError::invalid(format!("the header {name} must be {expected}"));
        let allows_stale = match single(headers, CONSISTENCY)? {
            None | Some("") => allows_stale,
            Some("stale") => true,
            Some("linearizable") => false,
            Some(_) => return Err(invalid(CONSISTENCY, "\"linearizable\" or \"stale\"")),
        };
        let wants_leader = headers.get(&FORWARD).is_some_and(|value| value == "active-node");
        let written = single(headers, LAST_WRITE)?.map_or(Ok(0), str::parse::<u64>);
        let written = written.map_err(|_| invalid(LAST_WRITE, "a revision, in decimal"))?;
        let revision_min = match level {
            ReadLevel::AtRevision(revision) => revision.max(written),
            ReadLevel::Linearizable | ReadLevel::Stale => written,
        };
        let age = age.cloned().unwrap_or_default();
        Ok(Self { allows_stale: allows_stale && !wants_leader, revision_min, age })
    }
}

/// A request extension that carries the state's age, and whether the node is cut off, to the
/// response headers.
#[derive(Debug, Clone, Default)]
pub(crate) struct StateAge(Option<Arc<OnceLock<(u64, bool)>>>);

impl StateAge {
    pub(crate) fn attach<B>(request: &mut Request<B>, reads_locally: bool) -> Self {
        let age = Self(reads_locally.then(Arc::default));
        if reads_locally {
            request.extensions_mut().insert(age.clone());
        }
        age
    }

    pub(crate) fn add_header(&self, headers: &mut HeaderMap) {
        if let Some(&(age_ms, is_cut_off)) = self.0.as_deref().and_then(OnceLock::get) {
            headers.insert(STATE_AGE, age_ms.into());
            if is_cut_off {
                headers.insert(CUT_OFF, HeaderValue::from_static("true"));
            }
        }
    }
}

const CONSISTENCY: &str = "x-conclave-consistency";
/// Unlike `X-Vault-Index`, this may name a revision that a recovery has discarded.
const LAST_WRITE: &str = "x-conclave-last-write";
static FORWARD: HeaderName = HeaderName::from_static("x-vault-forward");
const CUT_OFF: &str = "x-conclave-cut-off";
const STATE_AGE: &str = "x-conclave-state-age-ms";
