//! `-offline`: keeps an encrypted copy of the values, and uses it during an outage.

use std::io::IsTerminal;

use conclave_sdk::ErrorCode;
use conclave_workstation::OfflineCopies;
use jiff::Timestamp;

use super::plan::{Plan, Values};
use crate::terminal::warn;
use crate::{Context, Failure};

pub(super) struct Offline {
    copies: OfflineCopies,
    /// Everything besides the token that determines the values.
    request: String,
    passphrase: String,
}

impl Offline {
    pub(super) fn new(context: &Context, plan: &Plan) -> Result<Self, Failure> {
        let missing = |what: &str| Failure::local(format!("-offline requires {what}"));
        let cache = context.cache_directory().ok_or_else(|| missing("HOME to be set"))?;
        let token = context.token()?.ok_or_else(|| missing("a login"))?;
        let passphrase = match context.environment().plain(PASSPHRASE) {
            Some(passphrase) => passphrase.to_owned(),
            None if context.may_confirm() && std::io::stdin().is_terminal() => {
                context.prompt("Passphrase of the offline copy (will be hidden): ")?
            }
            None => return Err(missing(&format!("a terminal or {PASSPHRASE}"))),
        };
        if passphrase.chars().count() < PASSPHRASE_LENGTH_MIN {
            return Err(missing(&format!(
                "a passphrase of {PASSPHRASE_LENGTH_MIN} characters or more"
            )));
        }
        context.give_up_early();
        let request = (context.addresses(), context.namespace(), &plan.references, &plan.scope);
        Ok(Self {
            copies: OfflineCopies::new(&cache, &token),
            request: format!("{request:?}"),
            passphrase,
        })
    }

    pub(super) fn save(&self, values: &Values) -> Result<(), Failure> {
        let content = serde_json::json!(values).to_string();
        let now = Timestamp::now().as_second();
        Ok(self.copies.save(&self.request, &self.passphrase, now, content.as_bytes())?)
    }

    /// Returns the copy in place of the values that `outage` has prevented reading.
    pub(super) fn load(&self, outage: &Failure) -> Result<Values, Failure> {
        let failed = |problem: &str| Failure::Server(format!("{outage}; {problem}"));
        let copy = self.copies.load(&self.request, &self.passphrase, Timestamp::now().as_second());
        let (time, content) = copy.map_err(|error| failed(&error.to_string()))?;
        let values = serde_json::from_slice(&content).map_err(|_| failed("the copy is invalid"))?;
        let time = Timestamp::from_second(time).unwrap_or_default();
        warn(&format!("{outage}; using the offline copy of {time}"));
        Ok(values)
    }
}

/// Whether the cluster has made no decision about the request.
pub(super) fn is_outage(failure: &Failure) -> bool {
    use ErrorCode::{DeadlineExceeded, NoLeader, Unavailable};
    matches!(failure.code(), Some(Unavailable | NoLeader | DeadlineExceeded))
}

pub(super) const PASSPHRASE: &str = "CONCLAVE_OFFLINE_PASSPHRASE";
const PASSPHRASE_LENGTH_MIN: usize = 12;
