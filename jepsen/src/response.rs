//! Checks of HTTP responses that return errors instead of panicking.

use anyhow::{Context, ensure};
use conclave_testkit::Response;
use serde_json::Value;

/// Status checks and JSON accessors. `what` describes the request in an error.
pub(crate) trait ResponseExt: Sized {
    /// Requires one of these statuses.
    fn check(self, statuses: &[u16], what: &str) -> anyhow::Result<Self>;

    /// Requires 200 or 204.
    fn check_ok(self, what: &str) -> anyhow::Result<Self> {
        self.check(&[200, 204], what)
    }

    /// Requires a client error.
    fn check_4xx(self, what: &str) -> anyhow::Result<Self>;

    /// The body, which must be JSON.
    fn parse(&self) -> anyhow::Result<Value>;

    /// The value at a JSON pointer, which must exist.
    fn field(&self, pointer: &str) -> anyhow::Result<Value>;

    fn string(&self, pointer: &str) -> anyhow::Result<String> {
        let value = self.field(pointer)?;
        value.as_str().map(str::to_owned).with_context(|| format!("{pointer} is not a string"))
    }

    fn strings(&self, pointer: &str) -> anyhow::Result<Vec<String>> {
        let value = self.field(pointer)?;
        serde_json::from_value(value).with_context(|| format!("{pointer} is not a list"))
    }

    /// Whether a header or the body contains `text`.
    fn mentions(&self, text: &str) -> bool;

    /// Removes the headers that differ between equal responses: the date and the revision.
    fn normalized(self) -> Self;
}

impl ResponseExt for Response {
    fn check(self, statuses: &[u16], what: &str) -> anyhow::Result<Self> {
        ensure!(
            statuses.contains(&self.status),
            WrongStatus::new(&self, what, &format!("{statuses:?}"))
        );
        Ok(self)
    }

    fn check_4xx(self, what: &str) -> anyhow::Result<Self> {
        ensure!((400..500).contains(&self.status), WrongStatus::new(&self, what, "4xx"));
        Ok(self)
    }

    fn parse(&self) -> anyhow::Result<Value> {
        serde_json::from_slice(&self.body).with_context(|| format!("no JSON: {}", excerpt(self)))
    }

    fn field(&self, pointer: &str) -> anyhow::Result<Value> {
        let value = self.parse()?.pointer(pointer).cloned();
        value.with_context(|| format!("no {pointer} in {}", excerpt(self)))
    }

    fn mentions(&self, text: &str) -> bool {
        self.headers.iter().any(|line| line.contains(text)) || self.text().contains(text)
    }

    fn normalized(mut self) -> Self {
        let varying = ["date:", "x-conclave-revision:", "x-vault-index:"];
        self.headers
            .retain(|line| !varying.iter().any(|name| line.to_lowercase().starts_with(name)));
        self
    }
}

/// The error for a response with an unexpected status.
#[derive(Debug)]
pub(crate) struct WrongStatus {
    pub(crate) status: u16,
    message: String,
}

impl WrongStatus {
    fn new(response: &Response, what: &str, expected: &str) -> Self {
        let message = format!("{what}: {}, not {expected}", excerpt(response));
        Self { status: response.status, message }
    }
}

impl std::fmt::Display for WrongStatus {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for WrongStatus {}

/// The status and the start of the body.
fn excerpt(response: &Response) -> String {
    format!("{} {:.240}", response.status, response.text().trim())
}
