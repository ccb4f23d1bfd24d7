//! Finds the version of a secret that was current at a point in time.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde_json::Value;

use super::location::Target;
use crate::{Api, Failure, duration};

/// A secret's metadata.
pub(super) struct History(Value);

/// The state of a secret at some time.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum State {
    /// This version was readable. It may have been soft-deleted since.
    Version(u64),
    /// The secret did not exist yet, or was deleted.
    Absent,
    /// The data is gone, for this reason.
    Lost(String),
}

impl History {
    pub(super) async fn find(api: &Api, target: &Target) -> Result<Option<Self>, Failure> {
        let found = api.read(&target.versioned("metadata")?, &BTreeMap::new()).await?;
        Ok(found.map(|found| Self(found.data)))
    }

    pub(super) async fn read(api: &Api, target: &Target) -> Result<Self, Failure> {
        Self::find(api, target).await?.ok_or_else(|| Failure::no_value(&target.path("metadata")))
    }

    pub(super) fn current(&self) -> u64 {
        self.0["current_version"].as_u64().unwrap_or(0)
    }

    pub(super) fn state_at(&self, time: Timestamp) -> State {
        let has_passed = |field: &Value| {
            let parsed = field.as_str().and_then(|text| text.parse::<Timestamp>().ok());
            parsed.is_some_and(|event| event <= time)
        };
        let versions = &self.0["versions"];
        let latest = versions
            .as_object()
            .into_iter()
            .flatten()
            .filter(|(_, version)| has_passed(&version["created_time"]))
            .filter_map(|(number, version)| Some((number.parse::<u64>().ok()?, version)))
            .max_by_key(|(number, _)| *number);
        let is_complete = self.current() == 0 || versions.get("1").is_some();
        match latest {
            Some((_, version)) if has_passed(&version["deletion_time"]) => State::Absent,
            Some((number, version)) if version["destroyed"] == true => {
                State::Lost(format!("version {number} was destroyed"))
            }
            Some((number, _)) => State::Version(number),
            None if is_complete || !has_passed(&self.0["created_time"]) => State::Absent,
            None => State::Lost("the version of that time is no longer retained".into()),
        }
    }

    /// The version at `time`, or `None` if the secret was absent. Lost data is an error.
    pub(super) fn version_at(&self, time: Timestamp) -> Result<Option<u64>, Failure> {
        match self.state_at(time) {
            State::Version(number) => Ok(Some(number)),
            State::Absent => Ok(None),
            State::Lost(reason) => Err(Failure::Server(format!("no data for {time}: {reason}"))),
        }
    }
}

/// The fields of a version, unless it is deleted, destroyed or missing.
pub(super) async fn read_version(
    api: &Api,
    target: &Target,
    number: u64,
) -> Result<Option<Value>, Failure> {
    let query = BTreeMap::from([("version".to_owned(), number.to_string())]);
    let found = api.read(&target.path("data"), &query).await?;
    Ok(found.map(|mut found| found.data["data"].take()).filter(Value::is_object))
}

/// Parses an RFC 3339 time or a duration before now. A bare number is ambiguous and is refused.
pub(super) fn parse_time(text: &str) -> Result<Timestamp, &'static str> {
    let ago = || {
        let duration = duration::parse(text).filter(|_| text.ends_with(char::is_alphabetic))?;
        Timestamp::now().checked_sub(duration).ok()
    };
    text.parse().ok().or_else(ago).ok_or(
        "expected a time with its offset, such as 2026-03-01T14:30:00Z, or a duration before now, \
         such as 2h",
    )
}
