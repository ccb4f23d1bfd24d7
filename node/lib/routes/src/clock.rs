//! The two ways to end the hold that follows a jump of the cluster time.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::fields::Boolean;
use crate::{Method, Route};

/// Ends the hold, so that what has expired is erased.
pub const CONFIRM: Route<ClockRequest, Confirmed> = Route::new(Method::Post, "sys/clock/confirm");
/// Sets the cluster time back to the time of the voters' clocks.
pub const SET_BACK: Route<ClockRequest, SetBack> = Route::new(Method::Post, "sys/clock/set-back");

/// The body of [`CONFIRM`] and [`SET_BACK`].
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ClockRequest {
    /// Proceed although the leader's clock suggests a mistake.
    pub force: Option<Boolean>,
}

/// The response of [`CONFIRM`].
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Confirmed {
    /// Whether there was a hold.
    pub ended_hold: bool,
}

/// The response of [`SET_BACK`].
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SetBack {
    /// The new cluster time.
    pub time: String,
    /// How far it went back.
    pub seconds: u64,
    /// Whether all stored times are corrected. If not, the leader continues in the background.
    pub finished: bool,
}
