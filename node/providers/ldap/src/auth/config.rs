//! The auth method's configuration.

use conclave_mount::{Context, EngineError, Hint, Reply, Storage};
use conclave_ports::Ports;
use conclave_provider::{
    Map, RotationPolicy, Schedule, Secret, Setting, TokenSettings, decode, require, settings,
};
use ldap3::ldap_escape;

use crate::connection::{Connection, default_to, servers};
use crate::root::{CONFIG, MountConfig};
use crate::template::render;

settings! {
    /// How users and groups are found, and which tokens they get.
    pub(crate) struct Config, ConfigRequest {
        /// Search for the user's DN anonymously if there is no bind account.
        discoverdn: bool = 1,
        /// The filter that finds a user; a template with `UserAttr` and `Username`.
        userfilter: String = 2,
        /// With `upndomain`, also find users by `sAMAccountName`.
        enable_samaccountname_login: bool = 3,
        /// Name the entity alias after the login name instead of the value of `userattr`.
        username_as_alias: bool = 4,
        /// The base DN of group searches.
        #[schemars(transform = Hint::Essential(5))]
        groupdn: String = 5,
        /// The filter that finds a user's groups; a template with `UserDN` and `Username`.
        #[schemars(transform = Hint::ChangedOnly)]
        groupfilter: String = 6,
        /// The attribute that names the groups in the entries found, such as `cn` or `memberOf`.
        groupattr: String = 7,
        /// Read Active Directory's `tokenGroups`, which includes nested groups.
        use_token_groups: bool = 8,
        /// Search for groups anonymously.
        anonymous_group_search: bool = 9,
        /// Shorten a group's DN to its common name only if `CN` is in upper case.
        use_pre111_group_cn_behavior: bool = 10,
        /// The page size of group searches. Zero disables paging.
        max_page_size: i64 = 11,
        /// Match the names below `users/` and `groups/` with their case.
        case_sensitive_names: bool = 12,
        /// Deprecated: an empty password is always refused.
        deny_null_bind: bool = 13,
        /// The URLs for root rotation, if they differ from `url`.
        rotation_url: String = 14,
        /// Extra metadata for entity aliases.
        alias_metadata: Map = 15,
        /// Not supported; must be empty.
        rotation_policy: RotationPolicy = 19,
    }
    flatten {
        connection: Connection = 16,
        schedule: Schedule = 17,
        token: TokenSettings = 18,
    }
    state {
        /// Whether an empty `groupfilter` means the default. In older records, it disables the search.
        #[serde(skip)]
        has_default_groupfilter: bool = 20,
    }
}

/// Warns of settings without effect. The write cannot, because hvac expects its status to be 204.
pub(super) async fn read(mut cx: Context<'_>) -> Result<Reply<Config>, EngineError> {
    let config = current(&mut cx)?;
    let null_bind = (!config.deny_null_bind).then(|| NULL_BIND.to_owned());
    Ok(Reply::new(&config)?.with_warnings(config.connection.warning()).with_warnings(null_bind))
}

pub(super) async fn write(mut cx: Context<'_>, request: ConfigRequest) -> Result<(), EngineError> {
    let mut config = current(&mut cx)?;
    if let Some(filter) = &request.groupfilter {
        config.has_default_groupfilter = filter.is_empty()
            && cx.require_feature_level(DEFAULT_FILTER_LEVEL, "groupfilter").is_ok();
    }
    config.update(request)?;
    config.complete()?;
    config.user_filter(cx.ports(), "cn", "user")?;
    config.group_filter(cx.ports(), "cn=user", "user")?;
    config.save(&mut cx)
}

pub(super) fn stored(storage: &mut dyn Storage) -> Result<Option<Config>, EngineError> {
    storage.get(CONFIG)?.map(|row| decode(&row.value)).transpose()
}

fn current(cx: &mut Context<'_>) -> Result<Config, EngineError> {
    if let Some(config) = cx.load(CONFIG)? {
        return Ok(config);
    }
    let groupfilter = GROUP_FILTER.to_owned();
    let mut config = Config { deny_null_bind: true, groupfilter, ..Config::default() };
    config.complete().map(|()| config)
}

impl Config {
    pub(super) fn user_filter(
        &self,
        ports: &Ports,
        attribute: &str,
        name: &str,
    ) -> Result<String, EngineError> {
        let fields = [("UserAttr", &*ldap_escape(attribute)), ("Username", &*ldap_escape(name))];
        render(ports, "userfilter", &self.userfilter, &fields)
    }

    pub(super) fn group_filter(
        &self,
        ports: &Ports,
        dn: &str,
        name: &str,
    ) -> Result<String, EngineError> {
        let fields = [("UserDN", &*ldap_escape(dn)), ("Username", &*ldap_escape(name))];
        render(ports, "groupfilter", self.group_template(), &fields)
    }

    pub(super) fn group_template(&self) -> &str {
        if self.has_default_groupfilter { GROUP_FILTER } else { &self.groupfilter }
    }

    fn complete(&mut self) -> Result<(), EngineError> {
        default_to(&mut self.userfilter, USER_FILTER);
        default_to(&mut self.groupattr, "cn");
        require!(i32::try_from(self.max_page_size).is_ok(), "'max_page_size' is too large");
        servers("rotation_url", &self.rotation_url)?;
        self.token.0.check()?;
        self.connection.userattr.make_ascii_lowercase();
        self.connection.complete()
    }
}

impl MountConfig for Config {
    fn connection(&mut self) -> &mut Connection {
        &mut self.connection
    }

    fn schedule(&self) -> &Schedule {
        &self.schedule
    }

    fn rotation_connection(&self) -> Connection {
        let mut url = self.rotation_url.clone();
        default_to(&mut url, &self.connection.url);
        Connection { url, ..self.connection.clone() }
    }

    fn make_password(&self, cx: &mut Context<'_>) -> Result<Secret, EngineError> {
        self.connection.make_password(cx, 0)
    }
}

const DEFAULT_FILTER_LEVEL: u32 = 6;
const NULL_BIND: &str = "'deny_null_bind' has no effect: an empty password is always refused";

pub(crate) const USER_FILTER: &str = "({{.UserAttr}}={{.Username}})";
pub(crate) const GROUP_FILTER: &str =
    "(|(memberUid={{.Username}})(member={{.UserDN}})(uniqueMember={{.UserDN}}))";
