//! The cluster setting `safeguards`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::Method::{Get, Post};
use crate::Route;
use crate::fields::Boolean;

/// Reads the setting and its effects.
pub const READ: Route<(), Safeguards> = Route::new(Get, PATH);
/// Turns the setting on or off.
pub const WRITE: Route<SafeguardsRequest, Safeguards> = Route::new(Post, PATH);
/// Reads only the setting, for the effects that clients apply. It needs no token, and is served in
/// every namespace.
pub const STATUS: Route<(), Status> = Route::new(Get, "sys/internal/ui/safeguards");

const PATH: &str = "sys/config/safeguards";

/// The new setting. The handler parses `enabled`, because an empty string must not count as false.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct SafeguardsRequest {
    /// Whether the safer defaults apply. Required.
    #[schemars(with = "Boolean")]
    pub enabled: Option<Value>,
    /// Only check that the setting can be changed.
    pub dry_run: Option<Boolean>,
}

/// The setting, and what depends on it.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Safeguards {
    /// The value after the request. A dry run returns the current one.
    pub enabled: bool,
    pub effects: Vec<Effect>,
}

/// The response of [`STATUS`].
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// Whether the safer defaults apply.
    pub enabled: bool,
}

/// One default that the setting changes. The texts mark commands and flags with backticks.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Effect {
    /// A stable identifier, such as `restore-without-room`.
    pub name: String,
    /// The situation in which the setting matters.
    pub when: String,
    /// What happens without safeguards.
    pub off: String,
    /// What happens with safeguards.
    pub on: String,
}
