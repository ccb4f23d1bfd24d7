//! A bounded pool of sessions to one database, with a time limit on every operation.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use conclave_mount::{Context, EngineError};
use conclave_template::{Environment, Template, TemplateError};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::details::Details;
use crate::driver::{Change, Driver, Failure, FailureKind, Login, Node, Session};
use crate::plugin;
use crate::records::{Account, Connection, connection_row};

/// How long one operation may take, including the wait for a session. It is below the core's limit
/// for a revocation, so that the error names the connection.
pub(crate) const TIME_MAX: Duration = Duration::from_secs(8);

/// How long to wait for an idle session or a host while there are others to try.
pub(crate) const PROBE_TIME_MAX: Duration = Duration::from_secs(3);

/// A node's sessions for one revision of a connection's row.
pub(crate) struct Pool {
    name: String,
    pub(crate) connection: Connection,
    pub(crate) driver: Box<dyn Driver>,
    template: Template,
    node: Node,
    permits: Semaphore,
    idle: Mutex<Vec<Pooled>>,
    idle_max: usize,
    /// Zero for no limit.
    lifetime_max: Duration,
}

struct Pooled {
    session: Box<dyn Session>,
    opened: Duration,
    used: Duration,
}

impl Pool {
    /// The pool of a stored connection.
    pub(crate) fn of(cx: &mut Context<'_>, name: &str) -> Result<Arc<Self>, EngineError> {
        let node = node(cx);
        let pool = cx.cached(&connection_row(name), |record| Self::build(name, record, node))?;
        pool.ok_or_else(|| Connection::missing(name))
    }

    /// A pool for settings that are not stored yet. It checks them without connecting.
    pub(crate) fn new(
        cx: &Context<'_>,
        name: &str,
        connection: Connection,
    ) -> Result<Self, EngineError> {
        let pool = Self::build(name, connection, node(cx))?;
        pool.make_username("display", "role")?;
        Ok(pool)
    }

    fn build(name: &str, connection: Connection, node: Node) -> Result<Self, EngineError> {
        let details = connection.details()?;
        let (driver, default_template) = plugin::open(&connection.plugin_name, &details)?;
        let template = details.text("username_template")?;
        let template = if template.is_empty() { default_template } else { &template };
        let (open_max, idle_max) = sizes(&details)?;
        Ok(Self {
            name: name.to_owned(),
            connection,
            driver,
            template: Template::parse(template).map_err(invalid_template)?,
            node,
            permits: Semaphore::new(open_max),
            idle: Mutex::default(),
            idle_max,
            lifetime_max: details.duration("max_connection_lifetime")?,
        })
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
        self.limited(TIME_MAX, async {
            let (mut pooled, _permit) = self.check_out().await?;
            pooled.session.ping().await.inspect(|()| self.check_in(pooled))
        })
        .await
    }

    pub(crate) async fn exists(&self, creation: &Change) -> Result<bool, Failure> {
        self.limited(TIME_MAX, async {
            let (mut pooled, _permit) = self.check_out().await?;
            pooled.session.exists(creation).await.inspect(|_| self.check_in(pooled))
        })
        .await
    }

    pub(crate) async fn apply(&self, change: &Change) -> Result<(), Failure> {
        let applied = self.limited(TIME_MAX, async {
            let (mut pooled, _permit) = self.check_out().await?;
            pooled.session.apply(change).await.inspect(|()| self.check_in(pooled))
        });
        applied.await.map_err(|failure| failure.without(change.password.as_deref().unwrap_or("")))
    }

    /// Logs in as the connection's user on a new session.
    pub(crate) async fn try_password(&self, password: &str) -> Result<(), Failure> {
        self.limited(PROBE_TIME_MAX, self.connect(password)).await.map(drop)
    }

    /// Whether an account's pending password has replaced its current one. Both are tried, because a
    /// server may accept any password.
    pub(crate) async fn has_pending_password(&self, account: &Account) -> bool {
        let accepts = async |password: &str| {
            let login = Login { username: account.username.clone(), password: password.to_owned() };
            self.limited(PROBE_TIME_MAX, self.driver.connect(&login, &self.node)).await.is_ok()
        };
        accepts(&account.pending).await && !accepts(&account.password).await
    }

    pub(crate) fn error(&self, failure: Failure) -> EngineError {
        failure.into_error(&self.name)
    }

    async fn limited<T>(
        &self,
        limit: Duration,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        self.node.ports.within(limit, work).await.unwrap_or_else(|_| {
            Err(FailureKind::Unknown.with(format!("timed out after {} s", limit.as_secs())))
        })
    }

    /// A session that is not checked in again is closed: its state is unknown.
    async fn check_out(&self) -> Result<(Pooled, SemaphorePermit<'_>), Failure> {
        let permit = self.permits.acquire().await.expect("the semaphore is never closed");
        let now = self.node.ports.clock.monotonic();
        let is_young = |pooled: &Pooled| {
            self.lifetime_max.is_zero() || now.saturating_sub(pooled.opened) < self.lifetime_max
        };
        let reusable = self.idle().pop().filter(is_young);
        if let Some(mut pooled) = reusable {
            let is_fresh = now.saturating_sub(pooled.used) < UNCHECKED_TIME_MAX;
            if is_fresh || self.limited(PROBE_TIME_MAX, pooled.session.ping()).await.is_ok() {
                return Ok((pooled, permit));
            }
            // The others have been idle for longer.
            self.idle().clear();
        }
        let account = &self.connection.account;
        // During a rotation, the database has one of two passwords.
        let session = match self.connect(&account.password).await {
            Err(failure) if failure.kind == FailureKind::Denied && account.is_rotating() => {
                self.connect(&account.pending).await?
            }
            connected => connected?,
        };
        Ok((Pooled { session, opened: now, used: now }, permit))
    }

    fn check_in(&self, pooled: Pooled) {
        let mut idle = self.idle();
        if idle.len() < self.idle_max {
            idle.push(Pooled { used: self.node.ports.clock.monotonic(), ..pooled });
        }
    }

    async fn connect(&self, password: &str) -> Result<Box<dyn Session>, Failure> {
        let login: Login = self.driver.login().fill(&self.connection.account.username, password);
        self.driver.connect(&login, &self.node).await
    }

    fn idle(&self) -> MutexGuard<'_, Vec<Pooled>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn node(cx: &Context<'_>) -> Node {
    Node { network: cx.network().clone(), ports: cx.ports().clone() }
}

/// The most open and idle sessions. As in Vault, a negative number means as many as possible open
/// sessions, and no idle ones.
fn sizes(details: &Details) -> Result<(usize, usize), EngineError> {
    let open = match details.integer("max_open_connections")? {
        0 => 4,
        number => usize::try_from(number).unwrap_or(SESSIONS_MAX).min(SESSIONS_MAX),
    };
    let idle = match details.integer("max_idle_connections")? {
        0 => open,
        number => usize::try_from(number).unwrap_or(0).min(open),
    };
    Ok((open, idle))
}

fn invalid_template(error: TemplateError) -> EngineError {
    EngineError::invalid(format!("invalid 'username_template': {error}"))
}

const SESSIONS_MAX: usize = 256;

/// A session that was used this recently is reused without a ping.
const UNCHECKED_TIME_MAX: Duration = Duration::from_millis(50);
