//! Atomic operations on several KV secrets.

use std::fmt;

use serde::Deserialize;
use serde_json::{Value, json};

use crate::{Client, Error};

/// Operations that [`Client::commit`] runs in order, all or none. Paths are written as for
/// `conclave kv get`.
///
/// ```no_run
/// # async fn example(client: conclave_sdk::Client) -> Result<(), conclave_sdk::Error> {
/// let rotation = conclave_sdk::Transaction::new()
///     .write("secret/app/key", serde_json::json!({"value": "new"}))
///     .cas(3)
///     .delete("secret/app/next-key");
/// client.commit(&rotation).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Default)]
#[must_use]
pub struct Transaction {
    operations: Vec<Value>,
    dry_run: bool,
}

/// The outcome of a successful [`Transaction`].
#[derive(Debug, Clone, Deserialize)]
#[non_exhaustive]
pub struct TransactionResult {
    /// The revision of the commit.
    #[serde(skip)]
    pub revision: u64,
    /// One for each operation, in order.
    pub results: Vec<OperationResult>,
}

/// The outcome of one operation. Its `Debug` output hides the data.
#[derive(Clone, Deserialize)]
#[non_exhaustive]
pub struct OperationResult {
    /// The current version after the operation: 0 if there is no such secret, `None` on KV version 1.
    pub version: Option<u64>,
    /// What a read found; `None` if the secret is missing or deleted.
    pub data: Option<Value>,
}

impl Transaction {
    /// A transaction without operations.
    pub fn new() -> Self {
        Self::default()
    }

    /// Reads the current version.
    pub fn read(self, path: &str) -> Self {
        self.push("read", path)
    }

    /// Requires that `version` is current, without reading the data.
    pub fn check(self, path: &str, version: u64) -> Self {
        self.push("check", path).cas(version)
    }

    /// Writes a JSON object as the next version.
    pub fn write(self, path: &str, data: Value) -> Self {
        self.push("write", path).set("data", data)
    }

    /// Writes the next version by applying a JSON merge patch.
    pub fn patch(self, path: &str, data: Value) -> Self {
        self.push("patch", path).set("data", data)
    }

    /// Deletes the current version.
    pub fn delete(self, path: &str) -> Self {
        self.push("delete", path)
    }

    /// Makes the preceding operation require that `version` is current; 0 requires a new secret.
    ///
    /// # Panics
    /// If the transaction has no operation yet.
    pub fn cas(self, version: u64) -> Self {
        self.set("cas", version.into())
    }

    /// Returns the results without committing.
    pub fn dry_run(self) -> Self {
        Self { dry_run: true, ..self }
    }

    fn push(mut self, op: &str, path: &str) -> Self {
        self.operations.push(json!({"op": op, "path": path}));
        self
    }

    fn set(mut self, field: &str, value: Value) -> Self {
        self.operations.last_mut().expect("`cas` follows an operation")[field] = value;
        self
    }
}

impl Client {
    /// Runs a transaction. A failed precondition is [`ErrorCode::CasMismatch`](crate::ErrorCode).
    pub async fn commit(&self, transaction: &Transaction) -> Result<TransactionResult, Error> {
        let body = json!({"operations": transaction.operations, "dry_run": transaction.dry_run});
        let response = self.write("sys/txn", &body).await?;
        Ok(TransactionResult { revision: response.revision, ..response.parse()? })
    }
}

impl fmt::Debug for Transaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transaction")
            .field("operations", &self.operations.len())
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for OperationResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OperationResult").field("version", &self.version).finish_non_exhaustive()
    }
}
