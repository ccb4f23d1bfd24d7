//! The node's side of a connection: it sends operations to the driver, limits their time, and removes
//! passwords from their errors.

use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Once};
use std::time::Duration;

use conclave_mount::{Context, EngineError, redact};
use conclave_supervisor::{Client, Namespace};
use conclave_template::{Environment, Template, TemplateError};
use futures::FutureExt;

use crate::details::NodeFiles;
use crate::driver::{Change, Driver, Failure, Login, Node};
use crate::driver_process::{self, SUPERVISOR};
use crate::plugin;
use crate::records::{Account, Connection, connection_row};
use crate::sessions::{Operation, Sessions, Settings, limited};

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
    /// Only [`Sessions`] may connect with it.
    pub(crate) driver: Arc<dyn Driver>,
    template: Template,
    node: Node,
    sessions: Location,
}

enum Location {
    DriverProcess(Client),
    /// For programs that do not call [`crate::enable_driver_processes`].
    InProcess(Sessions),
}

/// The mount that a pool belongs to.
struct Owner<'a> {
    node: Node,
    namespace: Namespace,
    accessor: &'a str,
    files: NodeFiles,
}

impl Pool {
    /// The pool of a stored connection.
    pub(crate) fn of(cx: &mut Context<'_>, name: &str) -> Result<Arc<Self>, EngineError> {
        let owner = Owner::of(cx);
        let pool = cx.cached(&connection_row(name), |record| Self::build(name, record, owner))?;
        pool.ok_or_else(|| Connection::missing(name))
    }

    /// A pool for settings that are not stored yet. It checks them without connecting.
    pub(crate) fn new(
        cx: &Context<'_>,
        name: &str,
        connection: Connection,
    ) -> Result<Self, EngineError> {
        let mut pool = Self::build(name, connection, Owner::of(cx))?;
        pool.make_username("display", "role")?;
        if let Location::DriverProcess(client) = pool.sessions {
            pool.sessions = Location::DriverProcess(client.on_trial());
        }
        Ok(pool)
    }

    fn build(name: &str, connection: Connection, owner: Owner<'_>) -> Result<Self, EngineError> {
        let Owner { node, namespace, accessor, files } = owner;
        let settings = Settings {
            plugin_name: connection.plugin_name.clone(),
            details: connection.details()?,
            files,
            username: connection.account.username.clone(),
            password: connection.account.password.clone(),
            pending: connection.account.pending.clone(),
        };
        let (driver, default_template) = plugin::open(&settings)?;
        let template = settings.details.text("username_template")?;
        let template = if template.is_empty() { default_template } else { &template };
        let template = Template::parse(template).map_err(invalid_template)?;
        // This also validates the settings for a driver process.
        let in_process = Sessions::new(driver.clone(), &settings)?;
        let sessions = if SUPERVISOR.is_enabled() {
            let (label, setup) = (format!("{accessor}/{name}"), driver_process::encode(&settings));
            let client = Client::new(&SUPERVISOR, node.ports.clone(), namespace, label, setup);
            Location::DriverProcess(client)
        } else {
            static WARNING: Once = Once::new();
            WARNING.call_once(|| tracing::warn!("{NOT_CONTAINED}"));
            Location::InProcess(in_process)
        };
        Ok(Self { name: name.to_owned(), connection, driver, template, node, sessions })
    }

    pub(crate) fn make_username(&self, display: &str, role: &str) -> Result<String, EngineError> {
        let rng = self.node.ports.rng.clone();
        let environment = Environment {
            now_ms: self.node.ports.clock.wall_ms(),
            random: Arc::new(move |bytes| rng.fill(bytes)),
        };
        let fields = [("DisplayName", display), ("RoleName", role)];
        let rendered = self.template.render(&fields, &environment).map_err(invalid_template)?;
        // A template from a file ends in a newline.
        match rendered.trim() {
            "" => Err(EngineError::invalid("'username_template' produces an empty username")),
            username => Ok(username.to_owned()),
        }
    }

    /// Checks a change's statements without contacting the database.
    pub(crate) fn check(&self, change: &Change) -> Result<(), EngineError> {
        self.driver.check(change).map_err(|failure| self.error(failure))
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
        let login = self.driver.login().fill(&self.connection.account.username, password);
        self.run(PROBE_TIME_MAX, Operation::LogIn(login)).await.map(drop)
    }

    /// Whether an account's pending password has replaced its current one. Both are tried, because a
    /// server may accept any password.
    pub(crate) async fn has_pending_password(&self, account: &Account) -> bool {
        let accepts = async |password: &str| {
            let login = Login { username: account.username.clone(), password: password.to_owned() };
            self.run(PROBE_TIME_MAX, Operation::LogIn(login)).await.is_ok()
        };
        accepts(&account.pending).await && !accepts(&account.password).await
    }

    pub(crate) fn error(&self, failure: Failure) -> EngineError {
        failure.into_error(&self.name)
    }

    /// All text from a database passes through here.
    async fn run(&self, limit: Duration, operation: Operation) -> Result<bool, Failure> {
        let work = match &self.sessions {
            Location::DriverProcess(client) => {
                driver_process::call(client, &operation, &self.node).boxed()
            }
            Location::InProcess(sessions) => AssertUnwindSafe(sessions.run(&operation, &self.node))
                .catch_unwind()
                .map(|caught| caught.unwrap_or_else(|_| Err(driver_process::panicked())))
                .boxed(),
        };
        let work = work.map(|result| result.map_err(|failure| self.redacted(failure, &operation)));
        limited(&self.node.ports, limit, work).await
    }

    fn redacted(&self, failure: Failure, operation: &Operation) -> Failure {
        let Account { password, pending, .. } = &self.connection.account;
        let in_url = self.driver.login().fill("", password).password;
        let own = [password, pending, &in_url].map(String::as_str);
        failure.kind.with(redact(&failure.message, own.into_iter().chain(operation.password())))
    }
}

impl<'a> Owner<'a> {
    fn of(cx: &Context<'a>) -> Self {
        let node = Node { resolver: Arc::new(cx.network().clone()), ports: cx.ports().clone() };
        let files = if cx.is_root_namespace() { NodeFiles::Allowed } else { NodeFiles::Refused };
        let namespace = Namespace::new(cx.mount_key().namespace, cx.namespace_path());
        Self { node, namespace, accessor: &cx.request.mount.accessor, files }
    }
}

fn invalid_template(error: TemplateError) -> EngineError {
    EngineError::invalid(format!("invalid 'username_template': {error}"))
}

const NOT_CONTAINED: &str = "database drivers run inside this process, so a database can crash it; \
                             call `enable_driver_processes` at the start of `main`, and mount /proc";
