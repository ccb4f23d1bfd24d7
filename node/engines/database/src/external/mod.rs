//! Connections that a program from the plugin catalog serves.
//!
//! A plugin reports every failure as text, and chooses its usernames itself. So a rotation must check
//! that an error is really a refusal, and a lease learns its username only after the user exists.

mod wire;

use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use conclave_mount::catalog::{self, PluginType, Program};
use conclave_mount::{Context, EngineError, redact};
use conclave_plugin::json::{from_struct, to_struct};
use conclave_plugin::{Instance, Namespace, PluginError, PluginHost, with_sandbox_hint};
use conclave_ports::Ports;
use conclave_provider::Secret;
use prost::Message;
use serde_json::Value;

use crate::details::Details;
use crate::driver::{Action, Change, Failure, FailureKind, Login};
use crate::keys::{self, NewCredential};
use crate::plugin;
use crate::pool::TIME_MAX;
use crate::records::{Connection, CredentialType, Role};
use crate::sessions::limited;

/// How long a plugin may take to verify settings or create a user. Some call slow cloud APIs.
pub(crate) const CREATION_TIME_MAX: Duration = Duration::from_secs(60);

/// One revision of a connection, and its instance in the plugin's process.
pub(crate) struct External {
    /// An error only fails the calls, because an import stores roles before any plugin can run.
    target: Result<(Weak<PluginHost>, Program), EngineError>,
    namespace: Namespace,
    ports: Ports,
    /// The time limit of a login or a change to a user.
    time_max: Duration,
    connection: Connection,
    details: Details,
    /// The password that a root rotation is setting; empty if none has begun.
    next_password: Mutex<String>,
    current: tokio::sync::Mutex<Option<Arc<Initialized>>>,
}

struct Initialized {
    instance: Instance,
    /// The password that the instance logs in with.
    password: Secret,
    /// The settings as the plugin returned them.
    details: Details,
}

/// A user to create.
pub(crate) struct NewUser {
    pub(crate) display_name: String,
    pub(crate) role_name: String,
    pub(crate) role: Role,
    pub(crate) credential: NewCredential,
    pub(crate) expires_ms: u64,
}

impl External {
    pub(crate) fn new(
        cx: &mut Context<'_>,
        connection: Connection,
        program: Option<Program>,
    ) -> Result<Self, EngineError> {
        let name = &connection.plugin_name;
        let program = if cx.plugin(PluginType::Database, name)?.allows(&cx.namespace_path()) {
            program.ok_or_else(|| plugin::not_found(name, &connection.plugin_version))
        } else {
            Err(catalog::not_allowed(name))
        };
        Ok(Self {
            target: program.and_then(|program| Ok((Arc::downgrade(&PluginHost::of(cx)?), program))),
            namespace: Namespace::new(cx.mount_key().namespace, cx.namespace_path()),
            ports: cx.ports().clone(),
            time_max: cx.plugin_host().and_then(|host| host.database_timeout()).unwrap_or(TIME_MAX),
            details: connection.details()?,
            next_password: connection.account.pending.clone().into(),
            connection,
            current: Default::default(),
        })
    }

    /// Announces a root rotation to the requests that still use this revision of the connection.
    pub(crate) fn expect_password(&self, password: &str) {
        password.clone_into(&mut self.next_password.lock().unwrap_or_else(PoisonError::into_inner));
    }

    /// Has the plugin check the settings. Returns the settings that it wants stored, as JSON.
    pub(crate) async fn configure(&self) -> Result<String, EngineError> {
        self.target.as_ref().map_err(EngineError::clone)?;
        self.details.refuse_self_managed()?;
        let opened = self.connect(!self.connection.skips_verification).await;
        let Initialized { details: Details(mut details), .. } = opened.map_err(|failure| {
            EngineError::invalid(format!("error creating database object: {}", failure.message))
        })?;
        if details.is_empty() {
            return Ok(self.connection.details.clone());
        }
        details.retain(|name, _| name != "username" && name != "password");
        Ok(Value::from_iter(details).to_string())
    }

    /// The protocol has no ping, so this logs in with a new instance.
    pub(crate) async fn ping(&self) -> Result<(), Failure> {
        limited(&self.ports, self.time_max, self.connect(true)).await.map(drop)
    }

    pub(crate) async fn log_in(&self, login: &Login) -> Result<(), Failure> {
        let opening = self.open(&login.username, &login.password, true);
        limited(&self.ports, self.time_max, opening).await.map(drop)
    }

