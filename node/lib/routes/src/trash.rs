//! The trash, the kinds of its entries, and its retention.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::fields::{Boolean, DurationMs, Integer};
use crate::{Method, Route};

/// Lists the entries of a namespace, newest first.
pub const LIST: Route<ListRequest, Page> = Route::new(Method::Get, "sys/trash");

/// The filters and the page of [`LIST`].
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ListRequest {
    /// List only the paths that start with this text.
    pub prefix: Option<String>,
    /// List only entries of this kind, such as `mount`.
    pub kind: Option<String>,
    /// The `next` of the previous page.
    pub after: Option<String>,
    /// The most entries to return. The default and maximum is 1000.
    pub limit: Option<Integer>,
}

/// One page of a namespace's trash.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Page {
    pub entries: Vec<Entry>,
    /// The auth methods and child namespaces that wait for [`ALLOW_LOGINS`].
    pub logins_closed: Vec<String>,
    /// The `after` of the next page. It is empty on the last one.
    pub next: String,
    /// In seconds. The trash is off if it is 0.
    pub retention: u64,
}

/// One deletion that can be undone.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Entry {
    pub deleted_at: String,
    /// The display name of the token that deleted it.
    pub deleted_by: String,
    /// The entity of that token, if it has one and the caller may see it.
    pub entity_id: String,
    pub expires_at: String,
    pub id: String,
    /// The name of a [`Kind`].
    pub kind: String,
    pub path: String,
}

/// Restores the latest deletion at a path.
pub const RESTORE: Route<RestoreRequest, Restored> =
    Route::new(Method::Post, "sys/trash/restore/*path");
/// Restores the entry that `id` names, whose path may be too long for a request.
pub const RESTORE_BY_ID: Route<RestoreRequest, Restored> =
    Route::new(Method::Post, "sys/trash/restore");
/// The dry run of [`RESTORE`].
pub const PREVIEW: Route<RestoreRequest, Restored> = Route::new(Method::Get, RESTORE.pattern);
/// The dry run of [`RESTORE_BY_ID`].
pub const PREVIEW_BY_ID: Route<RestoreRequest, Restored> =
    Route::new(Method::Get, RESTORE_BY_ID.pattern);

/// The options of a restore or its preview.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct RestoreRequest {
    /// The entry to restore. The default is the latest deletion at the path.
    pub id: Option<String>,
    /// Another path for a mount, or for a secret or key within its mount.
    pub to: Option<String>,
    /// Also restore what the same token deleted in the mount or namespace during the hour before.
    /// The default is true.
    pub contents: Option<Boolean>,
    /// Report what the restore would do, and change nothing. A GET is always a dry run.
    pub dry_run: Option<Boolean>,
    /// Restore it, and allow logins, even if policies, groups, MFA or other restrictions are missing.
    pub allow_wider_access: Option<Boolean>,
    /// Another name for `allow_wider_access`.
    pub allow_logins: Option<Boolean>,
}

/// What a restore did, or what a dry run would do.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Restored {
    /// Set if the entry is the login of a removed person, which stays blocked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub blocked_person: Option<BlockedPerson>,
    /// How many entries returned with the mount or namespace. `restored` names the first ones.
    pub contents_restored: u64,
    /// How many of its entries stay in the trash. `skipped` names the first ones.
    pub contents_skipped: u64,
    pub dry_run: bool,
    pub id: String,
    /// The name of a [`Kind`].
    pub kind: String,
    /// Whether logins fail until [`ALLOW_LOGINS`] opens them.
    pub logins_closed: bool,
    /// The restrictions that applied before the deletion, and no longer do.
    pub missing: Vec<Omitted>,
    pub path: String,
    /// Whether the restore needs `allow_wider_access`. Only a dry run returns `true`.
    pub refused: bool,
    pub restored: Vec<Content>,
    pub skipped: Vec<Omitted>,
}

/// A removed person.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BlockedPerson {
    pub name: String,
    /// The ID of their disabled entity.
    pub id: String,
}

/// An entry that returns with its mount or namespace.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Content {
    /// The name of a [`Kind`].
    pub kind: String,
    pub path: String,
    pub warnings: Vec<String>,
}

/// An object that a restore does not bring back.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Omitted {
    /// The name of a [`Kind`]. It is empty if the object is hidden or unknown.
    pub kind: String,
    pub path: String,
    pub reason: String,
}

/// Opens the logins of an auth method or child namespace that a restore has closed.
pub const ALLOW_LOGINS: Route<AllowLoginsRequest, ()> =
    Route::new(Method::Post, "sys/trash/allow-logins/*path");

/// The body of [`ALLOW_LOGINS`], an empty object.
#[derive(Debug, Serialize)]
pub struct AllowLoginsRequest {}

/// Permanently erases the deletions at a path.
pub const PURGE: Route<PurgeRequest, Purged> = Route::new(Method::Post, "sys/trash/purge/*path");
/// Permanently erases the entry that `id` names.
pub const PURGE_BY_ID: Route<PurgeRequest, Purged> = Route::new(Method::Post, "sys/trash/purge");

