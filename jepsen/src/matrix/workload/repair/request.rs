//! A request that is repeated until it has a response, so that every outcome is known.

use anyhow::ensure;
use serde_json::{Value, json};

use crate::matrix::client::{Client, Connection};
use crate::matrix::testbed::{RECOVERY_MAX, poll};

pub(super) struct Request {
    method: &'static str,
    path: String,
    token: Option<String>,
    body: Value,
}

impl Request {
    pub(super) fn get(path: &str) -> Self {
        Self { method: "GET", path: path.to_owned(), token: None, body: Value::Null }
    }

    pub(super) fn post(path: &str, body: Value) -> Self {
        Self { method: "POST", body, ..Self::get(path) }
    }

    pub(super) fn delete(path: &str) -> Self {
        Self { method: "DELETE", ..Self::get(path) }
    }

    pub(super) fn with_token(self, token: &Value) -> Self {
        Self { token: Some(token.as_str().unwrap_or_default().to_owned()), ..self }
    }

    /// Records each attempt as the operation `f`. The result is the body with a `status` field.
    pub(super) async fn send(
        &self,
        client: &mut Client<'_>,
        f: &str,
        arguments: Value,
    ) -> anyhow::Result<Value> {
        let Self { method, path, token, body } = self;
        let attempt = async || {
            let send = async |http: &mut Connection| {
                let response = http.send(method, path, token.as_deref(), &[], body).await?;
                let mut result = Some(response.json()).filter(Value::is_object).unwrap_or_default();
                result["status"] = json!(response.status);
                Ok(result)
            };
            client.invoke(f, None, arguments.clone(), send).await
        };
        Box::pin(poll(RECOVERY_MAX, path, attempt)).await
    }

    /// Like [`Self::send`], for a request that must succeed.
    pub(super) async fn ok(
        &self,
        client: &mut Client<'_>,
        f: &str,
        arguments: Value,
    ) -> anyhow::Result<Value> {
        let result = self.send(client, f, arguments).await?;
        ensure!(result["status"] == 200 || result["status"] == 204, "{}: {result}", self.path);
        Ok(result)
    }
}
