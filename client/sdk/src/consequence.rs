//! What a request would do that its response does not show.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};

use crate::retry::Replay;
use crate::{Client, Error, Operation};

/// An effect of a request that its sender may not expect.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Consequence {
    /// Such as `removed_keys` or `unknown_policies`. Later servers may have more kinds.
    pub kind: String,
    /// A sentence for people.
    pub message: String,
    /// The keys, policies or token accessors that it concerns.
    pub names: Vec<String>,
}

impl Client {
    /// Lists the consequences of a request without running it. It needs no policy, and does not
    /// count as a use of the token.
    pub async fn consequences(
        &self,
        operation: Operation,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Vec<Consequence>, Error> {
        #[derive(Deserialize)]
        struct Listing {
            consequences: Vec<Consequence>,
        }
        let operation = match operation {
            Operation::Read => "read",
            Operation::Write => "write",
            Operation::Patch => "patch",
            Operation::Delete => "delete",
            Operation::List | Operation::Scan => return Ok(Vec::new()),
        };
        let body = Some(json!({"operation": operation, "path": path, "data": body}).to_string());
        let client = self.with_attempts_max(ATTEMPTS_MAX);
        // Vault counts even a denied request as a use. This path needs no token, and Vault lacks it.
        Box::pin(client.tls_status()).await?;
        let (logical, query) = (client.logical(), BTreeMap::new());
        let response = logical.send(Operation::Write, ROUTE, &query, body, Replay::Free).await?;
        Ok(response.parse::<Listing>()?.consequences)
    }
}

/// A cluster that is down should be reported by the request itself, without much delay.
const ATTEMPTS_MAX: u32 = 3;
const ROUTE: &str = "sys/internal/ui/consequences";