/// Selects what a purge erases.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct PurgeRequest {
    /// The entry to erase. The default is every deletion at the path.
    pub id: Option<String>,
}

/// The result of a purge, which erases one batch.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Purged {
    /// Whether the request must be repeated to erase the rest.
    pub more: bool,
    pub purged: u64,
}

/// Lists the namespaces whose trash is not empty, by path.
pub const USAGE: Route<UsageRequest, Usage> = Route::new(Method::Get, "sys/trash/usage");

/// The page of [`USAGE`].
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct UsageRequest {
    /// The `next` of the previous page.
    pub after: Option<String>,
}

/// One page of [`USAGE`].
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Usage {
    pub namespaces: Vec<NamespaceUsage>,
    /// The `after` of the next page. It is empty on the last one.
    pub next: String,
    /// The `table_bytes` at which a top-level namespace and its descendants cannot create more.
    pub tenant_table_bytes_max: usize,
}

/// How much one namespace has in its trash.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NamespaceUsage {
    pub deleted_namespaces: usize,
    /// `None` if the namespace is sealed.
    pub entries: Option<u64>,
    /// Empty for the root namespace.
    pub path: String,
    /// What its deleted namespaces take of the namespace table.
    pub table_bytes: usize,
}

/// Reads the cluster's retention. With a `retention`, it is the dry run of [`WRITE_CONFIG`].
pub const READ_CONFIG: Route<ConfigRequest, Config> = Route::new(Method::Get, "sys/config/trash");
/// Sets the cluster's retention. Only a dry run returns data.
pub const WRITE_CONFIG: Route<ConfigRequest, Option<Config>> =
    Route::new(Method::Post, READ_CONFIG.pattern);

/// The settings of the trash.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Config {
    /// In seconds. The trash is off if it is 0.
    pub retention: u64,
    /// Set while the entries that a shorter retention hides are still kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delay: Option<Delay>,
    /// What the request would erase. Only a dry run has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub erasure: Option<Erasure>,
}

/// A delay that is in force.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Delay {
    /// The retention that brings all hidden entries back, in seconds.
    pub previous_retention: u64,
    /// When they are erased.
    pub until: String,
}

/// The entries of all namespaces that are older than a new retention.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Erasure {
    /// When they are erased. `None` if that happens at once.
    pub delayed_until: Option<String>,
    pub entries: usize,
    /// Whether counting stopped at its limit.
    pub more: bool,
    /// How many namespaces have such entries.
    pub namespaces: usize,
    /// How many namespaces could not be counted.
    pub sealed_namespaces: usize,
}

impl Erasure {
    /// Whether any entry may be erased.
    pub fn is_possible(&self) -> bool {
        self.entries > 0 || self.sealed_namespaces > 0
    }
}

/// Completes a sentence whose subject is the retention.
impl fmt::Display for Erasure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let plural = |count| if count == 1 { "" } else { "s" };
        let Self { entries, namespaces, sealed_namespaces: sealed, .. } = *self;
        let (least, noun) = (
            if self.more { "at least " } else { "" },
            if entries == 1 { "entry" } else { "entries" },
        );
        write!(
            f,
            "erases {least}{entries} {noun} in {namespaces} namespace{}",
            plural(namespaces)
        )?;
        if sealed > 0 {
            write!(f, ", and any older ones in {sealed} sealed namespace{}", plural(sealed))?;
        }
        match &self.delayed_until {
            Some(time) => write!(f, " at {time:.19}Z, unless you raise the retention before"),
            None => write!(f, " at once"),
        }
    }
}

/// The new settings. The handler parses the duration, because an empty one must not count as 0.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ConfigRequest {
    /// How long deleted data is kept, including what is in the trash now. 0 turns the trash off.
    #[schemars(with = "DurationMs")]
    pub retention: Option<Value>,
    /// Keep what a shorter retention hides for a day, during which a longer one brings it back. The
    /// default is true with `safeguards`, or during such a delay.
    pub delay: Option<Boolean>,
    /// Count what would be erased, and change nothing. A GET is always a dry run.
    pub dry_run: Option<Boolean>,
}

