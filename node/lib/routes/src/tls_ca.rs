//! The stages in which a new CA replaces that of the API's certificates.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Method::Post;
use crate::Route;
use crate::fields::{Boolean, StringList};

/// Creates the new CA, and publishes it beside the one that issues.
pub const STAGE: Route<StageRequest, Replacement> = Route::new(Post, "sys/rotate/tls-ca/stage");
/// Makes the new CA issue the nodes' certificates. Both stay published.
pub const SWITCH: Route<(), Replacement> = Route::new(Post, "sys/rotate/tls-ca/switch");
/// Erases the old CA.
pub const FINISH: Route<EndRequest, Replacement> = Route::new(Post, "sys/rotate/tls-ca/finish");
/// Goes back one stage.
pub const UNDO: Route<EndRequest, Replacement> = Route::new(Post, "sys/rotate/tls-ca/undo");

/// The body of [`STAGE`].
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct StageRequest {
    /// Domains for which the new CA may issue, besides the members' names. Defaults to those of the
    /// current CA.
    pub domains: Option<StringList>,
}

/// The body of [`FINISH`] and [`UNDO`].
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct EndRequest {
    /// Erase a CA although a sealed or unreachable member may still have a certificate from it.
    pub force: Option<Boolean>,
}

/// The state after a step.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Replacement {
    pub stage: Stage,
    /// The SHA-256 of the CA certificate that issues now.
    pub ca_fingerprint: String,
    /// That of the second CA: the new one before the switch, and the old one after it.
    pub other_ca_fingerprint: String,
    /// The certificates that clients should trust, in PEM.
    pub ca_bundle: String,
}

/// How far a replacement has come.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// There is one CA.
    #[default]
    None,
    /// The new CA is published, and the old one issues.
    Staged,
    /// The new CA issues, and the old one is still published.
    Switched,
    /// A stage of a newer server.
    #[serde(other)]
    Unknown,
}
