//! What the response record of a login shows beyond the client's response.

use bytes::Bytes;
use conclave_audit::{AuthPart, Blocked, DeferredLines, Record};

use super::Logged;
use super::entry::{AuditedResponse, Granted};
use crate::Response;
use crate::tokens::TokenRecord;

/// The outcome of a request for a token.
pub(crate) enum TokenOutcome {
    /// A token was created or renewed. `auth` is kept because wrapping removes it from the response.
    Granted { display_name: String, auth: Bytes, issued_ms: u64, is_new_entity: bool },
    /// The credentials are wrong.
    Invalid,
    /// The user is locked out. The client gets the error for wrong credentials.
    LockedOut,
}

impl TokenOutcome {
    pub(crate) fn granted(token: &TokenRecord, response: &Response, is_new_entity: bool) -> Self {
        let (display_name, auth) =
            (token.display_name.clone(), response.auth.clone().unwrap_or_default());
        Self::Granted { display_name, auth, issued_ms: token.created_ms, is_new_entity }
    }

    /// Logs the response with the `auth` and `error` that Vault's record has.
    pub(super) async fn log(
        &self,
        logged: &Logged,
        held: DeferredLines,
        record: Record<'_>,
        response: &AuditedResponse<'_>,
    ) -> Result<(), Blocked> {
        let cache = logged.entry.field_cache().for_login(matches!(self, Self::LockedOut));
        let (mut record, mut part) = (Record { told: Some(&cache), ..record }, response.part());
        let granted;
        match self {
            Self::Granted { display_name, auth, issued_ms, is_new_entity }
                if record.error.is_empty() =>
            {
                let complete = |auth| AuthPart {
                    display_name,
                    token_issue_time_ms: *issued_ms,
                    entity_created: *is_new_entity,
                    ..auth
                };
                part.auth = part.auth.map(complete);
                if !logged.entry.is_authenticated() {
                    record.auth = part.auth;
                    if record.auth.is_none() {
                        granted = Granted::read(auth);
                        record.auth = Some(complete(granted.part()));
                    }
                }
            }
            Self::Invalid if !record.error.is_empty() => record.error = "invalid credentials",
            Self::LockedOut if !record.error.is_empty() => record.error = "permission denied",
            _ => {}
        }
        logged.enabled.audit.response_after(held, &record, &part).await
    }
}