    /// Starts the plugin if necessary, and checks that it supports `kind`.
    pub(crate) async fn check_supports(&self, kind: CredentialType) -> Result<(), Failure> {
        match self.instance().await?.details.0.get("supported_credential_types") {
            Some(Value::Array(names)) if names.iter().any(|name| name == kind.name()) => Ok(()),
            None if kind == CredentialType::Password => Ok(()),
            _ => Err(FailureKind::Invalid
                .with(format!("unsupported credential_type: {:?}", kind.name()))),
        }
    }

    /// Returns the username.
    pub(crate) async fn create(&self, user: &NewUser) -> Result<String, Failure> {
        let NewUser { role, credential, .. } = user;
        let request = wire::NewUserRequest {
            names: wire::Names { display: user.display_name.clone(), role: user.role_name.clone() },
            password: credential.secret.password.clone().unwrap_or_default(),
            expiration: wire::timestamp(user.expires_ms),
            statements: wire::Statements { commands: role.creation.clone() },
            rollback: wire::Statements { commands: role.rollback.clone() },
            credential_type: keys::kind(role.key.as_ref()).into(),
            public_key: credential.public_key.clone(),
            subject: credential.subject.clone(),
        };
        let username: String =
            self.call(CREATION_TIME_MAX, wire::NEW_USER, &request, &request.password).await?;
        match username.len() {
            1..=USERNAME_BYTES_MAX => Ok(username),
            _ => Err(FailureKind::Unknown.with("the plugin returned an invalid username")),
        }
    }

    /// Renews or deletes a user, or replaces its password or key.
    pub(crate) async fn apply(&self, change: &Change) -> Result<(), Failure> {
        let statements = wire::Statements { commands: change.statements.clone() };
        let (username, secret) =
            (change.username.clone(), change.password.as_deref().unwrap_or(""));
        if change.action == Action::Revoke {
            let limit = change.action.time_max();
            let request = wire::DeleteUserRequest { username, statements };
            return self.call(limit, wire::DELETE_USER, &request, secret).await;
        }
        let mut request = wire::UpdateUserRequest { username, ..Default::default() };
        if let Some(time) = change.expires_ms.map(wire::timestamp) {
            request.expiration = Some(wire::NewExpiration { time, statements });
        } else if keys::is_private_key(secret) {
            let value = keys::public_key(secret)
                .map_err(|error| FailureKind::Invalid.with(error.message))?;
            request.public_key = Some(wire::NewCredential { value, statements });
            request.credential_type = CredentialType::RsaPrivateKey.into();
        } else {
            request.password = Some(wire::NewCredential { value: secret.to_owned(), statements });
        }
        self.call(self.time_max, wire::UPDATE_USER, &request, secret).await
    }

    /// A plugin may log in again for each call, with the password that it was initialized with. So a
    /// call that a root rotation has locked out is repeated. `sent` is the call's own secret.
    async fn call<R: Message + Default>(
        &self,
        limit: Duration,
        method: &str,
        request: &impl Message,
        sent: &str,
    ) -> Result<R, Failure> {
        let used = self.instance().await?;
        let mut outcome = used.instance.call_within(limit, method, request).await;
        // The rotation checks the outcome of its own call.
        if matches!(outcome, Err(PluginError::Status(_)))
            && !self.next_password().is_same(&Secret(sent.to_owned()))
            && let Some(next) = self.follow_rotation(&used).await
        {
            outcome = next.instance.call_within(limit, method, request).await;
        }
        outcome.map_err(|error| self.failure(&error, sent))
    }

    /// Replaces the instance `used`, if the next password has taken the place of its own.
    async fn follow_rotation(&self, used: &Initialized) -> Option<Arc<Initialized>> {
        let (username, next) = (&self.connection.account.username, self.next_password());
        if next.is_empty()
            || next.is_same(&used.password)
            || self.open(username, &used.password, true).await.is_ok()
        {
            return None;
        }
        let opened = Arc::new(self.open(username, &next, true).await.ok()?);
        Some(self.current.lock().await.insert(opened).clone())
    }

    fn next_password(&self) -> Secret {
        Secret(self.next_password.lock().unwrap_or_else(PoisonError::into_inner).clone())
    }

    async fn instance(&self) -> Result<Arc<Initialized>, Failure> {
        let mut current = self.current.lock().await;
        current.take_if(|it| !it.instance.is_alive() || it.instance.outdated_for().is_some());
        if let Some(current) = &*current {
            return Ok(current.clone());
        }
        // During a rotation, only a login shows which of the two passwords is in effect.
        let opened = self.connect(self.connection.account.is_rotating()).await;
        let opened = opened.map_err(|failure| FailureKind::Unknown.with(failure.message))?;
        Ok(current.insert(Arc::new(opened)).clone())
    }

