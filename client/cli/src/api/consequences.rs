//! Warns of what a request does that its response does not show.

use std::time::Duration;

use conclave_sdk::{Consequence, Error, Operation};
use serde_json::Value;

use super::Api;
use crate::{Response, Style, output, terminal};

impl Api {
    /// Warns of the consequences of each later request, once it has succeeded.
    pub(crate) fn with_consequences(self) -> Self {
        Self { states_consequences: true, ..self }
    }

    /// The consequence of this kind that explains why a read of `path` failed.
    pub(crate) async fn explain(&self, path: &str, kind: &str) -> Option<Consequence> {
        let found = self.consequences(Operation::Read, path, None).await;
        found?.into_iter().find(|it| it.kind == kind)
    }

    /// `None` if the server is too slow. An older server, or one that refuses, has none.
    #[expect(clippy::disallowed_methods, reason = "the CLI runs on the real clock")]
    pub(super) async fn consequences(
        &self,
        operation: Operation,
        path: &str,
        body: Option<&Value>,
    ) -> Option<Vec<Consequence>> {
        // Scripts for Vault's CLI expect one request and no further output.
        if self.style != Style::Conclave
            || !self.has_token
            || self.curl.is_some()
            || self.output_policy
        {
            return Some(Vec::new());
        }
        let found = tokio::time::timeout(WAIT_MAX, Box::pin(self.preview(operation, path, body)));
        found.await.ok().map(Result::unwrap_or_default)
    }

    /// Asks for a request's consequences. Of a request to an engine, only keys and versions are sent.
    pub(crate) async fn preview(
        &self,
        operation: Operation,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Vec<Consequence>, Error> {
        let needs_values = path.split('/').any(|part| ["auth", "identity"].contains(&part));
        let mut keys = body.filter(|_| !needs_values).map(without_values);
        if path.split('/').any(|part| ["delete", "undelete", "destroy"].contains(&part))
            && let (Some(keys), Some(versions)) =
                (&mut keys, body.and_then(|it| it.get("versions")))
        {
            keys["versions"] = versions.clone();
        }
        self.client.consequences(operation, path, keys.as_ref().or(body)).await
    }
}

fn without_values(value: &Value) -> Value {
    let Some(object) = value.as_object() else { return Value::Null };
    object.iter().map(|(key, value)| (key.clone(), without_values(value))).collect()
}

/// Prints the consequences of the request that got `response`.
pub(super) fn state(found: Option<Vec<Consequence>>, mut response: Response) -> Response {
    let Some(found) = found else {
        terminal::warn("the server did not check this command's consequences in time");
        return response;
    };
    for Consequence { kind, message, .. } in found {
        response.had_no_target |= ["not_found", "folder"].contains(&kind.as_str());
        // The response to a token's creation has its own warning.
        if kind != "unknown_policies" || response.auth.is_none() {
            let hint = HINTS.iter().find(|(known, _)| *known == kind);
            let hint = hint.map(|(_, hint)| format!("\nhint: {hint}")).unwrap_or_default();
            terminal::warn(&(output::printable(&message) + &hint));
        }
    }
    response
}

const HINTS: [(&str, &str); 5] = [
    (
        "removed_keys",
        "`conclave set`, `conclave import` and `conclave kv patch` keep the other keys",
    ),
    ("unknown_policies", "`conclave policy list` shows the names"),
    (
        "outliving_tokens",
        "`conclave token revoke -accessor ACCESSOR` ends one; `conclave people remove` ends all of \
         a person's access",
    ),
    ("ends_with_parent", "for an application, use `conclave token create -orphan` or an AppRole"),
    ("folder", "`conclave kv list` shows the secrets in it"),
];

const WAIT_MAX: Duration = Duration::from_secs(5);
