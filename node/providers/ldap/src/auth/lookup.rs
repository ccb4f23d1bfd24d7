//! Finding a user's entry and verifying the password.
//!
//! Directories ignore extra spaces and Unicode variants in names (RFC 4518). Each such variant would
//! have its own lockout counter and could get its own entity, without MFA, so they are refused.

use conclave_mount::{EngineError, ErrorCode};
use conclave_ports::Ports;
use conclave_provider::require;
use ldap3::dn_escape;

use super::config::{Config, USER_FILTER};
use crate::client::{Client, Entry, Error, Filter, Scope};
use crate::connection::Connection;
use crate::directory::Directory;

/// One login's requests to the directory.
pub(super) struct Lookup<'a> {
    pub(super) config: &'a Config,
    pub(super) directory: Directory,
    pub(super) ports: &'a Ports,
    pub(super) username: &'a str,
}

/// An authenticated user.
#[derive(Clone)]
pub(super) struct Person {
    pub(super) alias: String,
    pub(super) groups: Vec<String>,
}

impl Lookup<'_> {
    pub(super) async fn authenticate(&self, password: &str) -> Result<Person, EngineError> {
        if self.username.split(' ').any(str::is_empty) {
            return Err(denied());
        }
        let (config, mut client) = (self.config, self.directory.connect().await?);
        let entry = if config.discoverdn || config.connection.has_account() {
            self.search_then_bind(&mut client, password).await?
        } else {
            self.bind_then_search(&mut client, password).await?
        };
        let entry = entry.ok_or_else(denied)?;
        let alias = match config.username_as_alias {
            true => self.username,
            false => self.alias(&mut client, &entry).await?,
        };
        Ok(Person { alias: alias.to_owned(), groups: self.groups(&mut client, &entry.dn).await? })
    }

    /// The first value of `userattr`, so that a user has one entity under all of their names.
    async fn alias<'e>(
        &self,
        client: &mut Client,
        entry: &'e Entry,
    ) -> Result<&'e str, EngineError> {
        let Connection { userattr, userdn, .. } = &self.config.connection;
        let mut values = entry.texts(userattr);
        let missing =
            || EngineError::invalid("the user's entry has no readable value of 'userattr'");
        let first = values.next().ok_or_else(missing)?;
        if values.next().is_none() {
            return Ok(first);
        }
        // The login's search did not prove that this value is unique. It could name another's entity.
        self.directory.bind(client).await?;
        let filter = Filter::equal(userattr, first);
        let is_shared = match client.search(userdn, Scope::Subtree, &filter, "1.1").await {
            Err(error) if error.is(&[Error::SIZE_LIMIT]) => true,
            found => found?.iter().any(|other| other.dn != entry.dn),
        };
        require!(!is_shared, "another entry also has the user's first value of 'userattr'");
        Ok(first)
    }

    async fn search_then_bind(
        &self,
        client: &mut Client,
        password: &str,
    ) -> Result<Option<Entry>, EngineError> {
        let base = &self.config.connection.userdn;
        let entry = self.search(client, base, Scope::Subtree).await?;
        match &entry {
            Some(entry) => verify(client, &entry.dn, password).await?,
            // An unknown user takes as many round trips as a wrong password.
            None => verify(client, &format!("cn=conclave-unknown-user,{base}"), "unknown").await?,
        }
        Ok(entry)
    }

    async fn bind_then_search(
        &self,
        client: &mut Client,
        password: &str,
    ) -> Result<Option<Entry>, EngineError> {
        let (config, settings) = (self.config, &self.config.connection);
        if let Some(principal) = self.principal() {
            verify(client, &principal, password).await?;
            let entry = self.search(client, &settings.userdn, Scope::Subtree).await?;
            // The filter may have found another account than the one that the server authenticated.
            if let Some(entry) = &entry {
                verify(client, &entry.dn, password).await?;
            }
            return Ok(entry);
        }
        let dn = format!("{}={},{}", settings.userattr, dn_escape(self.username), settings.userdn);
        verify(client, &dn, password).await?;
        // Users may be unable to read their own entry, so it is read only if it matters.
        if config.username_as_alias && config.userfilter == USER_FILTER && self.username.is_ascii()
        {
            return Ok(Some(Entry { dn, attributes: Vec::new() }));
        }
        self.search(client, &dn, Scope::Base).await
    }

    /// The user's entry, if exactly one matches.
    async fn search(
        &self,
        client: &mut Client,
        base: &str,
        scope: Scope,
    ) -> Result<Option<Entry>, EngineError> {
        let is_ascii = self.username.is_ascii();
        let attribute = if is_ascii { self.config.connection.userattr.as_str() } else { "*" };
        let mut entries = match client.search(base, scope, &self.filter()?, attribute).await {
            Err(error) if error.is(&[Error::SIZE_LIMIT]) => return Ok(None),
            entries => entries?,
        };
        let entry = entries.pop().filter(|_| entries.is_empty());
        Ok(entry.filter(|entry| is_ascii || self.is_spelled_as_in(entry)))
    }

    fn is_spelled_as_in(&self, entry: &Entry) -> bool {
        let name = self.username.to_lowercase();
        let mut values = entry.texts("*").map(str::to_lowercase);
        values.any(|value| value == name || value.split('@').next() == Some(name.as_str()))
    }

    fn filter(&self) -> Result<Filter, EngineError> {
        let by = |attribute: &str, name: &str| {
            parse_filter("userfilter", &self.config.user_filter(self.ports, attribute, name)?)
        };
        let Some(principal) = self.principal() else {
            return by(&self.config.connection.userattr, self.username);
        };
        let filter = by("userPrincipalName", &principal)?;
        if self.config.enable_samaccountname_login {
            return Ok(filter.or(by("sAMAccountName", self.username)?));
        }
        Ok(filter)
    }

    fn principal(&self) -> Option<String> {
        let domain = &self.config.connection.upndomain;
        (!domain.is_empty()).then(|| format!("{}@{domain}", self.username))
    }
}

pub(super) fn parse_filter(setting: &str, text: &str) -> Result<Filter, EngineError> {
    Filter::parse(text)
        .ok_or_else(|| EngineError::invalid(format!("'{setting}' is not a valid LDAP filter")))
}

/// The server's reason is withheld, because it shows whether an account is locked or disabled.
async fn verify(client: &mut Client, name: &str, password: &str) -> Result<(), EngineError> {
    client.bind(name, password).await.map_err(|error| {
        let needs_tls = error.is(&[Error::TLS_REQUIRED, Error::STRONGER_AUTH_REQUIRED]);
        if error.is_refusal() && !needs_tls { denied() } else { error.into() }
    })
}

fn denied() -> EngineError {
    EngineError::new(ErrorCode::PermissionDenied, "invalid username or password")
}