    async fn connect(&self, verify: bool) -> Result<Initialized, Failure> {
        let account = &self.connection.account;
        match self.open(&account.username, &account.password, verify).await {
            Err(_) if !self.next_password().is_empty() => {
                self.open(&account.username, &self.next_password(), verify).await
            }
            result => result,
        }
    }

    async fn open(
        &self,
        username: &str,
        password: &str,
        verify_connection: bool,
    ) -> Result<Initialized, Failure> {
        let (host, program) =
            self.target.as_ref().map_err(|error| FailureKind::Unknown.with(&error.message))?;
        let login = [("username", username), ("password", password)].into_iter();
        let mut config = self.details.0.clone();
        config.extend(
            login
                .filter(|(_, value)| !value.is_empty())
                .map(|(name, value)| (name.into(), value.into())),
        );
        let request = wire::InitializeRequest { config: to_struct(config), verify_connection };
        let opening = async {
            let (host, name) =
                (host.upgrade().ok_or(PluginError::Stopped)?, &self.connection.plugin_name);
            let instance = host.open(PluginType::Database, name, program, &self.namespace).await?;
            instance.close_with(wire::CLOSE);
            let wire::InitializeResponse { config } =
                instance.call_within(CREATION_TIME_MAX, wire::INITIALIZE, &request).await?;
            Ok(Initialized {
                instance,
                password: Secret(password.to_owned()),
                details: Details(from_struct(config).into_iter().collect()),
            })
        };
        Box::pin(opening).await.map_err(|error: PluginError| self.failure(&error, password))
    }

    /// All text from a plugin passes through here. `sent` is the call's own secret.
    fn failure(&self, error: &PluginError, sent: &str) -> Failure {
        let PluginError::Status(status) = error else {
            return FailureKind::Unknown.with(error.to_string());
        };
        let (account, mut secrets) =
            (&self.connection.account, self.details.clone().remove_plugin_secrets());
        secrets.extend([sent, &account.password, &self.next_password()].map(str::to_owned));
        let variables = self.target.iter().flat_map(|(_, program)| &program.env);
        secrets
            .extend(variables.filter_map(|variable| Some(variable.split_once('=')?.1.to_owned())));
        FailureKind::Rejected.with(with_sandbox_hint(redact(&status.message, secrets)))
    }
}

/// The registered program that serves a connection. As in Vault, it overrides a built-in plugin.
pub(crate) fn program(
    cx: &mut Context<'_>,
    connection: &Connection,
) -> Result<Option<Program>, EngineError> {
    let plugin = allowed_plugin(cx, &connection.plugin_name)?;
    Ok(plugin.resolve(&connection.plugin_version).cloned())
}

/// The catalog's record, which is empty for a namespace that may not use the plugin.
fn allowed_plugin(cx: &mut Context<'_>, name: &str) -> Result<catalog::Plugin, EngineError> {
    let plugin = cx.plugin(PluginType::Database, name)?;
    Ok(if plugin.allows(&cx.namespace_path()) { plugin } else { catalog::Plugin::default() })
}

/// Whether a connection needs a program, which may not be registered yet.
pub(crate) fn is_external(
    cx: &mut Context<'_>,
    connection: &Connection,
) -> Result<bool, EngineError> {
    Ok(plugin::find(&connection.plugin_name).is_none() || program(cx, connection)?.is_some())
}

/// Replaces the version of a connection that is being written with the catalog's form of it.
pub(crate) fn select_version(
    cx: &mut Context<'_>,
    connection: &mut Connection,
) -> Result<(), EngineError> {
    let Connection { plugin_name: name, plugin_version: version, .. } = connection;
    let (registered, is_built_in) = (allowed_plugin(cx, name)?, plugin::find(name).is_some());
    let selected = match version.as_str() {
        "" => registered.select(is_built_in),
        text if text.contains("+builtin") => registered.select(false).filter(|_| !is_built_in),
        text => registered.get(&format!("v{text}")),
    };
    if let Some(program) = selected {
        version.clone_from(&program.version);
    }
    if registered.resolve(version).is_some() {
        cx.require_feature_level(catalog::FEATURE_LEVEL, "database plugins")?;
    }
    Ok(())
}

const USERNAME_BYTES_MAX: usize = 1024;
