//! What the core needs to know about a type of engine, so that it never tests the type's name.

/// The parts of Vault's API that an engine has, and that people, reviews and reports build on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Facts {
    /// Users store secrets at paths that they choose, with the API and the mount options of KV.
    pub stores_secrets: bool,
    /// Each token has its own data, which is deleted with it.
    pub is_per_token: bool,
    /// `certs/expiring` lists the certificates that it has issued.
    pub lists_certificates: bool,
    /// Its connections may run database plugins.
    pub runs_database_plugins: bool,
    /// Who logs in, if it is an auth method.
    pub logins: Logins,
}

/// Who logs in to an auth method, and what the method stores about them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Logins {
    /// Programs, with an identity that another system proves.
    #[default]
    Workloads,
    /// Programs, with the role ID and a secret ID of `role/NAME`. An alias is named after the role
    /// ID, which can be a credential, so it must not be shown.
    SecretIds,
    /// People, each with a password at `users/NAME`. Names are in lower case, and nobody else can
    /// log in.
    Passwords,
    /// People in a directory. `users/NAME` may add policies, and names ignore case unless `config`
    /// has `case_sensitive_names`.
    Directory,
    /// People with an account at another service.
    Accounts,
    /// [`Self::Accounts`] if `config` has an `oidc_client_id`, and otherwise [`Self::Workloads`].
    AccountsIfOidcClient,
}

impl Facts {
    /// The facts of an auth method.
    pub fn of_logins(logins: Logins) -> Self {
        Self { logins, ..Self::default() }
    }
}
