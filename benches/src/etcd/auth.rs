//! etcd's equivalent of a service token with a 20-rule policy: a user whose role has 20
//! permissions.

use tonic::metadata::AsciiMetadataValue;
use tonic::transport::Channel;

use super::{Empty, PUT, Put, call};

/// Creates the user and enables authentication.
pub(super) async fn enable(channel: &Channel) -> anyhow::Result<()> {
    // etcd requires a user `root` with the role `root`.
    for name in ["root", USER] {
        let Empty {} = call(channel, None, USER_ADD, NamePair::new(name, PASSWORD)).await?;
        let Empty {} = call(channel, None, ROLE_ADD, NamePair::new(name, "")).await?;
        let Empty {} = call(channel, None, USER_GRANT_ROLE, NamePair::new(name, name)).await?;
    }
    let others = (1..20).map(|number| (READ, format!("team-{number}")));
    for (kind, directory) in others.chain([(READ_WRITE, "bench".to_owned())]) {
        let (from, to) = (format!("{directory}/"), format!("{directory}0"));
        let grant =
            Grant { role: USER.to_owned(), permission: Some(Permission { kind, from, to }) };
        let Empty {} = call(channel, None, ROLE_GRANT_PERMISSION, grant).await?;
    }
    let Empty {} = call(channel, None, AUTH_ENABLE, Empty {}).await?;
    let put = Put { key: "bench/0".into(), value: "b".into() };
    let without_token: anyhow::Result<Empty> = call(channel, None, PUT, put).await;
    anyhow::ensure!(without_token.is_err(), "etcd accepted a put without a token");
    Ok(())
}

/// Returns a token of the user. It expires five minutes after its last use.
pub(super) async fn log_in(channel: &Channel) -> anyhow::Result<AsciiMetadataValue> {
    let AuthenticateResponse { token } =
        call(channel, None, AUTHENTICATE, NamePair::new(USER, PASSWORD)).await?;
    Ok(token.parse()?)
}

/// A request with a user and a password, a user and a role, or only a role.
#[derive(Clone, PartialEq, prost::Message)]
struct NamePair {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    second: String,
}

impl NamePair {
    fn new(name: &str, second: &str) -> Self {
        Self { name: name.to_owned(), second: second.to_owned() }
    }
}

#[derive(Clone, PartialEq, prost::Message)]
struct Grant {
    #[prost(string, tag = "1")]
    role: String,
    #[prost(message, optional, tag = "2")]
    permission: Option<Permission>,
}

/// Covers the keys in `from..to`.
#[derive(Clone, PartialEq, prost::Message)]
struct Permission {
    #[prost(int32, tag = "1")]
    kind: i32,
    #[prost(string, tag = "2")]
    from: String,
    #[prost(string, tag = "3")]
    to: String,
}

#[derive(Clone, PartialEq, prost::Message)]
struct AuthenticateResponse {
    #[prost(string, tag = "2")]
    token: String,
}

const USER: &str = "bench";
const PASSWORD: &str = "of-this-run";
/// etcd 3.4, `auth.proto` and `rpc.proto`.
const READ: i32 = 0;
const READ_WRITE: i32 = 2;
const USER_ADD: &str = "/etcdserverpb.Auth/UserAdd";
const ROLE_ADD: &str = "/etcdserverpb.Auth/RoleAdd";
const USER_GRANT_ROLE: &str = "/etcdserverpb.Auth/UserGrantRole";
const ROLE_GRANT_PERMISSION: &str = "/etcdserverpb.Auth/RoleGrantPermission";
const AUTH_ENABLE: &str = "/etcdserverpb.Auth/AuthEnable";
const AUTHENTICATE: &str = "/etcdserverpb.Auth/Authenticate";
