//! The node's side of a connection, which a built-in driver or an external plugin serves.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use conclave_mount::catalog::Program;
use conclave_mount::{Context, EngineError};
use conclave_ports::Ports;
use conclave_template::{Environment, Template, TemplateError};

use crate::built_in::BuiltIn;
use crate::driver::{Change, Failure, Login};
use crate::external::{self, External};
use crate::records::{Account, Connection, CredentialType, connection_row};
use crate::sessions::Operation;
use crate::{keys, plugin};

/// How long one operation may take, including the wait for a session.
pub(crate) const TIME_MAX: Duration = Duration::from_secs(8);

/// The same for a revocation, whose statements may reassign many objects. It is below the core's
/// limit, so that the error names the connection.
pub(crate) const REVOCATION_TIME_MAX: Duration = Duration::from_secs(60);

/// How long to wait for an idle session or a host while there are others to try.
pub(crate) const PROBE_TIME_MAX: Duration = Duration::from_secs(3);

/// A node's sessions for one revision of a connection's row.
pub(crate) struct Pool {
    name: String,
    pub(crate) connection: Connection,
    pub(crate) backend: Backend,
    program: Option<Program>,
}

pub(crate) enum Backend {
    BuiltIn(Box<BuiltIn>),
    External(Arc<External>),
}

/// What is cached for a row. The pool is replaced when the catalog selects another program.
struct Cached {
    connection: Connection,
    pool: Mutex<Option<Arc<Pool>>>,
}

impl Pool {
    /// The pool of a stored connection.
    pub(crate) fn of(cx: &mut Context<'_>, name: &str) -> Result<Arc<Self>, EngineError> {
        let wrap = |connection| Ok(Cached { connection, pool: Mutex::default() });
        let cached =
            cx.cached(&connection_row(name), wrap)?.ok_or_else(|| Connection::missing(name))?;
        let program = external::program(cx, &cached.connection)?;
        let mut slot = cached.pool.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(pool) = slot.as_ref().filter(|pool| pool.program == program) {
            return Ok(pool.clone());
        }
        let pool = Self::build(cx, name, cached.connection.clone(), program)?;
        Ok(slot.insert(Arc::new(pool)).clone())
    }

    /// A pool for settings that are not stored yet. It checks them without connecting.
    pub(crate) fn new(
        cx: &mut Context<'_>,
        name: &str,
        connection: Connection,
    ) -> Result<Self, EngineError> {
        let program = external::program(cx, &connection)?;
        let mut pool = Self::build(cx, name, connection, program)?;
        if let Backend::BuiltIn(built_in) = pool.backend {
            pool.backend = Backend::BuiltIn(built_in.on_trial()?.into());
        }
        Ok(pool)
    }

    fn build(
        cx: &mut Context<'_>,
        name: &str,
        connection: Connection,
        program: Option<Program>,
    ) -> Result<Self, EngineError> {
        let backend = match (&program, plugin::find(&connection.plugin_name)) {
            (None, Some(_)) => Backend::BuiltIn(BuiltIn::new(cx, name, &connection)?.into()),
            _ => Backend::External(External::new(cx, connection.clone(), program.clone())?.into()),
        };
        Ok(Self { name: name.to_owned(), connection, backend, program })
    }

    pub(crate) fn external(&self) -> Option<&External> {
        if let Backend::External(plugin) = &self.backend { Some(plugin) } else { None }
    }

    /// The login in `connection_url`, which may hold placeholders.
    pub(crate) fn login(&self) -> Login {
        match &self.backend {
            Backend::BuiltIn(built_in) => built_in.driver.login(),
            Backend::External(_) => self.connection.details().unwrap_or_default().plugin_login(),
        }
    }

    /// The revocation statements of a role that specifies none. A plugin has its own.
    pub(crate) fn default_revocation(&self, creation: &[String]) -> Vec<String> {
        let Backend::BuiltIn(built_in) = &self.backend else { return Vec::new() };
        built_in.driver.default_revocation(creation)
    }

    /// Checks a change's statements without contacting the database. A plugin cannot do that.
    pub(crate) fn check(&self, change: &Change) -> Result<(), EngineError> {
        let Backend::BuiltIn(built_in) = &self.backend else { return Ok(()) };
        built_in.driver.check(change).map_err(|failure| self.error(failure))
    }

    pub(crate) async fn check_supports(&self, kind: CredentialType) -> Result<(), EngineError> {
        match self.external() {
            Some(plugin) => {
                plugin.check_supports(kind).await.map_err(|failure| self.error(failure))
            }
            None if kind == CredentialType::Password => Ok(()),
            None => Err(EngineError::invalid(keys::ONLY_PASSWORDS)),
        }
    }

    pub(crate) async fn ping(&self) -> Result<(), Failure> {
        self.run(TIME_MAX, Operation::Ping).await.map(drop)
    }

    pub(crate) async fn exists(&self, creation: &Change) -> Result<bool, Failure> {
        self.run(TIME_MAX, Operation::Exists(creation.clone())).await
    }

    pub(crate) async fn apply(&self, change: &Change) -> Result<(), Failure> {
        self.run(change.action.time_max(), Operation::Apply(change.clone())).await.map(drop)
    }

    /// Logs in as the connection's user on a new session.
    pub(crate) async fn try_password(&self, password: &str) -> Result<(), Failure> {
        let login = self.login().fill(&self.connection.account.username, password);
        self.run(PROBE_TIME_MAX, Operation::LogIn(login)).await.map(drop)
    }

    /// Logs in as a static role's user on a new session.
    pub(crate) async fn log_in_as(&self, account: &Account, password: &str) -> Result<(), Failure> {
        let login = Login { username: account.username.clone(), password: password.to_owned() };
        self.run(PROBE_TIME_MAX, Operation::LogIn(login)).await.map(drop)
    }

    /// Whether an account's pending password has replaced its current one. Both are tried, because a
    /// server may accept any password.
    pub(crate) async fn has_pending_password(&self, account: &Account) -> bool {
        let accepts = async |password: &str| self.log_in_as(account, password).await.is_ok();
        !keys::is_private_key(&account.pending)
            && accepts(&account.pending).await
            && !accepts(&account.password).await
    }

    pub(crate) fn error(&self, failure: Failure) -> EngineError {
        failure.into_error(&self.name)
    }

    /// A plugin has its own time limits, which allow for the start of a process.
    async fn run(&self, limit: Duration, operation: Operation) -> Result<bool, Failure> {
        let plugin = match &self.backend {
            Backend::BuiltIn(built_in) => return built_in.run(limit, operation).await,
            Backend::External(plugin) => plugin,
        };
        match &operation {
            Operation::Ping => plugin.ping().await?,
            Operation::Apply(change) => plugin.apply(change).await?,
            Operation::LogIn(login) => plugin.log_in(login).await?,
            Operation::Exists(_) => return Ok(false),
        }
        Ok(true)
    }
}

/// Renders the template of a username or a common name.
pub(crate) fn render_name(
    template: &Template,
    ports: &Ports,
    display: &str,
    role: &str,
) -> Result<String, TemplateError> {
    let rng = ports.rng.clone();
    let environment = Environment {
        now_ms: ports.clock.wall_ms(),
        random: Arc::new(move |bytes| rng.fill(bytes)),
    };
    let rendered =
        template.render(&[("DisplayName", display), ("RoleName", role)], &environment)?;
    // A template from a file ends in a newline.
    Ok(rendered.trim().to_owned())
}
