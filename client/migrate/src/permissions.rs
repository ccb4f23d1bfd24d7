//! Predicts whether the target's token may make the requests of a plan.

use std::cell::Cell;

use conclave_sdk::{Client, ErrorCode};
use serde_json::{Value, json};

use crate::Error;
use crate::fields::items;

/// What a request does to its path.
#[derive(Clone, Copy)]
pub(crate) enum Action {
    Write,
    Delete,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Allowed,
    /// The token lacks these capabilities.
    Denied(&'static str),
    /// It cannot be predicted. The text has advice.
    Unknown(&'static str),
}

#[derive(Default)]
pub(crate) struct Permissions {
    /// Set once further requests would tell nothing new.
    is_settled: Cell<bool>,
}

impl Permissions {
    pub(crate) async fn check(
        &self,
        target: &Client,
        action: Action,
        path: &str,
    ) -> Result<Verdict, Error> {
        if self.is_settled.get() {
            return Ok(Verdict::Allowed);
        }
        let body = json!({"paths": [path]});
        let response = Box::pin(target.write("sys/capabilities-self", &body)).await;
        match response.and_then(|response| response.value()) {
            Ok(found) => {
                let granted = items(&found["capabilities"]);
                self.is_settled.set(granted.iter().any(|name| name == "root"));
                Ok(judge(action, path, granted))
            }
            Err(error) if error.code() == Some(ErrorCode::PermissionDenied) => {
                let is_reported = self.is_settled.replace(true);
                Ok(if is_reported { Verdict::Allowed } else { Verdict::Unknown(NOT_CHECKED) })
            }
            Err(error) => Err(Error::Target(error)),
        }
    }
}

fn judge(action: Action, path: &str, granted: &[Value]) -> Verdict {
    let has = |capability: &str| granted.iter().any(|name| name == capability || name == "root");
    let needs_sudo = path.starts_with("sys/auth/") || path.contains("/sys/auth/");
    match (action, has("create"), has("update")) {
        (Action::Delete, ..) if has("delete") => Verdict::Allowed,
        (Action::Delete, ..) => Verdict::Denied("delete"),
        (Action::Write, false, false) => Verdict::Denied("create and update"),
        _ if needs_sudo && !has("sudo") => Verdict::Denied("sudo"),
        (Action::Write, true, true) => Verdict::Allowed,
        (Action::Write, ..) => Verdict::Unknown(ONE_OF_TWO),
    }
}

const NOT_CHECKED: &str = "the target's token may not use sys/capabilities-self, so the permissions \
    for this and all later writes are not checked; give it the default policy";
const ONE_OF_TWO: &str = "the target's token has only one of create and update here, which may not \
    be enough; grant both";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_needs_its_capabilities() {
        use Action::{Delete, Write};
        for (action, path, granted, expected) in [
            (Write, "kv/a", "create update", Verdict::Allowed),
            (Write, "kv/a", "read list", Verdict::Denied("create and update")),
            (Write, "kv/a", "update", Verdict::Unknown(ONE_OF_TWO)),
            (Write, "team/sys/auth/a", "create update", Verdict::Denied("sudo")),
            (Write, "sys/auth/a", "root", Verdict::Allowed),
            (Delete, "kv/a", "create update", Verdict::Denied("delete")),
        ] {
            let granted = Vec::from_iter(granted.split(' ').map(Value::from));
            assert_eq!(judge(action, path, &granted), expected, "{path} {granted:?}");
        }
    }
}