macro_rules! kinds {
    ($($(#[$doc:meta])* $variant:ident = $name:literal,)*) => {
        /// The kind of a trash entry or a lost value. Records and responses hold its
        /// [name](Self::name), because every engine can add kinds.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Kind<'a> {
            $($(#[$doc])* $variant,)*
            /// A kind that only its engine knows, such as `transit-key`.
            Other(&'a str),
        }

        impl<'a> Kind<'a> {
            /// Parses a stored name.
            pub fn of(name: &'a str) -> Self {
                match name {
                    $($name => Self::$variant,)*
                    other => Self::Other(other),
                }
            }

            /// The name that is stored and shown.
            pub const fn name(self) -> &'a str {
                match self {
                    $(Self::$variant => $name,)*
                    Self::Other(name) => name,
                }
            }
        }
    };
}

kinds! {
    /// A secrets engine.
    Mount = "mount",
    /// An auth method.
    Auth = "auth",
    Namespace = "namespace",
    /// An ACL policy.
    Policy = "policy",
    PasswordPolicy = "password-policy",
    Quota = "quota",
    /// The registration of a key on a device.
    ManagedKey = "managed-key",
    TokenRole = "token-role",
    Entity = "entity",
    EntityAlias = "entity-alias",
    Group = "group",
    GroupAlias = "group-alias",
    MfaMethod = "mfa-method",
    MfaEnforcement = "mfa-enforcement",
    OidcAssignment = "oidc-assignment",
    OidcClient = "oidc-client",
    OidcKey = "oidc-key",
    OidcProvider = "oidc-provider",
    OidcRole = "oidc-role",
    OidcScope = "oidc-scope",
    /// Settings that always exist, such as those of CORS or a mount's tuning. Only a lost value.
    Configuration = "configuration",
    /// A response header of the web console. Only a lost value.
    Header = "header",
    KvV1 = "kv-v1",
    /// A KV version 2 secret with all its versions.
    KvV2 = "kv-v2",
    KvV2Version = "kv-v2-version",
    /// The metadata of a KV version 2 secret. Only a lost value.
    KvV2Metadata = "kv-v2-metadata",
    /// A role that its engine restores through its own hooks.
    Role = "role",
    /// A user with a password.
    User = "user",
    /// What a project's environment had besides its secret, groups and policies.
    Environment = "environment",
    /// A role, key or configuration that the core restores as plain rows.
    Object = "object",
}

/// The kinds that the trash treats alike. Code that handles several kinds matches on this.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Family {
    Container(Container),
    Identity(Identity),
    /// An ACL policy.
    Policy,
    /// A quota, password policy or part of MFA, which only restricts.
    Restriction,
    TokenRole,
    /// An object of the OIDC provider.
    Oidc,
    /// Settings, which exist only as lost values.
    Settings,
    /// A KV secret, or a part of one.
    Secret {
        is_versioned: bool,
    },
    /// A user with a password.
    User,
    /// A role that its engine restores through its own hooks.
    Role,
    /// An engine's object that the core restores as plain rows.
    Rows,
    /// An object that only its engine knows.
    Other,
}

/// An object that holds other objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Container {
    Mount,
    Auth,
    Namespace,
}

/// An object of the identity store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Identity {
    Entity,
    EntityAlias,
    Group,
    GroupAlias,
}

impl Kind<'_> {
    /// Classifies the kind. The match is exhaustive, so that a new kind must decide.
    pub const fn family(self) -> Family {
        match self {
            Self::Mount => Family::Container(Container::Mount),
            Self::Auth => Family::Container(Container::Auth),
            Self::Namespace => Family::Container(Container::Namespace),
            Self::Entity => Family::Identity(Identity::Entity),
            Self::EntityAlias => Family::Identity(Identity::EntityAlias),
            Self::Group => Family::Identity(Identity::Group),
            Self::GroupAlias => Family::Identity(Identity::GroupAlias),
            Self::Policy => Family::Policy,
            Self::PasswordPolicy | Self::Quota | Self::MfaMethod | Self::MfaEnforcement => {
                Family::Restriction
            }
            Self::TokenRole => Family::TokenRole,
            Self::OidcAssignment
            | Self::OidcClient
            | Self::OidcKey
            | Self::OidcProvider
            | Self::OidcRole
            | Self::OidcScope => Family::Oidc,
            Self::Configuration | Self::Header => Family::Settings,
            Self::KvV1 => Family::Secret { is_versioned: false },
            Self::KvV2 | Self::KvV2Version | Self::KvV2Metadata => {
                Family::Secret { is_versioned: true }
            }
            Self::User => Family::User,
            Self::Role => Family::Role,
            Self::Object => Family::Rows,
            Self::Environment | Self::ManagedKey | Self::Other(_) => Family::Other,
        }
    }

    /// Which container it is, if it is a mount or namespace.
    pub const fn container(self) -> Option<Container> {
        if let Family::Container(container) = self.family() { Some(container) } else { None }
    }

    /// Whether it is a mount or namespace, which holds other objects.
    pub const fn is_container(self) -> bool {
        self.container().is_some()
    }

    /// Which object of the identity store it is, if it is one.
    pub const fn identity(self) -> Option<Identity> {
        if let Family::Identity(identity) = self.family() { Some(identity) } else { None }
    }

    /// Whether it is an entity or an entity's alias.
    pub const fn is_of_entity(self) -> bool {
        match self.identity() {
            Some(Identity::Entity | Identity::EntityAlias) => true,
            Some(Identity::Group | Identity::GroupAlias) | None => false,
        }
    }

    /// Whether it is the alias of an entity or group.
    pub const fn is_alias(self) -> bool {
        match self.identity() {
            Some(Identity::EntityAlias | Identity::GroupAlias) => true,
            Some(Identity::Entity | Identity::Group) | None => false,
        }
    }
}

impl fmt::Display for Kind<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
