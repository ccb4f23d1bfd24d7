//! What etcd has of a service token with a policy of 20 rules: a user whose role has 20 permissions.

use tonic::metadata::AsciiMetadataValue;
use tonic::transport::Channel;

use super::{Empty, PUT, Put, call};

/// Makes the user, and has etcd serve nobody without a token.
pub(super) async fn require(channel: &Channel) -> anyhow::Result<()> {
    // etcd wants a user `root` with the role of that name.
    for name in ["root", USER] {
        let Empty {} = call(channel, None, USER_ADD, Named::new(name, PASSWORD)).await?;
        let Empty {} = call(channel, None, ROLE_ADD, Named::new(name, "")).await?;
        let Empty {} = call(channel, None, USER_GRANT_ROLE, Named::new(name, name)).await?;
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

/// A token of the user. It ends five minutes after its last use.
pub(super) async fn log_in(channel: &Channel) -> anyhow::Result<AsciiMetadataValue> {
    let LoggedIn { token } = call(channel, None, AUTHENTICATE, Named::new(USER, PASSWORD)).await?;
    Ok(token.parse()?)
}

/// A user with a password or a role, or a role alone.
#[derive(Clone, PartialEq, prost::Message)]
struct Named {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    with: String,
}

impl Named {
    fn new(name: &str, with: &str) -> Self {
        Self { name: name.to_owned(), with: with.to_owned() }
    }
}

#[derive(Clone, PartialEq, prost::Message)]
struct Grant {
    #[prost(string, tag = "1")]
    role: String,
    #[prost(message, optional, tag = "2")]
    permission: Option<Permission>,
}

/// For the keys from `from` to before `to`.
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
struct LoggedIn {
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
