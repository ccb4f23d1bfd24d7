//! The methods and messages of version 5 of the database plugin protocol.

use conclave_plugin::json::{Struct, Timestamp};
use prost::Message;

pub(super) const INITIALIZE: &str = "/dbplugin.v5.Database/Initialize";
pub(super) const NEW_USER: &str = "/dbplugin.v5.Database/NewUser";
pub(super) const UPDATE_USER: &str = "/dbplugin.v5.Database/UpdateUser";
pub(super) const DELETE_USER: &str = "/dbplugin.v5.Database/DeleteUser";
pub(super) const CLOSE: &str = "/dbplugin.v5.Database/Close";

#[derive(Message)]
#[prost(skip_debug)]
pub(super) struct InitializeRequest {
    #[prost(message, required, tag = "1")]
    pub(super) config: Struct,
    #[prost(bool, tag = "2")]
    pub(super) verify_connection: bool,
}

#[derive(Message)]
#[prost(skip_debug)]
pub(super) struct InitializeResponse {
    #[prost(message, required, tag = "1")]
    pub(super) config: Struct,
}

#[derive(Message)]
#[prost(skip_debug)]
pub(super) struct NewUserRequest {
    #[prost(message, required, tag = "1")]
    pub(super) names: Names,
    #[prost(string, tag = "2")]
    pub(super) password: String,
    #[prost(message, required, tag = "3")]
    pub(super) expiration: Timestamp,
    #[prost(message, required, tag = "4")]
    pub(super) statements: Statements,
    #[prost(message, required, tag = "5")]
    pub(super) rollback: Statements,
    #[prost(int32, tag = "6")]
    pub(super) credential_type: i32,
    #[prost(string, tag = "7")]
    pub(super) public_key: String,
    #[prost(string, tag = "8")]
    pub(super) subject: String,
}

#[derive(Message)]
#[prost(skip_debug)]
pub(super) struct Names {
    #[prost(string, tag = "1")]
    pub(super) display: String,
    #[prost(string, tag = "2")]
    pub(super) role: String,
}

#[derive(Message)]
#[prost(skip_debug)]
pub(super) struct UpdateUserRequest {
    #[prost(string, tag = "1")]
    pub(super) username: String,
    #[prost(message, optional, tag = "2")]
    pub(super) password: Option<NewCredential>,
    #[prost(message, optional, tag = "3")]
    pub(super) expiration: Option<NewExpiration>,
    #[prost(message, optional, tag = "4")]
    pub(super) public_key: Option<NewCredential>,
    #[prost(int32, tag = "5")]
    pub(super) credential_type: i32,
}

#[derive(Message)]
#[prost(skip_debug)]
pub(super) struct NewCredential {
    #[prost(string, tag = "1")]
    pub(super) value: String,
    #[prost(message, required, tag = "2")]
    pub(super) statements: Statements,
}

#[derive(Message)]
#[prost(skip_debug)]
pub(super) struct NewExpiration {
    #[prost(message, required, tag = "1")]
    pub(super) time: Timestamp,
    #[prost(message, required, tag = "2")]
    pub(super) statements: Statements,
}

#[derive(Message)]
#[prost(skip_debug)]
pub(super) struct DeleteUserRequest {
    #[prost(string, tag = "1")]
    pub(super) username: String,
    #[prost(message, required, tag = "2")]
    pub(super) statements: Statements,
}

#[derive(Message)]
#[prost(skip_debug)]
pub(super) struct Statements {
    #[prost(string, repeated, tag = "1")]
    pub(super) commands: Vec<String>,
}

pub(super) fn timestamp(unix_ms: u64) -> Timestamp {
    Timestamp { seconds: (unix_ms / 1000).cast_signed(), nanos: 0 }
}
