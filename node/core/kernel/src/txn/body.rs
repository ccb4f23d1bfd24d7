//! The request and response of `sys/txn`.

use conclave_mount::BodyFields;
use conclave_mount::fields::{Object, present};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::{Error, Operation};

#[derive(Deserialize, JsonSchema)]
pub(super) struct Body {
    /// Up to 128 objects with `op`, `path`, and optionally `data` and `cas`.
    #[serde(default)]
    #[schemars(with = "Vec<serde_json::Value>", !default)]
    operations: Vec<Box<RawValue>>,
    /// Return the results without committing.
    #[serde(default)]
    dry_run: bool,
}

/// One operation. An unknown field is an error, because it may be a misspelled precondition.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Step {
    pub(super) op: String,
    pub(super) path: String,
    pub(super) data: Option<Box<RawValue>>,
    #[serde(default, deserialize_with = "present")]
    pub(super) cas: Option<u64>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Results {
    pub(super) dry_run: bool,
    pub(super) results: Vec<StepResult>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct StepResult {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) version: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) data: Option<Box<RawValue>>,
}

/// The validated operations, and whether this is a dry run.
pub(super) fn parse(request: &conclave_mount::Request) -> Result<(Vec<Step>, bool), Error> {
    let Object(Body { operations, dry_run }) = request.parse()?;
    // A misspelled `dry_run` must not commit.
    let fields: std::collections::BTreeMap<String, &RawValue> = request.parse()?;
    if !fields.keys().all(|name| BodyFields::schema::<Body>().reads(name)) {
        return Err(Error::invalid(
            "unknown field: a transaction has only 'operations' and 'dry_run'",
        ));
    }
    let count = operations.len();
    if !(1..=OPERATIONS_MAX).contains(&count) {
        return Err(Error::invalid(format!(
            "'operations' must have 1 to {OPERATIONS_MAX} items, not {count}"
        )));
    }
    let steps = operations.iter().enumerate().map(|(index, text)| {
        Step::parse(text).map_err(|error| Error::invalid(format!("operations[{index}]: {error}")))
    });
    Ok((steps.collect::<Result<_, _>>()?, dry_run))
}

impl Step {
    fn parse(text: &RawValue) -> Result<Self, Error> {
        let Object::<Self>(step) = serde_json::from_str(text.get()).map_err(|_| {
            Error::invalid(
                "items of 'operations' have the strings 'op' and 'path', and no other fields than \
                 'data' and a non-negative integer 'cas'",
            )
        })?;
        conclave_mount::path::check(&step.path)
            .map_err(|rule| Error::invalid(format!("'path' is not canonical: {rule}")))?;
        let takes_data = matches!(step.operation()?, Operation::Write | Operation::Patch);
        if takes_data && !step.data.as_ref().is_some_and(|data| data.get().starts_with('{')) {
            return Err(Error::invalid("'data' must be a JSON object"));
        }
        if !takes_data && step.data.is_some() {
            return Err(Error::invalid("only write and patch take 'data'"));
        }
        if step.op == "check" && step.cas.is_none() {
            return Err(Error::invalid("check requires 'cas'"));
        }
        Ok(step)
    }

    pub(super) fn operation(&self) -> Result<Operation, Error> {
        match self.op.as_str() {
            "read" | "check" => Ok(Operation::Read),
            "write" => Ok(Operation::Write),
            "patch" => Ok(Operation::Patch),
            "delete" => Ok(Operation::Delete),
            _ => Err(Error::invalid("'op' must be read, check, write, patch or delete")),
        }
    }

    /// Prefixes an error's message with this operation's index, type and path.
    pub(super) fn annotate(&self, index: usize, error: Error) -> Error {
        let cause = if error.message.is_empty() { "secret not found" } else { &error.message };
        let message = format!("operations[{index}] ({} {}): {cause}", self.op, self.path);
        Error { message, data: None, ..error }
    }
}

const OPERATIONS_MAX: usize = 128;
